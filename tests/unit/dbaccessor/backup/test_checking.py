"""A backup passes the check if and only if it can be restored."""

from __future__ import annotations

import hashlib
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from dbaccessor.backup import archive, checking, restoring, sqlite_files
from dbaccessor.backup.archive import BadArchive, Entry, Manifest
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.epoch import Epoch
from message_facts import with_facts
from samples import awkward_content


def pack(path: Path, databases: dict[str, Path]) -> Path:
    content = {name: file.read_bytes() for name, file in databases.items()}
    entries = tuple(Entry(name=n, size=len(d), sha256=hashlib.sha256(d).hexdigest()) for n, d in content.items())
    manifest = Manifest(
        made="",
        version="",
        dqlite_version="",
        controller_id="0",
        cluster_uuid="c",
        epoch=Epoch(0, ""),
        databases=entries,
    )
    files = b"".join(archive.header(n, len(d)) + d + archive.padding(len(d)) for n, d in content.items())
    path.write_bytes(files + archive.ending(manifest))
    return path


def restore(backup: Path) -> restoring.Restored:
    (into := backup.with_name("state")).mkdir()
    with force_new_cluster.owning([into]):
        return restoring.restore(backup, into, put_aside=False, new_cluster=False, force=False, progress=print)


def test_no_content_fails_the_check_or_the_restore(tmp_path: Path):
    scripts = {name.replace(" ", "-"): script for name, script in awkward_content.SOUND.items()}
    backup = pack(tmp_path / "a.tar", {n: awkward_content.write(tmp_path / n, script) for n, script in scripts.items()})

    checking.check(backup)

    assert {name: tables["t"] for name, tables in restore(backup).rows.items()} == dict.fromkeys(scripts, 1)


@pytest.mark.parametrize("damage", awkward_content.DAMAGES)
@pytest.mark.parametrize("is_wheel", [False, True])
def test_damaged_page_fails_the_check_and_the_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damage: str, is_wheel: bool
):
    monkeypatch.setattr(archive, "_HAS_ENGINE", is_wheel)
    backup = pack(tmp_path / "a.tar", {"bad": awkward_content.write_damaged(tmp_path / "bad", damage)})

    for step in (checking.check, restore):
        with pytest.raises(BadArchive, match="the database bad"):
            step(backup)


def test_changed_value_fails_the_check_and_the_restore(tmp_path: Path):
    source = awkward_content.write(tmp_path / "main", "CREATE TABLE t AS SELECT 'right' || ' value' AS a")
    backup = pack(tmp_path / "a.tar", {"main": source})
    backup.write_bytes(backup.read_bytes().replace(b"right value", b"wrong value"))

    for step in (checking.check, restore):
        with pytest.raises(BadArchive, match=with_facts("database main", "changed")):
            step(backup)
    assert not list((tmp_path / "state").rglob("snapshot-*"))


@pytest.mark.parametrize(
    ("name", "script", "reason"),
    [
        ("main", "PRAGMA page_size = 1024; CREATE TABLE t (a)", "has a page size of 1024 bytes"),
        ("controller", "CREATE TABLE controller_node (a)", "no such column"),
    ],
)
def test_intact_pages_that_cannot_be_restored_fail_the_check(tmp_path: Path, name: str, script: str, reason: str):
    with closing(sqlite3.connect(tmp_path / name)) as database:
        database.executescript(script)
    backup = pack(tmp_path / "a.tar", {name: tmp_path / name})

    for step in (checking.check, restore):
        with pytest.raises(BadArchive, match=reason):
            step(backup)


def test_check_database_leaves_the_file_unchanged(tmp_path: Path):
    before = awkward_content.write_damaged(tmp_path / "sound", None).read_bytes()

    archive.check_database("sound", tmp_path / "sound")

    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"sound": before}


@pytest.mark.parametrize("name", ["main", "controller"])
def test_schema_too_new_for_pythons_sqlite_passes_the_check_intact_with_the_engine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
):
    with closing(sqlite3.connect(tmp_path / name)) as database:
        database.executescript(
            "CREATE TABLE newer (a UNIQUE); CREATE VIEW v AS SELECT 1; CREATE TABLE t AS SELECT 1 AS a;"
            "INSERT INTO newer VALUES ('a row to keep'); PRAGMA writable_schema = ON;"
            "UPDATE sqlite_schema SET sql = sql || ' WORDS OF TOMORROW' WHERE name IN ('newer', 'v')"
        )
    backup = pack(tmp_path / "a.tar", {name: tmp_path / name})
    monkeypatch.setattr(archive, "_HAS_ENGINE", False)
    with pytest.raises(BadArchive, match="malformed database schema"):
        checking.check(backup)

    monkeypatch.setattr(archive, "_HAS_ENGINE", True)
    (tmp_path / "unpacked").mkdir()
    content = checking.unpack(backup, tmp_path / "unpacked")
    compacted = sqlite_files.compact(name, content.databases[name]).read_bytes()

    assert (b"a row to keep" in compacted, compacted.count(b"WORDS OF TOMORROW")) == (True, 2)
    assert content.rows[name]["t"] == 1
    # The node has the last word, and this one knows the words no better. tests/packing restores on one that does.
    with pytest.raises(force_new_cluster.CannotRecover, match="nothing was changed"):
        restore(backup)
