"""A leader repairs the indexes that a leader with another version of SQLite or Python has computed."""

import os
import sqlite3
import time

import pytest

import dbaccessor
from clusters import served_members
from clusters.embedded import on_one
from clusters.loopback import Cluster
from dbaccessor import errors
from dbaccessor.backup import reindexing
from dbaccessor.cli import entry_point
from dbaccessor.dqlite import native, udf_loader
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.frameworks.matching import search
from dbaccessor.member.index_check import IndexCheck
from dbaccessor.sql.computed_indexes import Versions
from message_facts import has_facts, with_facts
from samples import foreign_indexes

ADDRESS = f"127.81.{os.getpid() % 250}.3"
FIND = "SELECT count(*) FROM {} WHERE round(a) = 1"
IS_WORD = "a REGEXP '^[A-Za-z]+$'"
FIND_WORDS = f"SELECT count(*) FROM t WHERE {IS_WORD}"


def import_unrepaired(folder, monkeypatch, schema):
    """Create a state directory as an earlier version would have left it."""
    file = foreign_indexes.write(folder / "source", schema)
    monkeypatch.setattr(reindexing, "for_import", lambda _: [])
    monkeypatch.setattr(reindexing, "for_members", lambda *_: [])
    assert entry_point.main(["import", str(folder / "data"), str(file), "--member", ADDRESS]) == 0


def wait_for_log(file, text):
    deadline = time.monotonic() + 60
    while text not in (log := file.read_text()):
        assert time.monotonic() < deadline, log
        time.sleep(0.05)
    return log


def test_first_leader_repairs_indexes_and_withdraws_those_that_it_cannot(tmp_path, monkeypatch):
    unique = "CREATE UNIQUE INDEX i ON b (round(a))"
    duplicates = f"CREATE TABLE b (a); {unique}; INSERT INTO b VALUES (1.1), (1.2)"
    failing = "CREATE TABLE c (a); CREATE INDEX j ON c (json(iif(round(a) = 1, '{', a))); INSERT INTO c VALUES (1.1)"
    import_unrepaired(tmp_path, monkeypatch, f"{duplicates}; {failing}; {foreign_indexes.SCHEMAS['expression']}")

    with served_members.ready_member(tmp_path / "data", ADDRESS, log=tmp_path / "log"):
        log = wait_for_log(tmp_path / "log", "rebuilt nocase")

        db = dbaccessor.connect(tmp_path / "data", autocommit=True)
        assert [db.execute(FIND.format(table)).scalar() for table in "tb"] == [2, 2]
        assert db.execute("PRAGMA integrity_check").scalar() == "ok"
        assert has_facts(log, "main", "index i on b", "dropped", unique)
        assert has_facts(log, "main", "index j on c", "malformed JSON", "dropped")
        with pytest.raises(sqlite3.IntegrityError, match=with_facts("index i on b", unique)):
            db.execute("INSERT INTO b VALUES (1.3)")


def test_index_that_is_too_large_to_rebuild_is_only_withdrawn_if_it_is_wrong(tmp_path, monkeypatch):
    execute = Connection.execute

    async def refuse_rebuilds(connection, sql, *arguments, **options):
        if sql.startswith("REINDEX"):
            raise errors.from_failure(errors.TOO_LARGE, "", changes=True)
        return await execute(connection, sql, *arguments, **options)

    async def play(accessor):
        shop = await create_with_stale_regexp(accessor, "CREATE UNIQUE INDEX sound ON t (a) WHERE a REGEXP 'A'")
        monkeypatch.setattr(Connection, "execute", refuse_rebuilds)

        await check_after(accessor, Versions(sqlite=0, python_minor=0))

        assert await shop.scalar("SELECT group_concat(name) FROM pragma_index_list('t')") == "sound"
        assert await shop.scalar(FIND_WORDS) == 2

    with Cluster(tmp_path, block=122) as cluster:
        on_one(cluster, play)


async def create_with_stale_regexp(accessor, other_index):
    """Create a database whose index `words` lacks a row, as if an older `re` had not matched it."""
    udf_loader.load("sqlalchemy")
    await accessor.create_database("shop")
    shop = accessor.database("shop")
    await shop.executescript(f"CREATE TABLE t (a); CREATE INDEX words ON t (a) WHERE {IS_WORD}; {other_index}")
    await shop.execute("INSERT INTO t VALUES ('Ada')")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(search, "is_found", lambda *_: False)
        await shop.execute("INSERT INTO t VALUES ('new')")
    assert await shop.scalar(FIND_WORDS) == 1
    return shop


async def check_after(accessor, previous):
    """Run the check of a leader whose predecessor had these versions."""
    controller = accessor.database("controller")
    assert Versions.parse(await controller.scalar("PRAGMA user_version")) == current_versions()
    await controller.execute(previous.record)
    await IndexCheck(connector=accessor._running.databases.connector, cluster_view=None).check()
    assert Versions.parse(await controller.scalar("PRAGMA user_version")) == current_versions()


def current_versions():
    return Versions.current(native.load().sqlite_version)


@pytest.mark.parametrize("python_minor", [10, 0], ids=["another Python", "a release that records none"])
def test_change_of_python_only_rebuilds_the_indexes_that_call_it(tmp_path, caplog, python_minor):
    async def play(accessor):
        shop = await create_with_stale_regexp(accessor, "CREATE INDEX lowered ON t (lower(a))")

        await check_after(accessor, current_versions()._replace(python_minor=python_minor))

        assert await shop.scalar(FIND_WORDS) == 2

    with Cluster(tmp_path, block=122) as cluster:
        on_one(cluster, play)
    assert "rebuilt words" in caplog.text
    assert "lowered" not in caplog.text


def test_new_cluster_has_the_current_versions_and_sound_indexes_are_not_rebuilt(tmp_path, caplog):
    async def play(accessor):
        await accessor.create_database("shop")
        await accessor.database("shop").executescript(foreign_indexes.SCHEMAS["partial"])

        await check_after(accessor, Versions(sqlite=3_046_001, python_minor=10))

    with Cluster(tmp_path, block=122) as cluster:
        on_one(cluster, play)
    assert "rebuilt" not in caplog.text
