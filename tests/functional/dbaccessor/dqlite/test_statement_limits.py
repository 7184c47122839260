"""The engine limits the memory, stack and threads of all clients, even those that request no limit."""

import contextlib
import select
import threading
import time

import pytest

from clusters.wire_link import DEADLINE_SECONDS, WireLink
from dbaccessor import errors
from dbaccessor.dqlite import native
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.workarounds import size_limits

MIB = 1 << 20
NO_MEMORY = 7
NUMBERS = "WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c)"


@pytest.fixture
def connect(nodes, monkeypatch):
    """Opens connections to a node whose statements may take 32 MiB."""
    monkeypatch.setattr(size_limits, "MIN_STATEMENTS_BYTES", 32 * MIB)
    nodes.found()
    with contextlib.ExitStack() as stack:
        yield lambda database="main": stack.enter_context(WireLink(nodes.socket_name(0), database))


@pytest.fixture
def gate(monkeypatch):
    """Defines the SQL function gate(x), which returns only when the test sets `is_open`."""

    class Gate:
        arrivals = threading.Semaphore(0)
        is_open = threading.Event()

    def wait(_value):
        Gate.arrivals.release()
        return Gate.is_open.wait(DEADLINE_SECONDS)

    native.load()
    monkeypatch.setattr(FUNCTIONS, "_defined", dict(FUNCTIONS._defined))
    monkeypatch.setattr(FUNCTIONS, "for_sqlite3", [])
    FUNCTIONS.create_function("gate", 1, wait)
    yield Gate
    Gate.is_open.set()


@pytest.mark.parametrize(
    "sql",
    [
        f"{NUMBERS} SELECT json_group_array(printf('%.*c', 1000, 'x')) FROM c",
        "WITH RECURSIVE c(s) AS (SELECT 'x' UNION ALL SELECT s || s FROM c) SELECT max(length(s)) FROM c",
        "SELECT " + ", ".join(f"zeroblob({6 * MIB} + {n})" for n in range(400)),
        f"INSERT INTO t VALUES (2) RETURNING zeroblob({20 * MIB}), zeroblob({20 * MIB})",
    ],
    ids=["aggregate", "recursion", "row", "returned row"],
)
def test_a_statement_that_needs_too_much_memory_fails_and_rolls_its_transaction_back(connect, sql):
    link = connect()
    link.run("CREATE TABLE t (n); BEGIN; INSERT INTO t VALUES (1)")

    failure = link.query(sql)

    assert failure.code == NO_MEMORY
    assert "limit of 32 MiB" in failure.message
    assert "no transaction" in link.execute("COMMIT").message
    assert link.query(f"SELECT count(*), length(randomblob({24 * MIB})) FROM t") == [(0, 24 * MIB)]


def test_the_pages_of_a_concurrent_transaction_count_as_statement_memory(connect):
    link = connect()
    insert = f"{NUMBERS} INSERT INTO t SELECT zeroblob({MIB}) FROM c LIMIT 40"
    link.run("CREATE TABLE t (n); SELECT 1 WHERE ha_controller_begin_concurrent()")

    assert link.execute(insert).code == NO_MEMORY
    link.run(f"BEGIN; {insert}; ROLLBACK")


def test_the_pages_of_a_concurrent_transaction_cannot_be_committed(connect):
    link = connect()
    link.run("CREATE TABLE t (n); SELECT 1 WHERE ha_controller_begin_concurrent(); INSERT INTO t VALUES (1)")

    assert isinstance(link.execute("COMMIT"), wire.Failure)
    assert link.query("SELECT count(*) FROM t") == [(0,)]


def test_write_pipelined_after_a_refused_statement_does_not_autocommit(connect):
    link = connect()
    link.run("CREATE TABLE t (n); BEGIN")
    assert link.query(f"SELECT randomblob({40 * MIB})").code == NO_MEMORY

    assert "rolled the transaction back" in link.execute("INSERT INTO t VALUES (1)").message
    link.run("BEGIN; INSERT INTO t VALUES (2); COMMIT; INSERT INTO t VALUES (3)")
    assert link.query("SELECT n FROM t") == [(2,), (3,)]


