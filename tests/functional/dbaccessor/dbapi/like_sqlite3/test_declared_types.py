"""PARSE_DECLTYPES converts the same columns as in sqlite3, at no extra cost, even if a query calls Python."""

import contextlib
import decimal
import os
import sqlite3

import pytest

import dbaccessor
from dbaccessor.client.sync.connection import SyncConnection

QUERIES = (
    "SELECT price, twice(price), * FROM t WHERE twice(twice(?)) ORDER BY name COLLATE backwards",
    "SELECT total(price) FILTER (WHERE ?), price, (SELECT price FROM t WHERE twice(1)) FROM t GROUP BY name",
    "SELECT * FROM (SELECT price AS p, twice(?) AS n FROM t)",
)


class Total:
    def step(self, value):
        self.value = value

    def finalize(self):
        return self.value


@pytest.fixture
def member(tmp_path):
    yield tmp_path / "data", f"127.80.{os.getpid() % 250}.42"
    dbaccessor.close_all()


def test_a_query_with_a_function_in_python_converts_its_columns(member, monkeypatch):
    monkeypatch.setitem(sqlite3.converters, "MONEY", lambda data: decimal.Decimal(data.decode()))

    def results(db):
        with contextlib.closing(db):
            db.executescript("CREATE TABLE t (name, price MONEY); INSERT INTO t VALUES ('a', 1.1), ('b', 2.2)")
            db.create_function("twice", 1, lambda value: 2 * value)
            db.create_aggregate("total", 1, Total)
            db.create_collation("backwards", lambda a, b: (a < b) - (a > b))
            return [db.execute(sql, [1]).fetchall() for sql in QUERIES]

    ours = results(dbaccessor.connect(*member, detect_types=sqlite3.PARSE_DECLTYPES))

    assert ours == results(sqlite3.connect(":memory:", detect_types=sqlite3.PARSE_DECLTYPES))


def test_the_types_come_in_the_round_trip_of_the_statement(connect, monkeypatch):
    monkeypatch.setitem(sqlite3.converters, "MONEY", lambda data: decimal.Decimal(data.decode()))
    db = connect(detect_types=sqlite3.PARSE_DECLTYPES)
    db.executescript("CREATE TABLE t (price MONEY UNIQUE); INSERT INTO t VALUES (1.1)")
    sends, send = [], SyncConnection.send
    monkeypatch.setattr(SyncConnection, "send", lambda self, data: sends.append(data) or send(self, data))

    for sql in ("SELECT price FROM t", "UPDATE t SET price = 1.1 RETURNING price", "SELECT price FROM t AS again"):
        sends.clear()
        assert db.execute(sql).fetchall() == [(decimal.Decimal("1.1"),)]
        assert sum(sql.encode() in data for data in sends) == 1
    with pytest.raises(sqlite3.IntegrityError):
        db.execute("INSERT INTO t VALUES (1.1) RETURNING price")
    assert db.execute("SELECT count(*) FROM t").scalar() == 1
