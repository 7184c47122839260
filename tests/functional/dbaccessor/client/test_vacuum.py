"""VACUUM on real members, through each client."""

import asyncio
import contextlib
import random
import sqlite3
import time
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded import on_one
from clusters.embedded_members import Members
from clusters.served_members import Served
from dbaccessor import dbapi, errors
from dbaccessor.dqlite.workarounds import size_limits
from message_facts import with_facts
from samples import releases

SCHEMA = """
CREATE TABLE plain (a, b);
CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE, b);
CREATE TRIGGER copy AFTER INSERT ON counted BEGIN INSERT INTO words VALUES ('w' || new.a); END;
CREATE TABLE keyed (a PRIMARY KEY, b, c AS (length(b)) STORED) WITHOUT ROWID;
CREATE VIRTUAL TABLE words USING fts5 (text);
CREATE INDEX by_length ON keyed (c) WHERE c > 100;
PRAGMA user_version = 7;
"""
QUERIES = (
    *(f"SELECT rowid, * FROM {table}" for table in ("plain", "counted", "words", "words('w1*')")),
    *("SELECT * FROM keyed", "SELECT * FROM sqlite_sequence", "PRAGMA user_version", "PRAGMA integrity_check"),
    "SELECT type, name, sql FROM sqlite_schema WHERE tbl_name NOT GLOB 'schema_*' ORDER BY rowid",
)
FILL = "WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT ?) INSERT INTO t SELECT i, zeroblob(?) FROM n"


