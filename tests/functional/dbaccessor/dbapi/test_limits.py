"""Each SQL limit in docs/reference/limits.md holds on a real member, and anything just above it is rejected.

The numbers are written out, so that a changed constant cannot leave the manual behind.
"""

import asyncio
import contextlib
import itertools
import time

import pytest

import dbaccessor
from clusters.dqlite_nodes import Processes
from clusters.embedded_members import Members
from clusters.served_members import ready_member
from dbaccessor import dbapi, errors
from dbaccessor.client.aio.batch_writer import Batch
from dbaccessor.client.aio.database import Database

MIB = 1 << 20
REFUSED = (errors.Refused, dbapi.ProgrammingError, dbapi.OperationalError)
NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?)"


@pytest.fixture
def member(tmp_path_factory, _members):
    """The arguments for an empty database. If a test stops the member, it is replaced for the next test."""
    if not _members:
        _members.append(Members(tmp_path_factory.mktemp("limits"), count=1, block=81))
        _members[0].form()
    members = _members[0]
    try:
        yield members.outside
        with contextlib.closing(members.connect(wait_seconds=5)) as db:  # This also shows that no lock is left.
            for kind, name in db.execute("SELECT type, name FROM sqlite_schema WHERE name IN ('v', 't')").fetchall():
                db.execute(f"DROP {kind} {name}")
            db.execute("PRAGMA user_version = 1")
            db.commit()
    except dbapi.Error:
        _members.pop().__exit__()
        raise
    finally:
        dbaccessor.close_all()


@pytest.fixture(scope="module")
def _members():
    running = []
    yield running
    for members in running:
        members.__exit__()


@pytest.fixture(params=["blocking", "async"])
def run(request, member):
    """Run a statement, and return its column names and rows. Each call gets a new connection to the node."""

    def blocking(sql, values=()):
        try:
            cursor = dbaccessor.connect(**member, autocommit=True, wait_seconds=5).execute(sql, values)
            return [name for name, *_ in cursor.description or ()], cursor.fetchall()
        finally:
            dbaccessor.close_all()

    async def asynchronous(sql, values):
        async with await dbaccessor.connect_async(**member) as db:
            if sql.startswith(("CREATE", "INSERT")):
                rows = (await db.execute(sql, values, deadline_seconds=60)).returned
            else:
                rows = await db.read(sql, values, deadline_seconds=30)
            return list(rows.columns), list(rows)

    return blocking if request.param == "blocking" else lambda sql, values=(): asyncio.run(asynchronous(sql, values))


@pytest.fixture
def play(member):
    def run(story):
        async def inside():
            async with await dbaccessor.connect_async(**member) as db:
                await db.execute("CREATE TABLE t (k PRIMARY KEY, b)")
                await story(db)

        asyncio.run(inside())

    return run


def names(count):
    return [f"c{n}" for n in range(count)]


def listed(values):
    return ", ".join(map(str, values))


def test_a_result_has_up_to_2000_columns(run):
    row = tuple(range(2000))
    run(f"CREATE TABLE t ({listed(names(2000))})")
    run(f"INSERT INTO t VALUES ({listed(row)}), ({listed(row)})")

    for sql in (f"SELECT {listed(names(2000))} FROM t", "SELECT * FROM t"):
        assert run(sql) == (names(2000), [row, row])
    with pytest.raises(REFUSED, match="too many columns"):
        run("SELECT *, 1 FROM t")


def test_returning_may_have_many_columns_and_long_names(run):
    run(f"CREATE TABLE t ({listed(names(2000))})")

    assert run("INSERT INTO t DEFAULT VALUES RETURNING *") == (names(2000), [(None,) * 2000])
    assert run(f"INSERT INTO t DEFAULT VALUES RETURNING 1 AS {'x' * 5000}") == (["x" * 5000], [(1,)])
    assert run("SELECT count(*) FROM t")[1] == [(2,)]


def test_a_rowid_has_the_long_name_of_its_column(run):
    run(f"CREATE TABLE t ({'x' * 5000} INTEGER PRIMARY KEY)")
    run("INSERT INTO t VALUES (7)")

    assert run("SELECT rowid FROM t") == (["x" * 5000], [(7,)])
    assert run("INSERT INTO t VALUES (8) RETURNING oid") == (["x" * 5000], [(8,)])


