"""A node's data directory: whether it has data, its fingerprint, and putting it aside."""

from __future__ import annotations

import dataclasses
import errno
import fcntl
import os
import shutil
import sys
import types
from pathlib import Path

import pytest

from dbaccessor.dqlite import node_dir


@pytest.mark.parametrize(
    "name",
    [
        "metadata1",
        "metadata2",
        "open-1",
        "0000000000000001-0000000000000009",
        "snapshot-1-7-99",
        "snapshot-1-7-99.meta",
    ],
)
def test_has_data_is_true_for_any_raft_file(tmp_path: Path, name: str):
    (tmp_path / name).touch()

    assert node_dir.has_data(tmp_path)


@pytest.mark.parametrize("name", ["dqlite-lock", "identity", "metadata3", "open-x", "1-2", "snapshot-1-2", "open-1.b"])
def test_has_data_is_false_for_other_files(tmp_path: Path, name: str):
    (tmp_path / name).touch()

    assert not node_dir.has_data(tmp_path)


def test_has_data_is_false_for_a_missing_directory(tmp_path: Path):
    assert not node_dir.has_data(tmp_path / "nowhere")


def test_fingerprint_changes_with_a_copy_but_not_a_rename(tmp_path: Path):
    first = tmp_path / "first"
    first.mkdir()
    found = node_dir.fingerprint(first)

    shutil.copytree(first, tmp_path / "copy")
    first.rename(tmp_path / "renamed")

    assert node_dir.fingerprint(tmp_path / "renamed") == found
    assert node_dir.fingerprint(tmp_path / "copy") != found
    with pytest.raises(FileNotFoundError):
        node_dir.fingerprint(first)


XFS, EXT4 = 0x803, 0x7A0C29660A44A9DB


@dataclasses.dataclass
class FileSystem:
    """A file system with this number, and this generation for each inode. None: it does not support the ioctl."""

    number: int
    generation: int | None

    def statvfs(self, _: object) -> types.SimpleNamespace:
        return types.SimpleNamespace(f_fsid=self.number)

    def ioctl(self, _: int, request: int, answer: bytearray) -> int:
        assert request == 0x80087601
        if self.generation is None:
            raise OSError(errno.ENOTTY, "Inappropriate ioctl for device")
        answer[:4] = self.generation.to_bytes(4, sys.byteorder)
        return 0


@pytest.fixture
def file_system(monkeypatch: pytest.MonkeyPatch) -> FileSystem:
    made = FileSystem(XFS, 0x2361024C)
    monkeypatch.setattr(os, "statvfs", made.statvfs)
    monkeypatch.setattr(fcntl, "ioctl", made.ioctl)
    return made


@pytest.mark.parametrize("shift", [0, 32], ids=["little endian", "big endian"])
@pytest.mark.parametrize("generation", [0x2361024C, 0, None])
def test_fingerprint_survives_a_renumbered_device(tmp_path, file_system, shift, generation):
    """The number of XFS, f2fs and others is that of the device, encoded in 32 bits."""
    file_system.number, file_system.generation = 0x803 << shift, generation
    before = node_dir.fingerprint(tmp_path)
    file_system.number = 0xFFF10300 << shift

    assert node_dir.fingerprint(tmp_path) == before


def test_inode_generation_detects_a_copy_without_a_file_system_number(tmp_path, file_system):
    """A fresh file system gives the same inodes in the same order."""
    original = node_dir.fingerprint(tmp_path)
    file_system.generation = 0x0D17E630

    assert not node_dir.same_directory(original, node_dir.fingerprint(tmp_path))


def test_fingerprint_uses_a_stable_file_system_number(tmp_path, file_system):
    file_system.number = EXT4
    original = node_dir.fingerprint(tmp_path)
    assert original == f"{EXT4:x}-{tmp_path.stat().st_ino:x}", "as earlier versions wrote it"
    file_system.number = EXT4 + 1

    assert not node_dir.same_directory(original, node_dir.fingerprint(tmp_path))


def test_fingerprint_of_a_missing_directory_raises(tmp_path, file_system):
    with pytest.raises(FileNotFoundError):
        node_dir.fingerprint(tmp_path / "nowhere")


@pytest.mark.parametrize(
    ("before", "now", "same"),
    [
        ("fd00-83", "fd00-83", True),
        ("fd00-83", "g2361024c-83", True),  # Kept by an earlier version, on XFS.
        ("fd00-83", "fd03-83", True),
        ("80300000000-83", "g2361024c-83", True),  # The same on a big-endian machine.
        ("0-83", "g2361024c-83", True),
        ("0-83", "7a0c29660a44a9db-83", True),  # A later kernel gives a number of the file system's own.
        ("g2361024c-83", "7a0c29660a44a9db-83", True),
        ("g2361024c-83", "0-83", True),
        ("fd00-83", "g2361024c-84", False),
        ("0-83", "0-84", False),
        ("g2361024c-83", "gd17e630-83", False),
        ("7a0c29660a44a9db-83", "7a0c29660a44a9dc-83", False),
        ("7a0c29660a44a9db-83", "g2361024c-83", False),
        ("7a0c29660a44a9db-83", "0-83", False),
        ("", "0-83", False),
        ("7a0c29660a44a9db-83", "", False),
        ("damaged", "0-83", False),
        ("da-maged-83", "0-83", False),
    ],
)
def test_same_directory_compares_only_the_known_parts_of_fingerprints(before, now, same):
    assert node_dir.same_directory(before, now) is same


def test_put_aside_keeps_the_files_and_names_the_reason(tmp_path: Path):
    into = tmp_path / "aside"
    targets = []
    for _ in range(3):
        directory = tmp_path / "dqlite"
        directory.mkdir()
        (directory / "metadata1").write_text("kept")
        targets.append(node_dir.put_aside(directory, into, "Data of another cluster: 8d0e/…"))
        assert not directory.exists()

    assert len(set(targets)) == 3
    assert all((target / "metadata1").read_text() == "kept" for target in targets)
    assert all("data-of-another-cluster-8d0e" in target.name for target in targets)
    assert {target.parent for target in targets} == {into}
