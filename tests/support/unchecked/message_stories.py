"""Scenarios with malformed requests, and with requests that our client never sends. None changes the membership."""

from __future__ import annotations

import random
import struct

from dbaccessor.dqlite.protocol import wire
from unchecked import steps
from unchecked.sql_stories import VALUES
from unchecked.steps import Connect, Kind, Leave, Send, Steps, Story, execute, message, numbers, query, text, word

_TABLE = "CREATE TABLE IF NOT EXISTS sent (a INTEGER PRIMARY KEY, b)"
_READ = f"{numbers(3000)} SELECT i, zeroblob(100) FROM n"
_WRITE = "REPLACE INTO sent VALUES (1, random())"
_SQL = ("SELECT ?", "SELECT ?, ?300", "REPLACE INTO sent VALUES (2, ?)", "SELECT ?; SELECT ?", "BEGIN", "COMMIT", "")
_SQL += (_READ, _WRITE, f"{_WRITE} RETURNING *")
_NUMBERS = (0, 1, 2, 7, 255, 256, 2**31 - 1, 2**31, 2**32 - 1, 2**32, 2**63, 2**64 - 8, 2**64 - 1)
# `{}` is the client's own database. None of these names is the ordinary writer's database or a controller's.
_NAMES = ("", ":memory:", "{}-wal", "{}-journal", "{}-shm", "-wal", "file:{}?mode=ro", "file:", "a/b", "größe", "?")
_NAMES += tuple("n" * length for length in (63, 500, 512, 1020, 1024, 100_000))


def _statement(r: random.Random) -> Send:
    sql = r.choice(_SQL)
    return steps.either(r, sql, *r.choices(VALUES, k=sql.count("?")))


def wrong_parameter_counts(r: random.Random) -> Steps:
    yield execute(_TABLE)
    for count in r.choices((0, 1, 2, 255, 300, 40_000), k=5):
        yield steps.either(r, r.choice(_SQL), *r.choices(VALUES[:15], k=count))


def wrong_parameter_types(r: random.Random) -> Steps:
    """The count, the types and the values need not agree, and a text or blob need not end within the request."""
    yield execute(_TABLE)
    for _ in range(20):
        schema = r.randrange(2)
        types = bytes(r.choices((1, 2, 3, 3, 4, 4, 5, 9, 10, 11, 0, 6, 255), k=r.choice((0, 1, 1, 2, 9))))
        count = r.choice((len(types), len(types), r.choice(_NUMBERS)))
        head = steps.padded(word(count)[: 4 if schema else 1] + types)
        values = b"".join(r.choice((word(r.choice(_NUMBERS)), b"endless!", text("a"))) for _ in range(r.randrange(4)))
        kind = r.choice((Kind.EXEC_SQL, Kind.QUERY_SQL))
        yield Send(message(kind, word(0) + text(r.choice(_SQL[:4])) + head + values, schema), is_malformed=True)


def truncated_bodies(r: random.Random) -> Steps:
    """The header has the correct length for the truncated body."""
    for _ in range(20):
        data = _statement(r).data
        yield Send(message(data[4], data[8 : r.randrange(16, len(data) + 1, 8)], data[5]), is_malformed=True)


def changed_bytes(r: random.Random) -> Steps:
    for _ in range(20):
        data = bytearray(_statement(r).data)
        for _ in range(r.choice((1, 1, 3, 20))):
            data[r.randrange(8, len(data))] = r.choice((0, 1, 0x80, 0xFF, r.randrange(256)))
        yield Send(bytes(data), is_malformed=True)


def wrong_headers(r: random.Random) -> Steps:
    """Send arbitrary header marks. The mark tells the proxy about locks and busy programs."""
    yield execute(_TABLE)
    for _ in range(10):
        data = _statement(r).data
        mark = r.choice((wire.LOCKS, wire.UNLOCKS, wire.BUSY_LIMIT, 0xFFFF, r.randrange(2**16)))
        body = word(r.choice((0, r.choice(_NUMBERS)))) + data[16:]
        yield Send(message(data[4], body, r.choice((0, 1, 1, 1, 2)), mark), is_malformed=True)


def empty_bodies(r: random.Random) -> Steps:
    yield Send(message(r.choice(list(Kind)), b"") + _statement(r).data, answers=0)
    yield Leave(after_seconds=0.05)


