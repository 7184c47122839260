"""A transaction on the leader sends its first statement together with BEGIN."""

import contextlib
import sqlite3

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.client.sync.connection import SyncConnection
from injection.lost_requests import lose as lose

INSERT = "INSERT INTO t VALUES (1)"
STATEMENTS = [INSERT, f"{INSERT} RETURNING n", "SELECT * FROM t", "SAVEPOINT first"]


@pytest.fixture(params=[0, sqlite3.PARSE_DECLTYPES], ids=["plain", "with types"])
def connect(request, empty):
    with contextlib.ExitStack() as stack:

        def connect(**options):
            db = dbaccessor.connect(**empty, **options, detect_types=request.param)
            return stack.enter_context(contextlib.closing(db))

        # This declared type is too long for one part of a response.
        connect().executescript(f"CREATE TABLE t (n {'LONG' * 2000}); DELETE FROM t")
        yield connect


@pytest.mark.parametrize("sql", STATEMENTS)
def test_first_statement_is_sent_once_with_begin(connect, monkeypatch, sql):
    db = connect()
    sends, send = [], SyncConnection.send
    monkeypatch.setattr(SyncConnection, "send", lambda self, data: sends.append(data) or send(self, data))

    with db.transaction():
        db.execute(sql)

    assert [b"BEGIN IMMEDIATE" in data for data in sends if sql.encode() in data] == [True]


@pytest.mark.parametrize("sql", STATEMENTS)
def test_first_statement_does_nothing_if_begin_fails(connect, monkeypatch, sql):
    def send_other_begin(connection, data, send=SyncConnection.send):
        send(connection, data.replace(b"BEGIN IMMEDIATE", b"BEGIN IMPOSSIBL"))

    db = connect()
    with monkeypatch.context() as patch, pytest.raises(dbapi.Error, match="syntax error"), db.transaction():
        patch.setattr(SyncConnection, "send", send_other_begin)
        db.execute(sql)

    assert db.execute("SELECT count(*) FROM t").scalar() == 0


def test_connection_is_usable_after_the_lock_was_refused(connect):
    holder, db = connect(), connect(timeout=0)
    holder.execute(INSERT)
    with pytest.raises(dbapi.Unavailable, match="lock"):
        db.execute("INSERT INTO t VALUES (2) RETURNING n")
    holder.commit()

    assert db.execute("INSERT INTO t VALUES (3) RETURNING n").scalar() == 3
    db.commit()
    assert db.execute("SELECT n FROM t").fetchall() == [(1,), (3,)]


def test_first_statement_runs_once_if_the_responses_are_lost(connect, lose):
    db = connect()
    lost = lose(INSERT.encode(), arrives=True)

    db.execute(INSERT)
    db.commit()

    assert lost and db.execute("SELECT count(*) FROM t").scalar() == 1
