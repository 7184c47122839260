"""Writing and unpacking backup archives, including torn and corrupt ones."""

from __future__ import annotations

import gzip
import hashlib
import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from dbaccessor.backup import archive, checking
from dbaccessor.backup.archive import BadArchive, Entry, Epoch, Manifest


def whole(databases: dict[str, bytes], **changes: object) -> bytes:
    entries = tuple(
        Entry(name=name, size=len(data), sha256=hashlib.sha256(data).hexdigest()) for name, data in databases.items()
    )
    fields = {"made": "t", "version": "1", "dqlite_version": "1", "controller_id": "0", "cluster_uuid": "u", "index": 1}
    manifest = Manifest(**{**fields, "epoch": Epoch(1, "aa"), "databases": entries, **changes})  # type: ignore[arg-type]
    files = b"".join(archive.header(n, len(d)) + d + archive.padding(len(d)) for n, d in databases.items())
    return files + archive.ending(manifest)


CONTENT = whole({"controller": b"x" * 700, "t": b""})


def test_written_archive_unpacks_to_the_same_manifest_and_files(tmp_path: Path):
    (tmp_path / "a.tar").write_bytes(CONTENT)

    manifest, files = archive.unpack(tmp_path / "a.tar", tmp_path)

    assert (manifest.cluster_uuid, str(manifest.epoch)) == ("u", "1 (aa)")
    assert {name: path.read_bytes() for name, path in files.items()} == {"controller": b"x" * 700, "t": b""}


def test_skimming_checks_the_database_that_it_writes_and_no_other(tmp_path: Path):
    content = whole({"controller": b"x" * 700, "t": b"y" * (3 << 20)})
    (file := tmp_path / "a.tar").write_bytes(content.replace(b"y" * 700, b"z" * 700, 1))

    assert archive.unpack(file, tmp_path, "controller", skims=True)[1]["controller"].read_bytes() == b"x" * 700
    for only, skims in (("t", True), ("controller", False)):
        with pytest.raises(BadArchive, match="the database t has changed"):
            archive.unpack(file, tmp_path, only, skims=skims)


# The two empty blocks at the end say nothing that is not known before them.
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(0, len(CONTENT) - 1024 - 512))
def test_a_torn_archive_is_refused_wherever_it_ends(tmp_path: Path, length: int):
    (tmp_path / "a.tar").write_bytes(CONTENT[:length])

    with pytest.raises(BadArchive, match="a.tar"):
        archive.unpack(tmp_path / "a.tar", None)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(0, len(CONTENT) - 1024 - 1), st.integers(0, 7))
def test_flipped_bit_is_refused_or_leaves_the_content_intact(tmp_path: Path, offset: int, bit: int):
    garbled = bytearray(CONTENT)
    garbled[offset] ^= 1 << bit
    (tmp_path / "a.tar").write_bytes(garbled)

    try:
        manifest, files = archive.unpack(tmp_path / "a.tar", tmp_path)
    except BadArchive:
        return
    assert manifest.cluster_uuid == "u"
    assert {name: path.read_bytes() for name, path in files.items()} == {"controller": b"x" * 700, "t": b""}


@pytest.mark.parametrize("name", ["../../etc/passwd", "/etc/passwd", "databases/../x.sqlite", "databases/.x.sqlite"])
def test_member_names_outside_the_archive_folder_are_refused(tmp_path: Path, name: str):
    (tmp_path / "a.tar").write_bytes(archive._header(name, 3) + b"abc" + archive.padding(3) + whole({}))

    with pytest.raises(BadArchive, match="which does not belong in a backup"):
        archive.unpack(tmp_path / "a.tar", tmp_path)


@pytest.mark.parametrize("text", [b'{"schema":"\xff"}', 9999 * b"["], ids=["no text", "too deep"])
def test_unreadable_manifest_raises_bad_archive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: bytes):
    monkeypatch.setattr(archive.msgspec.json, "format", lambda *_, indent: text)
    (tmp_path / "a.tar").write_bytes(whole({}))
    monkeypatch.undo()

    with pytest.raises(BadArchive, match="cannot be read"):
        archive.unpack(tmp_path / "a.tar", None)


def test_a_newer_schema_is_refused_with_the_remedy(tmp_path: Path):
    (tmp_path / "a.tar").write_bytes(whole({}, schema=2))

    with pytest.raises(BadArchive, match="this version supports schema 1: use a newer version"):
        archive.unpack(tmp_path / "a.tar", None)


def test_a_database_that_sqlite_finds_damaged_is_named(tmp_path: Path):
    with sqlite3.connect(tmp_path / "t") as database:
        database.execute("CREATE TABLE t (a)")
        database.executemany("INSERT INTO t VALUES (?)", [("x" * 500,)] * 100)
    database.close()
    archive.check_database("t", tmp_path / "t")
    data = bytearray((tmp_path / "t").read_bytes())
    data[8192:8292] = b"\xff" * 100
    (tmp_path / "t").write_bytes(data)

    with pytest.raises(BadArchive, match="database t"):
        archive.check_database("t", tmp_path / "t")


@pytest.mark.parametrize("name", ["a#b", "a?b", "a%20b", "a b", "ä", "a?mode=rwc"])
def test_open_database_accepts_special_characters_in_the_path(tmp_path: Path, name: str):
    folder = tmp_path / name
    folder.mkdir()
    with closing(sqlite3.connect(folder / "t")) as database:
        database.execute("CREATE TABLE t (a)")

    archive.check_database("t", folder / "t")
    with closing(archive.open_database(folder / "t")) as opened:
        assert opened.execute("SELECT count(*) FROM t").fetchone() == (0,)
        with pytest.raises(sqlite3.OperationalError, match="readonly"):
            opened.execute("INSERT INTO t VALUES (1)")
    assert [p.name for p in tmp_path.iterdir()] == [name]


def test_a_gzipped_archive_is_read_and_a_torn_one_refused(tmp_path: Path):
    packed = gzip.compress(CONTENT)
    (tmp_path / "a.tgz").write_bytes(packed)
    (tmp_path / "torn.tgz").write_bytes(packed[: len(packed) // 2])

    assert archive.unpack(tmp_path / "a.tgz", tmp_path)[1]["controller"].read_bytes() == b"x" * 700
    with pytest.raises(BadArchive, match="torn.tgz"):
        archive.unpack(tmp_path / "torn.tgz", None)


def test_check_writes_nothing_next_to_the_archive(tmp_path: Path):
    (tmp_path / "a.tar").write_bytes(whole({"t": b""}))
    os.utime(tmp_path, ns=(1, 1))

    checking.check(tmp_path / "a.tar")

    assert tmp_path.stat().st_mtime_ns == 1
