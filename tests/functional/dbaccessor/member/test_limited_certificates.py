"""What a limited client certificate can access on real members: each purpose, each request, and unguarded SQL."""

import asyncio
import contextlib
import fcntl

import pytest
import sqlalchemy

import dbaccessor
from clusters.applications import NUMBERS, REQUESTS, LimitedClient, elected_leader
from clusters.applications import cluster as cluster
from clusters.applications import stack as stack
from dbaccessor import dbapi, errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network import handshake
from dbaccessor.network.handshake import MembershipRequest
from dbaccessor.sql import statements

READONLY = 8
SCHEMA = (
    "CREATE TABLE t (x); INSERT INTO t VALUES (1); CREATE INDEX i ON t (x);"
    " CREATE VIRTUAL TABLE texts USING fts5 (body); INSERT INTO texts VALUES ('green tea')"
)
WRITES = [
    "INSERT INTO t VALUES (2)",
    "WITH v AS (SELECT 2) INSERT INTO t SELECT * FROM v",
    "UPDATE t SET x = 2 RETURNING x",
    "DELETE FROM t WHERE 0",
    "INSERT INTO texts (texts) VALUES ('optimize')",
    "CREATE TABLE u (x)",
    "CREATE TEMP TABLE u (x)",
    "CREATE TEMP TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END",
    "ALTER TABLE t RENAME TO u",
    "DROP TABLE t",
    "ANALYZE",
    "REINDEX",
    "VACUUM",
    "PRAGMA user_version = 1",
    "PRAGMA application_id = 1",
    "BEGIN IMMEDIATE",
    "BEGIN EXCLUSIVE",
    "EXPLAIN DELETE FROM t",
    "BEGIN IMMEDIATE; SHARE 0 INSERT INTO t VALUES (2)",
]


@pytest.fixture
def writer(cluster, tmp_path, stack):
    """A client that may write to one new database."""
    elected_leader(cluster)
    database = f"app-{next(NUMBERS)}"
    cluster.add_application(database)
    client = LimitedClient(cluster, tmp_path / "writer", stack, database, is_read_only=False)
    assert isinstance(client.opened().execute(SCHEMA), wire.Result)
    return client


@pytest.fixture
def reader(writer, cluster, tmp_path, stack):
    return LimitedClient(cluster, tmp_path / "reader", stack, writer.database, is_read_only=True)


@contextlib.contextmanager
def leaving_unchanged_and_unlocked(writer):
    """Check that the block commits nothing, and that the connections it leaves open don't hold the write lock."""
    link = writer.opened()
    version = link.query("PRAGMA data_version")
    yield
    assert link.query("PRAGMA data_version") == version
    assert isinstance(link.execute("BEGIN IMMEDIATE; ROLLBACK"), wire.Result)


def is_read_only_error(response):
    return isinstance(response, wire.Failure) and response.code == READONLY and "certificate" in response.message


def test_only_the_purposes_of_a_remote_client_are_accepted(reader):
    leave = MembershipRequest(operation="leave", controller_id="1", dqlite_id=7, name="controller-1-7")
    purposes = [*handshake.PURPOSES, "unknown"]

    assert {p for p in purposes if reader.call(p)[1].accepted} == {"identity", "client", "terms"}
    assert not any(reader.call(p, controller_id="1", dqlite_id=7, request=leave)[1].accepted for p in purposes)


def test_no_request_changes_or_locks_the_database(reader, writer):
    assert set(RequestType) <= {kind for kind, *_ in REQUESTS.values()}

    with leaving_unchanged_and_unlocked(writer):
        before_open = {name: reader.client().ask(*request) for name, request in REQUESTS.items()}
        after_open = {name: reader.opened().ask(*request) for name, request in REQUESTS.items()}

    assert {name for name, response in before_open.items() if response} == {"leader", "cluster", "open"}
    assert "only grants access" in before_open["open"].message
    answered = {name for name, response in after_open.items() if response}
    assert answered == {"leader", "cluster", "exec-sql", "query-sql", "series"}
    assert is_read_only_error(after_open["exec-sql"])


