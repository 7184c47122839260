"""The leader computes 'localtime' and 'utc' in the time zone of the program that sends the statement."""

import asyncio
import contextlib
import json
import sqlite3
import struct
import time

import pytest

import dbaccessor
from clusters.wire_link import WireLink
from dbaccessor import errors
from dbaccessor.dqlite.protocol import base_connection

ZONE = "ODD-3:17"
EPOCH = "SELECT time(0, 'unixepoch', 'localtime')"
SCHEMA = """
    CREATE TABLE t (n, at DEFAULT (time(0, 'unixepoch', 'localtime')), by_trigger);
    CREATE TRIGGER stamp AFTER INSERT ON t BEGIN UPDATE t SET by_trigger = time('12:00', 'utc') WHERE n = new.n; END;
"""
STAMPS = [("03:17:00", "08:43:00")]


@pytest.fixture
def set_zone(alone, monkeypatch):
    """Changes this process's zone. The member has started before, and keeps its own."""

    def change(zone):
        monkeypatch.setenv("TZ", zone)
        time.tzset()

    yield change
    monkeypatch.undo()
    time.tzset()


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as connection:
        connection.executescript(SCHEMA)
        yield connection


@pytest.mark.parametrize(
    "zone", ["UTC", ZONE, "CET-1CEST,M3.5.0,M10.5.0/3", "America/Boa_Vista", "Australia/Lord_Howe", "Pacific/Apia"]
)
def test_every_time_is_converted_as_in_a_file(db, set_zone, zone):
    set_zone(zone)
    # Europe's clocks change at these two times in 2024.
    moments = [change + seconds for change in (1711846800, 1729990800) for seconds in (-1, 0, 1, 3600, 7200)]
    moments += [*range(0, 2**31 - 10**7, 5 * 86400 + 1234), -(10**9), 5 * 10**9]
    sql = "SELECT datetime(value, 'unixepoch', 'local' || ?) FROM json_each(?)"

    with contextlib.closing(sqlite3.connect(":memory:")) as plain:
        values = ["time", json.dumps(moments)]
        assert db.execute(sql, values).fetchall() == plain.execute(sql, values).fetchall()


def test_schema_uses_the_zone_of_each_write(db, set_zone):
    set_zone(ZONE)
    db.execute("INSERT INTO t (n) VALUES (0)")
    db.executemany("INSERT INTO t (n) VALUES (? + 0)", [(n,) for n in range(1, 9)])
    assert db.execute("SELECT DISTINCT at, by_trigger FROM t").fetchall() == STAMPS

    with db.transaction():
        db.execute("DELETE FROM t")
        set_zone("FAR+05:43")
        assert db.execute("INSERT INTO t (n) VALUES (0) RETURNING at").scalar() == "18:17:00"


def test_coroutines_use_their_zone(db, empty, set_zone):
    async def play():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.scalar(EPOCH)
            set_zone(ZONE)
            await asyncio.gather(*(database.execute("INSERT INTO t (n) VALUES (?)", [n]) for n in range(60)))
            return await database.scalar(EPOCH)

    assert asyncio.run(play()) == "03:17:00"
    assert db.execute("SELECT DISTINCT at, by_trigger FROM t").fetchall() == STAMPS


def test_invalid_zone_is_refused_and_the_earlier_one_stays(nodes):
    valid = struct.pack("<qq", 0, 60)
    nodes.found()
    with WireLink(nodes.socket_name(0)) as link:
        assert link.query(base_connection.DECLARE_READER, valid) == [(1,)]

        for zone in (7, None, b"", valid[:-1], valid + b"x", valid * 1025, struct.pack("<qq", 0, -(2**63))):
            assert link.query(base_connection.DECLARE_READER, zone).code == errors.RANGE
        assert link.query(EPOCH) == [("00:01:00",)]
