"""The leader sends text that contains NUL whole, or fails for a client that cannot decode it."""

import asyncio
import contextlib
import json

import pytest

import dbaccessor
from clusters.wire_link import WireLink
from dbaccessor import errors
from dbaccessor import sqlite3 as stand_in
from dbaccessor.dqlite.protocol import base_connection, wire
from dbaccessor.sql import time_zone
from dbaccessor.sql.values import InvalidText

NAME = "admin\0x"
NUMBERS = "WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 5000)"
SOURCES = {
    "json": ("SELECT ? ->> 'name'", json.dumps({"name": NAME})),
    "blob": ("SELECT CAST(? AS TEXT)", NAME.encode()),
    "char": ("SELECT 'admin' || char(?) || 'x'", 0),
}


@pytest.fixture
def link(nodes):
    """A connection that, like an independent Dqlite client, has declared no time zone."""
    nodes.found()
    with WireLink(nodes.socket_name(0)) as made:
        made.run("CREATE TABLE t (a, at DATETIME)")
        yield made


@pytest.mark.parametrize("text", ["\0", "\0a", "a\0", "abcdefg\0", "abcdefgh\0ä", "x" * 100_000 + "\0y"], ids=len)
def test_text_arrives_whole_among_other_values(link, text):
    link.query(base_connection.DECLARE_READER, time_zone.current())
    link.run("INSERT INTO t VALUES (CAST(?1 AS TEXT), CAST(?1 AS TEXT))", text.encode())

    assert link.query("SELECT 'a', a, x'00', at, 7 FROM t") == [("a", text, b"\0", text, 7)]


def test_long_result_and_invalid_text_arrive_whole(link):
    link.query(base_connection.DECLARE_READER, time_zone.current())

    assert link.query(f"{NUMBERS} SELECT i || char(0) || i FROM c") == [(f"{n}\0{n}",) for n in range(1, 5001)]
    ((value,),) = link.query("SELECT CAST(x'6100ff' AS TEXT)")
    assert (type(value), value) == (InvalidText, b"a\0\xff")


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT 'a' || char(0)",
        f"{NUMBERS} SELECT iif(i = 5000, char(0), i) FROM c",
        "INSERT INTO t (a) VALUES (char(0)) RETURNING a",
        "INSERT INTO t (at) VALUES (char(0)) RETURNING at",
        f"{NUMBERS} INSERT INTO t (a) SELECT iif(i = 5000, char(0), i) FROM c RETURNING a",
    ],
)
@pytest.mark.parametrize("in_transaction", [False, True])
def test_other_client_gets_an_error_and_changes_nothing(link, sql, in_transaction):
    if in_transaction:
        link.run("BEGIN; INSERT INTO t (a) VALUES (1)")

    failure = link.query(sql)

    assert isinstance(failure, wire.Failure) and "NUL" in failure.message
    assert errors.is_plain(failure.code)
    assert isinstance(link.execute("COMMIT"), wire.Failure)
    assert link.query("SELECT count(*) FROM t") == [(0,)]


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("connect", [dbaccessor.connect, stand_in.connect], ids=["connect", "sqlite3"])
def test_program_reads_what_it_has_stored(empty, connect, source):
    query, value = SOURCES[source]
    with contextlib.closing(connect(**empty)) as db:
        db.execute("CREATE TABLE t (name TEXT UNIQUE)")
        db.execute("INSERT INTO t VALUES ('admin')")

        assert db.execute(query, [value]).fetchall() == [(NAME,)]
        assert db.execute(f"INSERT INTO t {query} RETURNING name", [value]).fetchall() == [(NAME,)]
        db.commit()
        assert db.execute("SELECT name FROM t ORDER BY 1").fetchall() == [("admin",), (NAME,)]


@pytest.mark.parametrize("source", SOURCES)
def test_coroutine_reads_what_it_has_stored(empty, source):
    query, value = SOURCES[source]

    async def play():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.execute("CREATE TABLE t (name)")
            result = await database.execute(f"INSERT INTO t {query} RETURNING name", [value])
            streamed = [row[0] async for row in database.stream("SELECT * FROM t")]
            return [result.returned.scalar(), await database.scalar(query, [value]), *streamed]

    assert asyncio.run(play()) == [NAME] * 3