@pytest.mark.parametrize("start", ["SELECT 1", "BEGIN", "SAVEPOINT s"])
def test_no_write_changes_or_locks_the_database(reader, writer, start):
    link = reader.opened()
    responses = {}

    with leaving_unchanged_and_unlocked(writer):
        for send in (link.execute, link.query):
            for sql in WRITES:
                link.query(start)
                link.query("SELECT * FROM t")
                responses[send.__name__, sql] = send(sql)

    assert {key: response for key, response in responses.items() if not is_read_only_error(response)} == {}
    assert link.query("SELECT x, body FROM t, texts WHERE texts MATCH 'tea'").rows == ((1, "green tea"),)


@pytest.mark.parametrize("start", ["SELECT 1", "BEGIN", "BEGIN IMMEDIATE"])
def test_no_series_changes_or_locks_the_database(reader, writer, start):
    link = reader.opened()

    with leaving_unchanged_and_unlocked(writer):
        for sql in WRITES:
            for row_count in (0, 1):  # A script, and a statement with one row of parameters.
                link.execute(start)
                assert link.ask(RequestType.SERIES, (0, sql), (row_count, 0)) is not None
                link.execute("COMMIT")


def test_a_write_never_joins_the_queue_for_the_write_lock(reader, writer):
    """In that queue, a shared commit could run it on a connection that may write."""
    holder = writer.opened()
    holder.execute("BEGIN IMMEDIATE")
    link = reader.opened()

    responses = {sql: link.execute(sql) for sql in WRITES}

    assert {sql: response for sql, response in responses.items() if not is_read_only_error(response)} == {}
    assert is_read_only_error(link.execute("BEGIN; SAVEPOINT s; INSERT INTO t VALUES (2); COMMIT"))


@pytest.mark.parametrize("is_one_request", [True, False])
def test_a_query_that_follows_another_statement_does_not_hold_the_write_lock(
    reader, writer, cluster, tmp_path, is_one_request
):
    link = reader.opened()
    begun = tmp_path / "begun"
    slow_sql = "SELECT 1 FROM t WHERE wait_for(?) = 0"
    texts = [f"BEGIN; {slow_sql}"] if is_one_request else ["BEGIN", slow_sql]
    requests = [wire.Request(RequestType.EXEC_SQL, (0, sql), (str(begun),) * sql.count("?")) for sql in texts]

    with begun.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        link.stream.sendall(b"".join(map(wire.encode, requests)))
        cluster.wait(lambda: begun.stat().st_size, "the query runs")

        assert isinstance(writer.opened().execute("INSERT INTO t VALUES (2)"), wire.Result)

    assert all(isinstance(link.send(b""), wire.Result) for _ in requests)


def test_no_function_or_pragma_changes_the_database_or_lifts_a_limit(reader, writer):
    link = reader.opened()
    functions = link.query("SELECT name, narg FROM pragma_function_list WHERE name GLOB 'ha_controller_*'").rows
    pragmas = link.query("SELECT name FROM pragma_pragma_list").rows
    assert len(functions) > 10

    with leaving_unchanged_and_unlocked(writer):
        for value in ("0", "1", "zeroblob(4096)", "'PRAGMA query_only = 0'", "'DELETE FROM t'"):
            for name, count in functions:
                for arguments in ([value] * count, ["1", value][:count]):
                    link.query("BEGIN")
                    link.query(f"SELECT {name}({', '.join(arguments)}) FROM t")
                    link.query("COMMIT")
        for (name,) in pragmas:
            link.query(f"PRAGMA {name} = 0")
            link.query(f"SELECT * FROM pragma_{name}")
        assert is_read_only_error(link.execute("DELETE FROM t"))

    assert "authoriz" in link.execute("PRAGMA query_only = 0").message
    assert "authoriz" in link.query(f"SELECT {statements.CONFINE_FUNCTION}(1)").message