def two_rows(columns):
    """Return a query, and the size of its last value, with which the second row begins in a page's last word."""
    before = 16 + 8 * columns + (columns + 15) // 16 * 8 + 8 * columns
    integers = listed(f"i AS {name}" for name in names(columns - 1))
    return f"SELECT {integers}, zeroblob({4088 - before}) AS b FROM (SELECT 0 AS i UNION ALL SELECT 1)", 4088 - before


@pytest.mark.parametrize("columns", [40, 200])
def test_a_wide_row_may_begin_at_the_end_of_a_page(run, columns):
    sql, size = two_rows(columns)

    assert run(sql)[1] == [(*[i] * (columns - 1), bytes(size)) for i in (0, 1)]


def test_a_batch_may_ask_for_wide_rows(play):
    sql, size = two_rows(40)

    async def story(db):
        committer = db.group_commit(Batch("INSERT INTO t (k) VALUES (?)", f"{sql} WHERE ? NOTNULL"))
        assert await committer.submit(1) == (*[0] * 38, bytes(size))

    play(story)


@pytest.mark.parametrize("client", ["blocking", "async"])
@pytest.mark.parametrize("verb", ["SELECT", "INSERT INTO t (b) SELECT"])
def test_an_endless_statement_in_a_transaction_ends_with_its_deadline(play, member, verb, client):
    endless = f"{NUMBERS} {verb} i FROM n"

    async def story(db):
        if client == "async":
            with pytest.raises(errors.NotReady):
                await db.run(
                    lambda tx: (tx.query if verb == "SELECT" else tx.execute)(endless, [-1]), deadline_seconds=0.3
                )
        else:
            with (
                pytest.raises(dbapi.Unavailable),
                dbaccessor.connect(**member, statement_seconds=0.3).transaction() as tx,
            ):
                tx.execute("DELETE FROM t")  # A transaction's first statement would be repeated.
                tx.execute(endless, [-1])

        await db.execute("INSERT INTO t (k) VALUES (1)", deadline_seconds=20)
        assert await db.scalar("SELECT count(*) FROM t") == 1

    play(story)


def test_a_statement_has_up_to_1_000_000_bytes(run):
    text = "é" * 499_993
    assert len(f"SELECT '{text}' AS a".encode()) == 1_000_000

    assert run(f"SELECT '{text}' AS a")[1] == [(text,)]
    with pytest.raises(REFUSED, match="longer than 1000000 bytes"):
        run(f"SELECT '{text}' AS ab")


def test_a_statement_has_up_to_32766_parameters(run):
    for count in (255, 256, 32766):  # From 256 on, the request has another format.
        assert run(f"SELECT ?1, ?{count}", range(count))[1] == [(0, count - 1)]
    with pytest.raises(REFUSED, match="more than 32766 parameters"):
        run("SELECT ?32767", range(32767))


def test_a_statement_has_up_to_2000_common_table_expressions(member):
    def chain(length):
        links = listed(f"{b} AS (SELECT x FROM {a})" for a, b in itertools.pairwise(names(length)))
        return f"WITH c0 AS (SELECT 1 AS x), {links} SELECT x FROM c{length - 1}"

    db = dbaccessor.connect(**member)

    assert db.execute(chain(2000)).scalar() == 1
    with pytest.raises(dbapi.ProgrammingError, match="2001 common table expressions"):
        db.execute(chain(2001))


def test_common_table_expressions_have_up_to_4000_levels_of_subqueries(member):
    def chain(length):
        links = listed(f"{b} AS ({'SELECT x FROM (' * 9}SELECT x FROM {a}{')' * 10}" for a, b in pairs[:length])
        return f"WITH c0 (x) AS (VALUES (1)), {links} SELECT x FROM c{length}"

    db, pairs = dbaccessor.connect(**member), list(itertools.pairwise(names(402)))

    assert db.execute(chain(400)).scalar() == 1
    with pytest.raises(dbapi.ProgrammingError, match="4010 levels of subqueries"):
        db.execute(chain(401))


