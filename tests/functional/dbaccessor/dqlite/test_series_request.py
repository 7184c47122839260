"""The engine runs a series step by step, only changes rows, and survives any request."""

import random

import pytest

from clusters.wire_link import WireLink
from dbaccessor import errors
from dbaccessor.dqlite.protocol import base_connection, wire
from dbaccessor.sql import time_zone
from dbaccessor.sql.values import WORD

INSERT = "INSERT INTO t (n) VALUES (?)"
NUMBERS = "WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT {})"


@pytest.fixture
def link(nodes):
    """A connection that has the write lock."""
    nodes.found()
    with WireLink(nodes.socket_name(0)) as link:
        link.query(base_connection.DECLARE_WRITER, time_zone.current())
        link.run("CREATE TABLE t (id INTEGER PRIMARY KEY, n TEXT UNIQUE); CREATE TABLE log (n)")
        link.run("CREATE TRIGGER note AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.n); END")
        link.run("BEGIN IMMEDIATE")
        yield link


def send(link, sql, row_count, *values, rowid=0):
    link.send(wire.RequestType.SERIES, 0, sql, parameters=(row_count, rowid, *values))
    return link.receive()


def test_response_describes_the_step(link):
    steps = send(link, "INSERT INTO t (n) VALUES (?), ('b' || char(0)) RETURNING id, n, 7", 1, "a")

    assert steps.returned == (("id", "n", "7"), ((1, "a", 7), (2, "b\0", 7)), True)
    assert steps.declared_types == ("INTEGER", "TEXT", "")
    assert (steps.counts, steps.returned_counts, steps.total_changes, steps.last_rowid) == ((2,), (2,), 4, 2)
    assert steps.is_in_transaction and steps.failure is None


@pytest.mark.parametrize(("clause", "stored_rows"), [("ABORT", [("a",)]), ("ROLLBACK", [])])
def test_series_ends_at_its_first_error(link, clause, stored_rows):
    link.run(INSERT, "a")

    steps = send(link, f"INSERT OR {clause} INTO t (n) VALUES (?) RETURNING n", 2, "a", "b")

    assert (steps.counts, steps.returned.rows, steps.failure.code & 0xFF) == ((), (), errors.CONSTRAINT)
    assert steps.is_in_transaction == bool(stored_rows)
    assert link.query("SELECT n FROM t") == stored_rows


@pytest.mark.parametrize("begin", ["", "BEGIN"])
def test_nothing_runs_without_the_write_lock(link, begin):
    link.run(f"ROLLBACK; {begin}")

    steps = send(link, INSERT, 1, "a")

    assert (steps.counts, steps.is_in_transaction) == ((), bool(begin))
    assert link.query("SELECT n FROM t") == []


@pytest.mark.parametrize(
    "sql",
    [
        *("COMMIT; ", "SAVEPOINT s; ", "DROP TABLE t; ", "DROP TABLE IF EXISTS u; ", "VACUUM; ", "ATTACH '' AS a; "),
        *("PRAGMA defer_foreign_keys = ON; ", "SELECT 1; ", "EXPLAIN DELETE FROM t; ", "DELETE FROM t RETURNING n; "),
        *("DELETE FROM t WHERE ?; ", "DELETE FROM t WHERE ha_controller_confine(9); ", "DELETE FROM missing; "),
        *("DELETE FROM t WHERE total_changes(); ", "DELETE FROM t WHERE n NOT IN (SELECT name FROM sqlite_schema); "),
        *("DELETE FROM t", "DELETE FROM t -- WHERE 0; ", "DELETE FROM t /* WHERE 0; "),
    ],
)
def test_script_ends_before_anything_but_a_complete_plain_write(link, sql):
    first = "INSERT INTO t (n) VALUES ('ä;');"

    steps = send(link, first + sql, 0, "%changes()", "sqlite_%")

    assert (steps.counts, steps.script_bytes, steps.failure) == ((1,), len(first.encode()), None)
    assert link.query("SELECT n FROM t") == [("ä;",)]
    assert link.query("PRAGMA defer_foreign_keys") == [(0,)]


def test_no_step_follows_a_slow_one(link):
    steps = send(link, f"{NUMBERS.format('?')} INSERT INTO log SELECT count(*) FROM c", 2, 5_000_000, 1)

    assert steps.counts == (1,)


def test_callers_rowid_applies_until_the_transaction_has_its_own(link):
    sql = "INSERT INTO log VALUES (last_insert_rowid())"

    send(link, sql, 1, rowid=70)
    send(link, sql, 1, rowid=70)

    assert link.query("SELECT n FROM log") == [(70,), (1,)]


def test_step_that_exceeds_the_stack_limit_rolls_the_transaction_back(link):
    link.run(INSERT, "a")

    failure = send(link, f"INSERT INTO log VALUES {'(random()), ' * 15_000}(1), (2)", 1)

    assert "stack" in failure.message
    assert not send(link, "", 0).is_in_transaction
    assert link.query("SELECT n FROM t") == []


STATEMENTS = (
    *(INSERT, f"{INSERT} RETURNING *", "REPLACE INTO t VALUES (?, ?9) RETURNING n, zeroblob(9000)", "", ";", "COMMIT"),
    *("INSERT OR ROLLBACK INTO t VALUES (1, 1)", "UPDATE t SET n = n || ?", "DELETE FROM t", "BEGIN IMMEDIATE"),
    *("DELETE FROM log WHERE abs(n) LIKE 'ä'", "SELECT ?", "PRAGMA foreign_keys = 1", "/*", "DELETE FROM 'log"),
)
VALUES = (None, 0, 1, 2, 3, -1, 2**63 - 1, 0.5, "", "%", "t", "%()", "%_" * 200, "x" * 9000, b"", b"\0" * 9)


def random_request(chance):
    sql = ";".join(chance.choices(STATEMENTS, k=chance.choice((1, 1, 2, 5)))) + chance.choice(("", "; "))
    row_count = chance.choice((0, 0, 1, 3, 2**63 - 1, *VALUES[:6]))
    values = (row_count, *chance.choices(VALUES, k=chance.choice((1, 5, 300))))[: chance.choice((0, 1, 999, 999, 999))]
    request = wire.encode(wire.Request(wire.RequestType.SERIES, (0, sql), values))
    _, kind, schema, _ = wire.HEADER.unpack_from(request)
    body = bytearray(request[wire.HEADER.size :])
    if chance.random() < 0.2:
        del body[chance.randrange(WORD, len(body) + 1, WORD) :]
    for _ in range(chance.choice((0, 0, 1, 3, 20))):
        position = chance.randrange(min(len(body), chance.choice((len(sql) + 80, len(body)))))
        body[position] = chance.choice((0, 1, 3, 4, 0x80, 0xFF, chance.randrange(256)))
    return wire.HEADER.pack(len(body) // WORD, kind, chance.choice((schema,) * 9 + (0, 1, 2)), 0) + body


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_damaged_requests_neither_crash_the_node_nor_commit(nodes, link, seed):
    chance = random.Random(seed)
    link.run("ROLLBACK")
    step_count = 0

    for _ in range(300):
        with WireLink(nodes.socket_name(0)) as other:
            other.run("BEGIN IMMEDIATE")
            for _ in range(10):
                other.stream.sendall(random_request(chance))
                if (response := other.receive()) is None:
                    break
                step_count += len(response.counts) if isinstance(response, wire.Steps) else 0

    assert step_count > 100
    assert link.query("SELECT n FROM t UNION ALL SELECT n FROM log") == []