@pytest.mark.long
def test_aborted_read_releases_the_log_even_if_its_client_reads_nothing(connect):
    guards = native.load().guards
    writer, reader = connect(), connect()
    writer.run("CREATE TABLE t AS SELECT 1 AS b")
    reader.start_query(f"{NUMBERS} SELECT i FROM t, c")
    reader.receive()
    writer.run(f"INSERT INTO t VALUES (zeroblob({5 * MIB}))")
    guards.long_reads(1000)
    (read,) = guards.long_reads(1000)
    deadline = time.monotonic() + DEADLINE_SECONDS
    while any(client.is_running for client in guards.clients()):  # Until the socket is full.
        assert time.monotonic() < deadline

    guards.end_read(read.token)

    while guards.longest_log_frames() >= 1000:
        assert time.monotonic() < deadline
        writer.run("UPDATE t SET b = b + 1 WHERE rowid = 1")


def test_a_request_that_is_larger_than_the_limit_fails_and_keeps_the_connection(connect):
    link = connect()

    failure = link.query("SELECT length(?)", bytes(40 * MIB))

    assert "limit of 32 MiB" in str(failure)
    assert link.query("SELECT length(?)", bytes(20 * MIB)) == [(20 * MIB,)]


def test_small_statements_run_and_large_ones_can_retry_while_one_takes_all_memory(gate, connect):
    greedy, other = connect(), connect()
    greedy.start_query(f"SELECT instr(randomblob({30 * MIB}), nullif(gate(1), 1))")
    assert gate.arrivals.acquire(timeout=DEADLINE_SECONDS)
    large = f"SELECT length(randomblob({12 * MIB}))"

    assert other.query(f"SELECT length(randomblob({4 * MIB}))") == [(4 * MIB,)]
    failure = other.query(large)
    gate.is_open.set()

    assert isinstance(errors.from_failure(failure.code, failure.message, changes=True), errors.NotReady)
    assert greedy.rows() == [(None,)]
    assert greedy.query("SELECT 1") == [(1,)]
    assert other.query(large) == [(12 * MIB,)]


def test_changed_pages_do_not_count_and_every_stored_value_can_be_read(connect):
    link = connect()
    link.run(f"CREATE TABLE t (b); INSERT INTO t VALUES (zeroblob({48 * MIB}))")

    assert connect().query("SELECT length(substr(b, 2, 3)) FROM t") == [(3,)]


def test_idle_connections_keep_neither_their_largest_row_nor_a_full_page_cache(connect):
    connect().run(f"CREATE TABLE t AS {NUMBERS} SELECT randomblob(3000) AS b FROM c LIMIT 1000")

    for _ in range(60):
        assert len(connect().query(f"SELECT max(b), zeroblob({2 * MIB}) FROM t")) == 1


def test_a_higher_limit_for_values_raises_the_limit_for_statements(connect, monkeypatch):
    monkeypatch.setattr(size_limits, "max_value_mib", 64)
    native.load().guards.apply_limits()

    assert connect().query(f"SELECT length(randomblob({60 * MIB}) || x'00') > 0") == [(1,)]


def test_a_transaction_is_limited_although_its_client_has_not_asked_for_it(connect, monkeypatch):
    monkeypatch.setattr(size_limits, "commit_bytes", 4 * MIB)
    native.load().guards.apply_limits()
    link = connect()
    link.run("CREATE TABLE t (b)")

    assert isinstance(link.execute("PRAGMA cache_spill = ON"), wire.Failure)
    assert link.execute(f"{NUMBERS} INSERT INTO t SELECT zeroblob(1000) FROM c").code == errors.RUNAWAY
    assert link.query("SELECT count(*) FROM t") == [(0,)]


def chain_of_tables(count):
    tables = ", ".join(f"c{n + 1} AS (SELECT n FROM c{n})" for n in range(count - 1))
    return f"WITH c0 AS (SELECT 1 AS n), {tables} SELECT n FROM c{count - 1}"


def test_a_statement_that_needs_too_much_stack_fails(connect):
    failure = connect().query(chain_of_tables(12_000))

    assert isinstance(failure, wire.Failure)
    assert "2 MiB of stack" in failure.message


def test_slow_reads_leave_threads_for_raft_and_for_the_holder_of_a_write_lock(gate, connect):
    max_running = 52
    writer = connect()
    links = [connect() for _ in range(70)]
    for link in links:
        link.start_query("SELECT gate(1)")
    for _ in range(max_running):
        assert gate.arrivals.acquire(timeout=DEADLINE_SECONDS)

    writer.run(f"BEGIN IMMEDIATE; CREATE TABLE t AS SELECT zeroblob({9 * MIB}); COMMIT")

    assert not gate.arrivals.acquire(blocking=False)
    assert select.select([link.stream for link in links], [], [], 0)[0] == []
    gate.is_open.set()
    assert [link.rows() for link in links] == [[(1,)]] * len(links)