def test_a_search_has_up_to_50000_negations(member):
    db = dbaccessor.connect(**member)
    db.executescript("CREATE VIRTUAL TABLE t USING fts5(a); INSERT INTO t VALUES ('a')")
    search = "SELECT highlight(t, 0, '<', '>') FROM t WHERE t MATCH {}"

    try:
        found = db.execute(search.format("?"), ["a" + " NOT b" * 50_000]).scalar()
    except dbapi.OperationalError as error:  # A later SQLite has a lower limit of its own.
        found = str(error)
    assert found == "<a>" or "tree is too large" in found
    for text in ("a" + " NOT b" * 150_000, "a" + " NOT b" * 50_001):
        for query in ((search.format("?"), [text]), (search.format(f"'{text}'"),)):
            with pytest.raises(dbapi.ProgrammingError, match="at most 50000"):
                db.execute(*query)


def member_with_small_transactions(directory, address):
    program = (
        "import runpy; from dbaccessor.dqlite.workarounds import size_limits;"
        f"size_limits.MAX_LONE_COMMIT_BYTES = size_limits.commit_bytes = {4 * MIB};"
        "runpy.run_module('dbaccessor', run_name='__main__')"
    )
    return ready_member(directory, address, program=["-c", program])


def test_a_runaway_write_of_a_blocking_client_ends_its_transaction_early(tmp_path):
    with member_with_small_transactions(tmp_path / "state", "127.82.0.1"):
        db = dbaccessor.connect(tmp_path / "state")
        db.executescript("CREATE TABLE t (b)")

        with pytest.raises(dbapi.OperationalError, match="too large to replicate"):
            db.execute(f"{NUMBERS} INSERT INTO t SELECT zeroblob(1000) FROM n", [20_000])

        with pytest.raises(dbapi.OperationalError, match="call rollback.*too large") as raised:
            db.execute("INSERT INTO t VALUES (1)")
        assert not isinstance(raised.value, dbapi.Unavailable) and "retry" not in str(raised.value)
        db.rollback()
        db.executescript("INSERT INTO t VALUES (2)")
        assert db.execute("SELECT b FROM t").fetchall() == [(2,)]


def test_the_name_of_a_database_has_up_to_63_characters(tmp_path):
    with Members(tmp_path, count=1, block=82) as members:
        members.form(database="x" * 63)

        assert members.connect(database="x" * 63).execute("SELECT 1").scalar() == 1
        for name in ("x" * 64, "x" * 600, "", ":memory:", "controller-wal"):
            with pytest.raises(dbapi.Error, match="not a valid database name|no database"):
                members.connect(database=name).execute("SELECT 1")
        assert members.processes[0].poll() is None


def test_a_batch_takes_28_kib_and_4096_requests_can_wait(play):
    write = "INSERT INTO t SELECT value->>0, json_array_length(?1) FROM json_each(?1)"
    batch = Batch(write, "SELECT j.key, t.b FROM json_each(?) AS j JOIN t ON t.k = j.value->>0")

    async def story(db):
        committer = db.group_commit(batch)
        assert await committer.submit("x" * (28 * 1024 - len('[""]'))) == (1,)
        with pytest.raises(errors.Refused, match="the limit for a batch is 28672"):
            await committer.submit("x" * (28 * 1024 - len('[""]') + 1))

        calls = (committer.submit(n, deadline_seconds=60) for n in range(4097))
        *sizes, last = await asyncio.gather(*calls, return_exceptions=True)

        assert sizes == [(512,)] * 4096
        assert isinstance(last, errors.Overloaded)

    play(story)


@pytest.mark.long
def test_one_transaction_and_eight_reads_run_and_256_of_each_wait(play):
    async def story(db):
        writes = (db.run(lambda tx: tx.execute("DELETE FROM t"), deadline_seconds=60) for _ in range(1 + 256 + 1))
        reads = (db.read("SELECT 1", deadline_seconds=60) for _ in range(8 + 256 + 1))
        for calls in (writes, reads):
            *served, last = await asyncio.gather(*calls, return_exceptions=True)
            assert [outcome for outcome in served if isinstance(outcome, Exception)] == []
            assert isinstance(last, errors.Overloaded)

    play(story)


@pytest.mark.long
def test_256_calls_of_execute_wait_behind_those_that_are_sent(play):
    """Between one and eight are in flight when the queue fills, and one more waits at its head."""

    async def story(db):
        calls = (db.execute("DELETE FROM t", deadline_seconds=60) for _ in range(8 + 1 + 256 + 1))

        outcomes = await asyncio.gather(*calls, return_exceptions=True)

        assert [outcome for outcome in outcomes[: 1 + 256] if isinstance(outcome, Exception)] == []
        assert isinstance(outcomes[-1], errors.Overloaded)

    play(story)