def wait_until(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def resident_mib(pid):
    (line,) = (line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("RssAnon"))
    return int(line.split()[1]) >> 10


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with Served(tmp_path_factory.mktemp("served"), ("seeded", "modes", "large")) as members:
        yield members
        dbaccessor.close_all()


def test_vacuum_changes_nothing_that_a_query_can_see(served):
    chance = random.Random(147)
    local = dbaccessor.connect(served.root / "1", database="seeded", wait_seconds=60)
    remote = dbaccessor.connect(**served.outside, database="seeded", wait_seconds=60)
    with contextlib.closing(sqlite3.connect(":memory:")) as never_vacuumed:
        for db in (local, never_vacuumed):
            db.executescript(SCHEMA)
        for number in range(8):
            rows = [(100 * number + n, chance.randbytes(chance.choice((5, 900, 9000)))) for n in range(30)]
            modulus = chance.randrange(2, 6)
            for db in (chance.choice((local, remote)), never_vacuumed):
                for table in ("plain", "counted", "keyed"):
                    db.executemany(f"INSERT INTO {table} (a, b) VALUES (?, ?)", rows)
                    db.execute(f"DELETE FROM {table} WHERE a % ? = 0", (modulus,))
                db.commit()

            chance.choice((local, remote)).execute(chance.choice(("VACUUM", "/* now */ vacuum main;")))

            assert remote.execute("PRAGMA freelist_count").scalar() == 0
            for sql in QUERIES:
                expected = never_vacuumed.execute(sql).fetchall()
                assert local.execute(sql).fetchall() == remote.execute(sql).fetchall() == expected, sql


@pytest.mark.parametrize("like_sqlite3", [False, True])
def test_vacuum_begins_no_transaction_and_is_refused_in_one(served, like_sqlite3):
    with contextlib.closing(dbaccessor.connect(served.root / "0", database="modes", like_sqlite3=like_sqlite3)) as db:
        db.execute("CREATE TABLE t (a)")
        db.execute("VACUUM")
        assert not db.in_transaction

        db.execute("INSERT INTO t VALUES (1)")
        with pytest.raises(dbapi.OperationalError, match="within a transaction"):
            db.execute("VACUUM")
        db.commit()

        assert db.execute("SELECT a FROM t").fetchall() == [(1,)]
        db.executescript("DROP TABLE t; VACUUM")


def test_every_member_returns_the_memory_and_the_disk_space(served):
    db = dbaccessor.connect(served.root / "0", database="large", autocommit=True, wait_seconds=60)
    db.execute("CREATE TABLE t (a, b)")
    empty = [resident_mib(served.pid(n)) for n in range(3)]
    for _ in range(15):
        db.execute(FILL, (40, 100_000))
    db.execute("DELETE FROM t WHERE a > 1")

    def replica_mib():
        return sum(file.stat().st_size for file in (served.root / "0").glob("read-copy/**/large*")) >> 20

    wait_until(lambda: db.execute("SELECT count(*) FROM t").scalar() and replica_mib() > 50)
    wait_until(lambda: all(resident_mib(served.pid(n)) > empty[n] + 45 for n in range(3)))
    before = [resident_mib(served.pid(n)) for n in range(3)]

    db.execute("VACUUM")

    wait_until(lambda: replica_mib() < 10)
    wait_until(lambda: all(resident_mib(served.pid(n)) < before[n] - 30 for n in range(3)))
    assert db.execute("SELECT count(*) FROM t").scalar() == 15


def test_a_watch_continues_across_a_vacuum(cluster):
    async def play(accessor):
        await accessor.create_database("shop")
        database = accessor.database("shop")
        await database.executescript("CREATE TABLE t (a); INSERT INTO t VALUES (1), (2); DELETE FROM t WHERE a = 1")
        watch = database.watch("t")
        await watch.start()

        await database.execute("VACUUM")
        await database.execute("UPDATE t SET a = 3")

        change = await asyncio.wait_for(anext(watch), 60)
        assert (change.operation, change.key) == ("update", (2,))

    on_one(cluster, play)


def test_the_limit_applies_to_the_live_data_and_its_error_gives_the_commands(cluster, monkeypatch):
    monkeypatch.setattr(size_limits, "MAX_LONE_COMMIT_BYTES", 8 << 20)

    async def play(accessor):
        await accessor.create_database("shop")
        database = accessor.database("shop")
        await database.execute("CREATE TABLE t (a, b)")
        for _ in range(3):
            await database.execute(FILL, (4000, 900), deadline_seconds=60)

        with pytest.raises(errors.Refused, match=with_facts("dbaccessor export", "dbaccessor import", "shop")):
            await database.execute("VACUUM", deadline_seconds=60)
        # Most pages stay in use, but their rows now fit into a transaction.
        for start in (0, 4000, 8000):
            await database.execute("UPDATE t SET b = zeroblob(300) WHERE rowid - ? BETWEEN 1 AND 4000", (start,))
        assert (
            await database.scalar("SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count")
            > 2100
        )
        await database.execute("VACUUM", deadline_seconds=60)

        assert await database.scalar("PRAGMA page_count") < 1200
        assert await database.scalar("SELECT count(*) FROM t") == 12000

    on_one(cluster, play)


@pytest.mark.long
@pytest.mark.parametrize("released", [releases.PREVIOUS], indirect=True)
def test_a_member_of_the_previous_release_refuses_as_leader_and_shrinks_as_follower(tmp_path, released, caplog):
    with Members(tmp_path) as members:
        members.form(library=released)
        db = members.connect(autocommit=True)
        db.execute("CREATE TABLE t (a, b)")
        db.execute(FILL, (100, 100_000))
        db.execute("DELETE FROM t WHERE a < 100")
        with pytest.raises(dbapi.OperationalError, match=with_facts("upgrading")):
            db.execute("VACUUM")
        members.connect(like_sqlite3=True).execute("VACUUM")
        assert "VACUUM was skipped" in caplog.text

        for n in (1, 2):
            members.kill(n)
            members.start(n)
            assert members.said(n) == "ready"
        members.kill(0)
        db.execute("INSERT INTO t VALUES (0, 0)")
        members.start(0, library=released)
        assert members.said(0) == "ready"
        members.wait_for_status(0, lambda status: status["local-reads"]["on"])
        db.execute("VACUUM")

        query = "SELECT rowid FROM t ORDER BY 1"
        assert dbaccessor.connect(tmp_path / "0").execute(query).fetchall() == [(100,), (101,)]
        assert db.execute("PRAGMA page_count").scalar() < 100
