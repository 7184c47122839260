"""The engine survives the requests that our client never sends.

Each of them crashes or blocks an unpatched libdqlite.
"""

import asyncio
import contextlib
import mmap
import struct
import time

import pytest

from clusters.dqlite_nodes import Processes
from clusters.wire_link import DEADLINE_SECONDS, WireLink
from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType

PREPARE, QUERY, FINALIZE, CONNECT, DESCRIBE = 4, 6, 7, 11, 18
NUMBERS = "WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c)"
LONG_TEXT = "printf('%.*c', 8000000, 'a')"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """One node for all tests. It only stops cleanly if no statement or lock is left."""
    with contextlib.closing(Processes(tmp_path_factory.mktemp("node"), 1)) as cluster:
        asyncio.run(cluster.grow())
        yield cluster
        assert cluster.stop(0) == "stopped"


@pytest.fixture
def connect(node, request):
    """Opens connections to a database of this test. Afterwards, that database must still accept a write."""
    database = f"test-{abs(hash(request.node.name))}"
    with contextlib.ExitStack() as stack:
        yield lambda name=database: stack.enter_context(WireLink(node.ports[0], name))
    with WireLink(node.ports[0], database) as link:
        write_when_free(link)


def write_when_free(link):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while isinstance(response := link.execute("PRAGMA user_version = 1"), wire.Failure):
        assert response.code == errors.BUSY and time.monotonic() < deadline


def test_wide_rows_arrive_wherever_they_begin_in_a_page(connect):
    for padding in range(0, 4096, 136):
        columns = ", ".join(["i"] * 200)
        sql = f"{NUMBERS} SELECT zeroblob(iif(i = 1, {padding}, 0)) AS z, {columns} FROM c LIMIT 3"
        with connect() as link:
            assert [row[1:] for row in link.query(sql)] == [(i,) * 200 for i in (1, 2, 3)]


def test_result_completes_even_if_its_column_names_fill_a_page(connect):
    assert connect().query(f"{NUMBERS} SELECT i AS {'n' * 5000} FROM c LIMIT 2") == [(1,), (2,)]


def test_long_result_begins_with_small_parts_and_continues_with_large_ones(connect):
    link = connect()
    for _ in range(2):
        link.start_query(f"{NUMBERS} SELECT i FROM c LIMIT 20000")
        parts = [link.receive()]
        while not parts[-1].done:
            parts.append(link.receive())

        assert [row for part in parts for row in part.rows] == [(i,) for i in range(1, 20001)]
        assert len(parts) < 20
        assert len(parts[0].rows) * 16 <= mmap.PAGESIZE


def test_a_value_that_does_not_fit_its_column_arrives_as_it_is(connect):
    link = connect()
    link.run("CREATE TABLE t (a BOOLEAN, b DATE, c TIMESTAMP); INSERT INTO t VALUES ('yes', 1.5, x'00')")

    assert link.query("SELECT * FROM t") == [("yes", 1.5, b"\0")]


def test_a_write_with_returning_is_committed_in_an_exec_request(connect):
    link = connect()
    link.run("CREATE TABLE t (n)")

    assert link.execute("INSERT INTO t VALUES (1), (2) RETURNING n").rows_affected == 2
    assert connect().query("SELECT n FROM t") == [(1,), (2,)]


def test_a_statement_that_fails_outside_a_transaction_stores_nothing(connect):
    link = connect()
    link.run("CREATE TABLE t (n UNIQUE)")

    assert "UNIQUE" in link.execute("INSERT OR FAIL INTO t VALUES (1), (2), (1)").message
    assert link.query("SELECT n FROM t") == []
    link.run("INSERT INTO t VALUES (3)")
    assert connect().query("SELECT n FROM t") == [(3,)]


def test_a_failure_after_some_rows_has_only_its_code_and_message(connect):
    link = connect()
    link.start_query("SELECT json(column1) FROM (VALUES ('1'), ('{'))")

    assert link.receive_bytes() == (0, struct.pack("<Q", errors.ERROR) + b"malformed JSON\0\0")