@pytest.mark.long
def test_a_statement_has_up_to_64_mib_of_values(run):
    run("CREATE TABLE t (b)")
    value = bytes(range(256)) * (64 * MIB // 256 - 1)

    run("INSERT INTO t VALUES (?)", [value])

    assert run("SELECT b FROM t")[1] == [(value,)]
    with pytest.raises(REFUSED, match="larger than 67108864"):
        run("INSERT INTO t VALUES (?)", [bytes(64 * MIB)])
    with pytest.raises(REFUSED, match="larger than 67108864"):
        run("SELECT b, zeroblob(256) FROM t")


@pytest.mark.long
def test_read_returns_up_to_64_mib_and_stream_more(play):
    sql = f"{NUMBERS} SELECT zeroblob({MIB - 1024}) AS b FROM n"

    async def story(db):
        assert len(await db.read(sql, [64], deadline_seconds=60)) == 64
        with pytest.raises(errors.Refused, match="stream it"):
            await db.read(sql, [65], deadline_seconds=60)
        assert sum([1 async for _ in db.stream(sql, [65])]) == 65

    play(story)


@pytest.mark.long
def test_a_transaction_is_rolled_back_at_its_default_deadline_of_10_seconds(play):
    async def write(db, key, seconds):
        async with db.transaction() as tx:
            await tx.execute("INSERT INTO t (k) VALUES (?)", [key])
            await asyncio.sleep(seconds)

    async def story(db):
        await write(db, "in time", 9)
        with pytest.raises(errors.NotReady, match="at its deadline"):
            await write(db, "late", 10.1)
        assert list(await db.read("SELECT k FROM t")) == [("in time",)]

    play(story)


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "is_kept"), [(0.35, True), (1.2, False)])
def test_an_event_loop_may_stall_briefly_while_another_writer_waits(play, member, seconds, is_kept):
    async def story(db):
        other = dbaccessor.connect(**member, autocommit=True)
        other.execute("DELETE FROM t")
        with contextlib.nullcontext() if is_kept else pytest.raises(errors.NotReady, match="was blocked"):
            async with db.transaction() as tx:
                await tx.execute("INSERT INTO t (k) VALUES ('stalled')")
                waiter = asyncio.get_running_loop().run_in_executor(None, other.execute, "UPDATE t SET b = 1")
                await asyncio.sleep(0.39)  # The last heartbeat is then almost 0.2 s old, which is the worst case.
                time.sleep(seconds)
        await waiter
        assert await db.scalar("SELECT count(*) FROM t WHERE b = 1") == is_kept

    play(story)


@pytest.mark.long
def test_the_leader_accepts_384_remote_connections(member):
    async def story():
        async with await dbaccessor.connect_async(**member) as db, contextlib.AsyncExitStack() as stack:
            held = []

            async def hold(seconds):
                held.append(await db._connector.to_leader(deadline=asyncio.get_running_loop().time() + seconds))
                stack.callback(held[-1].close)

            for _ in range(384 // 16):
                await asyncio.gather(*(hold(10) for _ in range(16)))
                assert all(await asyncio.gather(*(each.leader() for each in held)))  # An idle one would be closed.
            with pytest.raises(errors.NotReady, match="384 clients"):
                await hold(2)

    asyncio.run(story())


@pytest.mark.long
def test_a_transaction_fills_up_to_120_mib_of_cache_with_110_mib_of_data(tmp_path):
    """A bare node has the limit of a cluster, and no follower that a busy machine could make too slow."""
    insert = f"{NUMBERS} INSERT INTO t SELECT zeroblob({MIB}) FROM n"

    async def story():
        await node.grow()
        async with Database(node, "data") as db:
            await db.execute("CREATE TABLE t (b)", deadline_seconds=30)
            with pytest.raises(errors.Refused, match="too large to replicate"):
                await db.execute(insert, [120], deadline_seconds=60)
            await db.execute(insert, [110], deadline_seconds=60)
            assert await db.scalar("SELECT count(*) FROM t") == 110

    with contextlib.closing(Processes(tmp_path, 1)) as node:
        asyncio.run(story())