def oversized_bodies(r: random.Random) -> Steps:
    """The header promises more than follows."""
    words = r.choice((2**17, wire.MAX_BODY_BYTES // 8, wire.MAX_BODY_BYTES // 8 + 1, 2**28, 2**29, 2**31, 2**32 - 1))
    kind = r.choice((Kind.EXEC_SQL, Kind.QUERY_SQL, Kind.OPEN, Kind.LEADER))
    yield Send(wire.HEADER.pack(words, kind, 0, 0) + bytes(r.choice((0, 9, 1_000_000))), answers=0)
    yield Leave(after_seconds=r.choice((0, 0.1)))


def pipelined_requests(r: random.Random) -> Steps:
    yield execute(_TABLE)
    questions = (message(Kind.LEADER, word(0)), message(Kind.CLUSTER, word(1)))
    sent = [r.choice((_statement(r).data, r.choice(questions))) for _ in range(r.choice((2, 3, 30)))]
    yield Send(b"".join(sent), answers=r.choice((len(sent), r.randrange(len(sent)))))
    yield Leave()


def leaving_at_any_moment(r: random.Random) -> Steps:
    yield execute(_TABLE)
    for _ in range(5):
        data = b"".join(_statement(r).data for _ in range(r.choice((1, 1, 3))))
        yield Send(data[: r.choice((len(data), r.randrange(len(data))))], answers=0)
        yield Leave(after_seconds=r.choice((0, r.random() / 1000, r.random() / 50)))


def leaving_while_waiting_for_the_lock(r: random.Random) -> Steps:
    yield execute(f"{_TABLE}; BEGIN IMMEDIATE")
    for _ in range(3):
        yield Connect()
        yield execute(_WRITE, answers=0)
        yield Leave(after_seconds=r.choice((0, 0.01)))


def any_request(r: random.Random) -> Steps:
    """The proxy closes an application's connection on most of these requests."""
    yield Connect(r.choice(("{}", None)))
    fields = (*map(word, _NUMBERS), word(0), word(0), text("SELECT 1"), text(""), b"endless!")
    for kind in r.choices([kind for kind in Kind if kind != Kind.OPEN], k=10):
        body = b"".join(r.choices(fields, k=r.randint(1, 3)))
        yield Send(message(kind, body, r.choice((0, 0, 0, 1, 2))), is_malformed=True)


def database_names(r: random.Random) -> Steps:
    yield Connect(r.choice(_NAMES))
    yield execute(f"{_TABLE}; {_WRITE}")
    yield query("SELECT * FROM sent")
    yield Send(message(Kind.OPEN, text("second") + word(r.choice(_NUMBERS)) + text("unix")))


def dumps(r: random.Random) -> Steps:
    yield execute(f"{_TABLE}; {r.choice(('', 'BEGIN; '))}{_WRITE}")
    files = steps.rows((yield query("PRAGMA database_list")))
    own = str(files[0][2]) if files else ""
    yield Send(message(Kind.DUMP, text(r.choice((own, r.choice(_NAMES).format(own))))), answers=r.randrange(2))
    yield Leave()


def prepared_statements(r: random.Random) -> Steps:
    """A node numbers a connection's statements from 0. Some of these ids were never assigned, or are finalized."""
    yield execute(_TABLE)
    for _ in range(30):
        ids = struct.pack("<II", 0, r.choice((0, 0, 0, 1, 1, 2, 3, 2**32 - 1)))
        values = steps.parameters(tuple(r.choices(VALUES, k=r.choice((0, 0, 1, 2)))))
        prepare = message(Kind.PREPARE, word(0) + text(r.choice(_SQL)), r.randrange(2))
        uses = [message(kind, ids + values, 1) for kind in (Kind.EXEC, Kind.QUERY)]
        others = (message(Kind.FINALIZE, ids), execute(f"DROP TABLE sent; {_TABLE}").data)
        yield Send(r.choice((prepare, prepare, *uses, *uses, *others)))


def interrupts(r: random.Random) -> Steps:
    """An interrupted query may or may not get its own response."""
    yield execute(_TABLE)
    interrupt = message(Kind.INTERRUPT, word(0))
    yield Send(_statement(r).data + interrupt * r.choice((1, 1, 2)))
    yield Send(_statement(r).data, answers=0)
    yield Leave(after_seconds=r.choice((0, 0.05)))


STORIES: tuple[Story, ...] = (
    wrong_parameter_counts,
    wrong_parameter_types,
    truncated_bodies,
    changed_bytes,
    wrong_headers,
    empty_bodies,
    oversized_bodies,
    pipelined_requests,
    leaving_at_any_moment,
    leaving_while_waiting_for_the_lock,
    any_request,
    database_names,
    dumps,
    prepared_statements,
    interrupts,
)