@pytest.mark.parametrize(
    "sql",
    [
        f"{NUMBERS} SELECT max(i) FROM c",
        f"SELECT instr({LONG_TEXT}, substr({LONG_TEXT}, 4000000) || 'b')",
        f"SELECT replace({LONG_TEXT}, substr({LONG_TEXT}, 4000000) || 'b', '')",
        f"SELECT trim({LONG_TEXT}, printf('%.*c', 1000000, 'b') || 'a')",
        f"SELECT unhex(replace({LONG_TEXT}, 'a', 'z'), {LONG_TEXT} || 'z')",
        f"SELECT {LONG_TEXT} LIKE '%' || printf('%.*c', 40000, 'a') || 'b'",
    ],
    ids=["recursion", "instr", "replace", "trim", "unhex", "like"],
)
def test_endless_statement_is_interrupted_when_its_client_disconnects(connect, sql):
    with connect() as link:
        link.run("BEGIN IMMEDIATE")
        link.start_query(sql)
        link.stream.settimeout(0.2)
        with pytest.raises(TimeoutError):
            link.receive()


def test_a_client_that_leaves_within_a_result_keeps_no_lock_and_commits_nothing(connect):
    with connect() as link:
        link.run("CREATE TABLE t (n)")
        link.start_query(f"{NUMBERS} INSERT INTO t SELECT i FROM c LIMIT 30000 RETURNING zeroblob(1000)")

        assert not link.receive().done
    other = connect()
    write_when_free(other)

    assert other.query("SELECT count(*) FROM t") == [(0,)]


def test_a_statement_that_takes_long_to_compile_delays_no_other_client(connect):
    link = connect()
    link.run("CREATE VIEW v0 AS SELECT 1 AS n")
    link.run("BEGIN;" + "".join(f"CREATE VIEW v{n + 1} AS SELECT n FROM v{n};" for n in range(900)) + "COMMIT")
    link.start_query("SELECT " + ", ".join(["(SELECT n FROM v900)"] * 60))
    other = connect()

    assert other.query("SELECT 1") == [(1,)]
    link.stream.setblocking(False)
    with pytest.raises(BlockingIOError):
        link.receive()


@pytest.mark.parametrize("name", ["", ":memory:", "main-wal", "main-journal", "file:x?mode=memory", "n" * 600])
def test_special_name_does_not_open_a_database(connect, name):
    assert connect(None).open(name).message == "invalid database name"


@pytest.mark.parametrize(
    "sql",
    [
        "PRAGMA hard_heap_limit = 1",
        "PRAGMA writable_schema = ON",
        "PRAGMA max_page_count = 4000000",
        "BEGIN IMMEDIATE; EXPLAIN PRAGMA delete_database",
        "SELECT * FROM pragma_optimize",
        "ATTACH 'other' || '' AS other",
        "SELECT fts3_tokenizer('broken', x'0100000000000000')",
    ],
)
def test_no_client_may_send_what_changes_the_process_or_lifts_a_limit(connect, sql):
    assert "not authorized" in connect().execute(sql).message


def test_a_finalized_statement_is_not_found(connect):
    link = connect()
    for _ in range(2):
        link.send(PREPARE, 0, "SELECT 1")
        link.receive_bytes()
    link.send(FINALIZE, 0)
    link.receive()

    link.send(QUERY, 0)

    assert link.receive().code == errors.NOT_FOUND


@pytest.mark.parametrize("request_", [(DESCRIBE, 9), (RequestType.ADD, 0, "name"), (RequestType.REMOVE, 0)])
def test_a_malformed_request_fails_once(connect, request_):
    link = connect()
    link.send(*request_)

    assert isinstance(link.receive(), wire.Failure)
    assert link.query("SELECT 1") == [(1,)]


@pytest.mark.parametrize("request_", [wire.encode(wire.Request(CONNECT, (7, "a"))), bytes(8)], ids=["connect", "empty"])
def test_a_request_that_cannot_be_answered_closes_the_connection_with_its_transaction(connect, request_):
    link = connect()
    link.run("BEGIN IMMEDIATE")
    link.stream.sendall(request_)

    assert link.receive() is None
