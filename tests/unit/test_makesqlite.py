"""The wheel's SQLite is compiled only from the files of its release."""

from __future__ import annotations

import hashlib
import importlib.util
import io
import tarfile
import zipfile
from pathlib import Path
from typing import Any

import pytest

FILES = {"configure": b"#!/bin/sh\n", "src/old.c": b"int old;\n"}
MANIFEST = (
    f"F configure {hashlib.sha3_256(FILES['configure']).hexdigest()} x\n"
    f"F src/old.c {hashlib.sha1(FILES['src/old.c']).hexdigest()}\n"
).encode()
RELEASE = {**FILES, "manifest": MANIFEST + b"# Remove this line to create a well-formed Fossil manifest.\n"}


@pytest.fixture
def script() -> Any:
    spec = importlib.util.spec_from_file_location("makesqlite", Path(__file__).parents[2] / "scripts/makesqlite.py")
    assert spec is not None and spec.loader is not None
    module: Any = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.SOURCE_ID = f"2026-01-01 00:00:00 {hashlib.sha3_256(MANIFEST).hexdigest()}"
    return module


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
def test_only_the_files_of_the_manifest_are_written(script: Any, pack: Any, tmp_path: Path):
    script.write_verified(script.files_of(pack({**RELEASE, "GNUmakefile": b"other"})), tmp_path)

    assert {name: (tmp_path / name).read_bytes() for name in RELEASE} == RELEASE
    assert not (tmp_path / "GNUmakefile").exists()
    assert (tmp_path / "configure").stat().st_mode & 0o100


@pytest.mark.parametrize("name", RELEASE)
def test_a_changed_or_missing_file_is_refused_by_name(script: Any, name: str, tmp_path: Path):
    for files in ({**RELEASE, name: b" " + RELEASE[name]}, {n: c for n, c in RELEASE.items() if n != name}):
        with pytest.raises(script.CannotBuild, match=f"{name} has the wrong checksum"):
            script.write_verified(files, tmp_path)


@pytest.mark.parametrize(
    "content", [b"", b"<html>", as_tar(RELEASE)[:-120], as_zip(RELEASE)[:-60]], ids=["empty", "html", "tar", "zip"]
)
def test_a_download_that_is_no_whole_archive_is_refused(script: Any, content: bytes, tmp_path: Path):
    with pytest.raises(script.CannotBuild, match="HA_CONTROLLER_SQLITE_SOURCE"):
        script.write_verified(script.files_of(content), tmp_path)