@pytest.mark.parametrize("is_read_only", [True, False])
def test_no_other_database_can_be_read(reader, writer, is_read_only):
    client = reader if is_read_only else writer

    for name in ("controller", f"{client.database}0", f"{client.database}-wal"):
        assert "only grants access" in repr(client.client().ask(RequestType.OPEN, (name, 0, "")))
    for sql in ("ATTACH 'controller' AS other", "ATTACH 'control' || 'ler' AS other"):
        assert "authoriz" in client.opened().execute(sql).message
    assert client.opened().ask(RequestType.OPEN, ("controller", 0, "")) is None


def test_a_missing_database_is_named_and_not_created(cluster, tmp_path, stack):
    client = LimitedClient(cluster, tmp_path / "client", stack, "missing", is_read_only=False)

    with pytest.raises(dbapi.DatabaseError, match="database missing does not exist"):
        dbaccessor.connect(tls=client.folder, database="missing").execute("CREATE TABLE t (x)")


def test_the_db_api_reads_and_reports_each_refused_write(reader, writer):
    with leaving_unchanged_and_unlocked(writer):
        for options in ({}, {"autocommit": True}, {"like_sqlite3": True}):
            connection = dbaccessor.connect(tls=reader.folder, database=reader.database, **options)
            for sql in ("INSERT INTO t VALUES (2)", "CREATE TABLE u (x)", "BEGIN IMMEDIATE"):
                with pytest.raises(dbapi.OperationalError, match="readonly database"):
                    connection.execute(sql)
                assert connection.execute("SELECT x FROM t").fetchall() == [(1,)]
                connection.rollback()
            with pytest.raises(dbapi.OperationalError, match="readonly database"):
                connection.executemany("INSERT INTO t VALUES (?)", [(2,), (3,)])
            assert connection.execute("SELECT x FROM t").fetchall() == [(1,)]


def test_a_read_only_client_cannot_begin_a_concurrent_transaction(reader):
    assert reader.opened().execute("SELECT 1 WHERE ha_controller_begin_concurrent()").code == errors.NEEDS_LOCK


def test_a_refused_write_does_not_end_an_explicit_transaction(reader):
    """Its later queries would silently read different snapshots."""
    connection = dbaccessor.connect(tls=reader.folder, database=reader.database)
    connection.execute("BEGIN")

    with pytest.raises(dbapi.OperationalError, match="readonly database"):
        connection.execute("DELETE FROM t")

    assert connection.in_transaction


def test_a_transaction_like_sqlite3s_reads_one_snapshot(reader, writer):
    connection = dbaccessor.connect(tls=reader.folder, database=reader.database, like_sqlite3=True)
    connection.execute("BEGIN")
    rows = connection.execute("SELECT x FROM t").fetchall()

    assert isinstance(writer.opened().execute("DELETE FROM t"), wire.Result)

    assert connection.execute("SELECT x FROM t").fetchall() == rows == [(1,)]


def test_the_asynchronous_client_reads_and_reports_a_refused_write(reader):
    async def play():
        async with await dbaccessor.connect_async(tls=reader.folder, database=reader.database) as database:
            with pytest.raises(errors.Refused, match="only permits reading"):
                await database.execute("DELETE FROM t")
            return await database.run(lambda tx: tx.query("SELECT x FROM t"), read_only=True)

    assert asyncio.run(play()).scalar() == 1


def test_sqlalchemy_reflects_and_reads(reader, stack):
    engine = sqlalchemy.create_engine(f"dbaccessor:///{reader.database}?tls={reader.folder}")
    stack.callback(engine.dispose)

    with engine.begin() as connection:
        table = sqlalchemy.Table("t", sqlalchemy.MetaData(), autoload_with=connection)
        assert connection.execute(table.select()).all() == [(1,)]
