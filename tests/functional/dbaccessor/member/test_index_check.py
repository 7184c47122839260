"""A leader repairs the indexes that a leader with another version of SQLite has computed."""

import os
import time

import dbaccessor
from clusters import served_members
from clusters.embedded import on_one
from clusters.loopback import Cluster
from dbaccessor.backup import reindexing
from dbaccessor.cli import entry_point
from dbaccessor.dqlite import native
from dbaccessor.member.index_check import IndexCheck
from dbaccessor.sql import computed_indexes
from message_facts import has_facts
from samples import foreign_indexes

ADDRESS = f"127.81.{os.getpid() % 250}.3"
FIND = "SELECT count(*) FROM t WHERE round(a) = 1"


def import_unrepaired(folder, monkeypatch, schema):
    """Create a state directory as an earlier version would have left it."""
    file = foreign_indexes.write(folder / "source", schema)
    monkeypatch.setattr(reindexing, "for_import", lambda _: [])
    monkeypatch.setattr(reindexing, "for_members", lambda *_: [])
    assert entry_point.main(["import", str(folder / "data"), str(file), "--member", ADDRESS]) == 0


def test_first_leader_repairs_indexes_and_reports_those_that_it_cannot(tmp_path, monkeypatch):
    duplicates = "CREATE TABLE b (a); CREATE UNIQUE INDEX i ON b (round(a)); INSERT INTO b VALUES (1.1), (1.2)"
    import_unrepaired(tmp_path, monkeypatch, f"{duplicates}; {foreign_indexes.SCHEMAS['expression']}")

    with served_members.ready_member(tmp_path / "data", ADDRESS, log=tmp_path / "log"):
        deadline = time.monotonic() + 60
        while "cannot rebuild" not in (log := (tmp_path / "log").read_text()):
            assert time.monotonic() < deadline, log
            time.sleep(0.05)

        assert dbaccessor.connect(tmp_path / "data").execute(FIND).scalar() == 2
        assert has_facts(log, "main", "rebuilt nocase")
        assert has_facts(log, "main", "cannot rebuild", "b", "UNIQUE", "REINDEX")


def test_new_cluster_has_the_engines_version_and_sound_indexes_are_not_rebuilt(tmp_path, caplog):
    version = computed_indexes.version_number(native.load().sqlite_version)

    async def play(accessor):
        databases = accessor._running.databases
        controller = databases.database("controller")
        assert await controller.scalar("PRAGMA user_version") == version
        await databases.create("shop")
        await databases.database("shop").executescript(foreign_indexes.SCHEMAS["partial"])
        await controller.execute(computed_indexes.record_version("3.46.1"))

        await IndexCheck(connector=databases.connector, cluster_view=None).check()

        assert await controller.scalar("PRAGMA user_version") == version

    with Cluster(tmp_path, block=122) as cluster:
        on_one(cluster, play)
    assert "rebuilt" not in caplog.text
