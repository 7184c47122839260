"""Databases whose schema needs a function that only their service has."""

import contextlib
import sqlite3

import pytest

from dbaccessor.backup import archive, checking, sqlitefiles
from dbaccessor.epoch import Epoch

MANIFEST = archive.Manifest(
    made="", version="0", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


def connect(path):
    database = sqlite3.connect(path, isolation_level=None)
    database.create_function("year", 1, lambda text: int(text[:4]), deterministic=True)
    database.create_function("regexp", 2, lambda *_: True, deterministic=True)
    return contextlib.closing(database)


@pytest.fixture(
    params=[
        "CREATE TABLE t (day CHECK (day REGEXP '2'))",
        "CREATE TABLE t (day); CREATE INDEX i ON t (year(day))",
        "CREATE TABLE t (day, y NOT NULL AS (YEAR (day)))",
    ]
)
def source(request, tmp_path):
    with connect(tmp_path / "source") as database:
        database.executescript(f"{request.param}; INSERT INTO t (day) VALUES ('2026-01-02')")
    return tmp_path / "source"


def test_database_with_custom_function_is_imported_checked_and_restored(source, tmp_path):
    backup = sqlitefiles.to_backup(source, "main", MANIFEST, tmp_path)

    checking.check(backup)
    restored = sqlitefiles.compact("main", archive.unpack(backup, tmp_path)[1]["main"])

    with connect(restored) as database:
        assert database.execute("SELECT day FROM t WHERE year(day) = 2026").fetchall() == [("2026-01-02",)]
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


def test_check_database_finds_damage_despite_a_custom_function(source):
    with source.open("r+b") as file:
        file.seek(4096 + 3)
        file.write(b"\xff\xff")

    with pytest.raises(archive.BadArchive):
        archive.check_database("main", source)
