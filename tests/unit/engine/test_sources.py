"""The engine is compiled only from the pinned files, wherever their archive comes from."""

from __future__ import annotations

import dataclasses
import hashlib
import io
import tarfile
import zipfile
from pathlib import Path

import pytest
from engine import download, sources
from engine.errors import BuildError, Unavailable

FILES = {"configure": b"#!/bin/sh\n", "src/old.c": b"int old;\n"}
MANIFEST = (
    f"F configure {hashlib.sha3_256(FILES['configure']).hexdigest()} x\n"
    f"F src/old.c {hashlib.sha1(FILES['src/old.c']).hexdigest()}\n"
).encode()
RELEASE = {**FILES, "manifest": MANIFEST + b"# Remove this line to create a well-formed Fossil manifest.\n"}
SQLITE = dataclasses.replace(sources.SQLITE, checksum=hashlib.sha3_256(MANIFEST).hexdigest())
PINNED = {"src/old.c": FILES["src/old.c"]}
LIBUV = dataclasses.replace(sources.LIBUV, debian_path="libuv.tar", checksum=sources.checksum_of(PINNED))


def as_zip(files: dict[str, bytes]) -> bytes:
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        for name, content in files.items():
            archive.writestr(f"sqlite-src/{name}", content)
    return packed.getvalue()


def as_tar(files: dict[str, bytes]) -> bytes:
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:xz") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"sqlite3-3/{name}")
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


@pytest.mark.parametrize("pack", [as_zip, as_tar])
def test_only_the_files_that_the_checksum_covers_are_taken(pack):
    archive = pack({**RELEASE, "GNUmakefile": b"other"})

    assert sources.verified_files(LIBUV, archive) == PINNED
    assert sources.verified_files(SQLITE, archive).keys() == {*RELEASE, "manifest.tags", "manifest.uuid"}


@pytest.mark.parametrize("name", RELEASE)
def test_a_changed_or_missing_file_of_sqlite_is_refused_by_name(name):
    for files in ({**RELEASE, name: b" " + RELEASE[name]}, {n: c for n, c in RELEASE.items() if n != name}):
        with pytest.raises(BuildError, match=f"{name} has the wrong checksum"):
            sources.verified_files(SQLITE, as_zip(files))


@pytest.mark.parametrize("files", [{"src/old.c": b""}, {"src/new.c": b"int old;\n"}, PINNED | {"include/stdio.h": b""}])
def test_a_changed_renamed_or_added_file_is_refused(files):
    with pytest.raises(BuildError, match="checksum"):
        sources.verified_files(LIBUV, as_zip(files))


@pytest.fixture
def source(tmp_path, monkeypatch):
    """A source whose mirror is `libuv.tar` in `tmp_path`, and whose upstream is `upstream.zip` there."""
    monkeypatch.delenv(LIBUV.variable, raising=False)
    monkeypatch.setattr(download, "debian_mirrors", lambda: [f"copy:{tmp_path}/"])
    return dataclasses.replace(LIBUV, upstream_url=(tmp_path / "upstream.zip").as_uri())


@pytest.mark.skipif(not Path("/usr/lib/apt/apt-helper").exists(), reason="this machine has no apt")
def test_a_source_from_the_mirror_is_kept_when_the_mirror_drops_it(source, tmp_path):
    (tmp_path / "libuv.tar").write_bytes(as_tar(RELEASE))
    assert download.obtain(source, tmp_path) == PINNED

    (tmp_path / "libuv.tar").unlink()

    assert download.obtain(source, tmp_path) == PINNED


def test_wrong_file_on_the_mirror_is_skipped_in_favour_of_upstream(source, tmp_path):
    (tmp_path / "libuv.tar").write_bytes(b"<html>")
    with pytest.raises(Unavailable, match="libuv .* set HA_CONTROLLER_LIBUV_SOURCE to a local copy"):
        download.obtain(source, tmp_path)

    (tmp_path / "upstream.zip").write_bytes(as_zip(RELEASE))

    assert download.obtain(source, tmp_path) == PINNED


@pytest.mark.parametrize(
    "content", [b"", b"<html>", as_tar(RELEASE)[:-120], as_zip(RELEASE)[:-60]], ids=["empty", "html", "tar", "zip"]
)
def test_a_given_file_that_is_wrong_fails_the_build_instead_of_falling_back(source, content, tmp_path, monkeypatch):
    (tmp_path / "upstream.zip").write_bytes(as_zip(RELEASE))
    (tmp_path / "given").write_bytes(content)
    monkeypatch.setenv(source.variable, str(tmp_path / "given"))

    with pytest.raises(BuildError, match="HA_CONTROLLER_LIBUV_SOURCE=.* is not the source of libuv") as raised:
        download.obtain(source, tmp_path)

    assert not isinstance(raised.value, Unavailable)


def test_every_missing_source_is_named(source, tmp_path):
    other = dataclasses.replace(source, name="other")

    with pytest.raises(Unavailable, match=f"{source.variable}.*{other.variable}"):
        download.obtain_all([source, other], tmp_path)


def test_the_sdist_s_archive_is_verified_and_needs_no_server(source, tmp_path, monkeypatch):
    monkeypatch.setattr(download, "BUNDLED", tmp_path / "archives")
    download.BUNDLED.mkdir()
    (download.BUNDLED / source.archive_name).write_bytes(as_tar({"src/old.c": b"changed"}))
    with pytest.raises(BuildError, match="checksum.*sdist"):
        download.obtain(source, tmp_path)

    (download.BUNDLED / source.archive_name).write_bytes(as_tar(RELEASE))

    assert download.obtain(source, tmp_path) == PINNED
