"""Results on the leader while another connection changes tables and views."""

import asyncio
import contextlib
import itertools
import sqlite3

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.dqlite.protocol.connection import Connection

WIDE = [f"{'w' * 200}{n}" for n in range(30)]


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as made:
        yield made
        made.execute("DROP VIEW IF EXISTS v")


def shape(db, columns):
    """Recreate table `t`. Each value is the name of its column."""
    values = ", ".join(f"'{name}' AS {name}" for name in columns)
    db.executescript(f"BEGIN; DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT {values}; COMMIT")


@pytest.fixture
def tasks(empty):
    """A function that runs a coroutine, and a Database for it."""
    with asyncio.Runner() as runner:
        database = runner.run(dbaccessor.connect_async(**empty))
        yield runner.run, database
        runner.run(database.__aexit__())


@pytest.fixture(params=["dbapi", "read", "leader", "stream", "transaction"])
def read(request, empty, tasks):
    """A function that returns the first row of a query. Each call uses the same pooled connection."""
    run, database = tasks

    async def stream(sql):
        return [row async for row in database.stream(sql)]

    return {
        "dbapi": lambda sql: dbaccessor.connect(**empty).execute(sql).fetchone(),
        "read": lambda sql: run(database.read(sql))[0],
        "leader": lambda sql: run(database.read(sql, consistency="leader"))[0],
        "stream": lambda sql: run(stream(sql))[0],
        "transaction": lambda sql: run(database.run(lambda tx: tx.query(sql), read_only=True))[0],
    }[request.param]


def before_each_request(monkeypatch, marker, action):
    for driver in (SyncConnection, Connection):

        def send(self, data, original=driver.send):
            if marker in data:
                action()
            original(self, data)

        monkeypatch.setattr(driver, "send", send)


def send_requests_separately(monkeypatch):
    """Split each round trip into its requests, as a slow network may."""

    def send(self, data, original=SyncConnection.send):
        while data:
            size = 8 + 8 * int.from_bytes(data[:4], "little")  # The header starts with the number of words that follow.
            original(self, data[:size])
            data = data[size:]

    monkeypatch.setattr(SyncConnection, "send", send)


def test_names_match_values_with_a_migration_before_each_request(db, read, monkeypatch):
    shapes = [["a", "b", "c"], ["c", "a"], WIDE]
    turns = itertools.cycle(shapes)
    before_each_request(monkeypatch, b"* FROM t", lambda: shape(db, next(turns)))

    for _ in shapes:
        row = read("SELECT * FROM t")

        assert list(row.keys()) == list(row)
        assert list(row) in shapes


def test_a_wildcard_takes_as_many_round_trips_as_named_columns(db, read, monkeypatch):
    shape(db, ["column_a", "column_b"])
    requests = []
    before_each_request(monkeypatch, b"FROM t AS counted", lambda: requests.append(None))

    def count_round_trips(columns):
        requests.clear()
        assert read(f"SELECT {columns} FROM t AS counted") == ("column_a", "column_b")
        return len(requests)

    assert count_round_trips("*") == count_round_trips("column_a, column_b") == 1


def test_a_reader_does_not_wait_for_an_open_migration(db, read):
    shape(db, ["a", "b"])

    with db.transaction():
        db.execute("ALTER TABLE t DROP COLUMN a")

        assert read("SELECT * FROM t") == read("SELECT a, b FROM t") == ("a", "b")


def test_a_view_without_a_table_is_never_stale(db, read):
    for n in range(3):
        db.executescript(f"DROP VIEW IF EXISTS v; CREATE VIEW v AS SELECT column1 AS n FROM (VALUES ({n}))")

        assert read("SELECT n FROM v") == (n,)


def test_a_write_is_compiled_with_the_newest_schema(db, tasks):
    run, database = tasks
    shape(db, "a")
    run(database.execute("ALTER TABLE t ADD b"))
    db.execute("INSERT INTO t VALUES (1, 2)")
    shape(db, "abc")
    run(database.execute("INSERT INTO t VALUES (1, 2, 3)"))
    shape(db, "cb")

    assert dict(run(database.execute("DELETE FROM t RETURNING *")).returned.one()) == {"c": "c", "b": "b"}


@pytest.mark.parametrize(
    "sql", ["SELECT * FROM missing", "SELECT *, json(a) FROM t", f"SELECT *{', 1' * 2000} FROM t"], ids=len
)
def test_a_refused_query_leaves_no_old_state_on_its_connection(db, sql):
    shape(db, "a")
    with pytest.raises(dbapi.DatabaseError, match=r"no such table|malformed JSON|too many columns"):
        db.execute(sql)

    db.execute("UPDATE t SET a = 'new'")

    assert db.execute("SELECT a FROM t").scalar() == "new"


@pytest.mark.parametrize("detect_types", [0, sqlite3.PARSE_DECLTYPES])
def test_a_plain_read_refreshes_the_schema_in_its_own_round_trip(db, empty, monkeypatch, detect_types):
    shape(db, "a")
    reader = dbaccessor.connect(**empty, detect_types=detect_types)
    sent = []
    send = SyncConnection.send
    monkeypatch.setattr(SyncConnection, "send", lambda self, data: (sent.append(data), send(self, data)))

    reader.execute("SELECT a FROM t")

    assert not [data for data in sent if b"sqlite_schema" in data]


@pytest.mark.parametrize("sql", ["SELECT a FROM t", "SELECT *, a FROM t", "SELECT a FROM v"])
def test_each_value_goes_to_the_converter_of_its_own_type(db, empty, monkeypatch, sql):
    def retype():
        name = next(names)
        db.executescript(f"DROP TABLE IF EXISTS t; CREATE TABLE t (a {name}); INSERT INTO t VALUES ('{name}')")

    names = itertools.cycle(["EURO", "YEN"])
    monkeypatch.setitem(sqlite3.converters, "EURO", lambda data: data == b"EURO")
    monkeypatch.setitem(sqlite3.converters, "YEN", lambda data: data == b"YEN")
    retype()
    db.execute("CREATE VIEW v AS SELECT a FROM t")
    before_each_request(monkeypatch, sql.encode(), retype)
    send_requests_separately(monkeypatch)

    assert dbaccessor.connect(**empty, detect_types=sqlite3.PARSE_DECLTYPES).execute(sql).scalar() is True
