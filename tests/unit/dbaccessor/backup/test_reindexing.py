"""An import, a restore and an export rebuild the indexes whose entries another SQLite has computed."""

import contextlib
import re
import sqlite3

import pytest

from dbaccessor import errors
from dbaccessor.backup import archive, member_sqlite, reindexing, sqlite_files
from dbaccessor.cli import entry_point
from dbaccessor.epoch import Epoch
from message_facts import has_facts, with_facts
from samples import awkward_content, foreign_indexes

UNIQUE = "CREATE UNIQUE INDEX i ON t (round(a))"
MANIFEST = archive.Manifest(
    made="", version="0", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


def imported(source, folder):
    return archive.unpack(sqlite_files.to_backup(source, "main", MANIFEST, folder), folder)[1]["main"]


def integrity(path):
    with member_sqlite.connect(path) as database:
        return database.query("PRAGMA integrity_check")[0][0]


@pytest.mark.parametrize("kind", foreign_indexes.SCHEMAS)
def test_import_and_restore_rebuild_an_index_that_another_sqlite_computed(tmp_path, kind):
    source = foreign_indexes.write(tmp_path / "source", foreign_indexes.SCHEMAS[kind])
    assert integrity(source) != "ok"

    assert integrity(imported(source, tmp_path)) == "ok"
    assert reindexing.for_members("main", source) == []
    assert integrity(source) == "ok"


@pytest.mark.parametrize("table", ["t (a COLLATE NOCASE UNIQUE)", "t (a COLLATE NOCASE PRIMARY KEY) WITHOUT ROWID"])
def test_import_sorts_an_index_again_whose_program_replaced_a_collation(tmp_path, table):
    with contextlib.closing(sqlite3.connect(tmp_path / "source")) as database:
        database.create_collation("nocase", lambda one, other: (one < other) - (one > other))
        database.executescript(f"CREATE TABLE {table}; INSERT INTO t VALUES ('a'), ('b'), ('c')")

    with member_sqlite.connect(imported(tmp_path / "source", tmp_path)) as database:
        assert database.query("SELECT a FROM t ORDER BY a") == [("a",), ("b",), ("c",)]


def test_rows_that_are_no_longer_unique_are_refused_by_an_import(tmp_path):
    source = foreign_indexes.write(tmp_path / "source", f"CREATE TABLE t (a); {UNIQUE}")

    with pytest.raises(errors.Refused, match=with_facts("index i on t", "UNIQUE")):
        imported(source, tmp_path)


def test_restore_withdraws_a_unique_index_with_duplicates_until_it_is_repaired(tmp_path):
    source = foreign_indexes.write(tmp_path / "source", f"CREATE TABLE t (a); {UNIQUE}")

    assert has_facts(*reindexing.for_members("main", source), "index i on t", "dropped", UNIQUE)

    with member_sqlite.connect(source) as database:
        assert database.query("SELECT count(*) FROM t WHERE round(a) = 1") == [(2,)]
        for write in ("INSERT OR IGNORE INTO t VALUES (3)", "UPDATE t SET a = 3"):
            with pytest.raises(sqlite3.Error, match=with_facts("index i on t", UNIQUE)) as refusal:
                database.query(write)
        drops = [f"DROP TRIGGER {trigger}" for trigger in re.findall(r'"\w+"', str(refusal.value))]
        for sql in (*drops, "UPDATE t SET a = 2 WHERE a = 1.2", UNIQUE, "INSERT INTO t VALUES (4)"):
            database.query(sql)
    assert integrity(source) == "ok"


def test_restore_drops_an_index_whose_expression_fails_and_still_accepts_writes(tmp_path):
    definition = "CREATE INDEX i ON t (json(iif(round(a) = 1, '{', a)))"
    source = foreign_indexes.write(tmp_path / "source", f"CREATE TABLE t (a); {definition}")

    assert has_facts(*reindexing.for_members("main", source), "malformed JSON", "dropped", definition)

    with member_sqlite.connect(source) as database:
        database.query("INSERT INTO t VALUES (1)")
    assert integrity(source) == "ok"


def test_restore_refuses_duplicates_under_a_constraint_that_cannot_be_dropped(tmp_path):
    source = foreign_indexes.write(tmp_path / "source", "CREATE TABLE t (a, b AS (round(a)) UNIQUE)")

    with pytest.raises(errors.Refused, match=with_facts("main", "sqlite_autoindex_t_1", "export")):
        reindexing.for_members("main", source)


def test_restore_keeps_an_index_whose_function_members_lack(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "source")) as database:
        database.create_function("own", 1, str, deterministic=True)
        database.executescript("CREATE TABLE t (a); CREATE UNIQUE INDEX i ON t (own(a)); INSERT INTO t VALUES (1)")

        assert has_facts(*reindexing.for_members("main", tmp_path / "source"), "index i on t", "own")

        assert database.execute("SELECT name FROM sqlite_schema").fetchall() == [("t",), ("i",)]


def test_no_content_stops_a_restore(tmp_path):
    for number, script in enumerate(awkward_content.SOUND.values()):
        path = awkward_content.write(tmp_path / str(number), script)

        sqlite_files.feature_warnings("main", path)
        reindexing.for_members("main", path)

        archive.check_database("main", path)


def test_export_rebuilds_the_indexes_for_pythons_sqlite(tmp_path, monkeypatch):
    source = foreign_indexes.write(tmp_path / "source", foreign_indexes.SCHEMAS["expression"])
    monkeypatch.setattr(reindexing, "for_import", lambda _: [])
    backup = sqlite_files.to_backup(source, "main", MANIFEST, tmp_path)

    assert entry_point.main(["export", str(backup), str(tmp_path / "exported")]) == 0

    with contextlib.closing(sqlite3.connect(tmp_path / "exported")) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
