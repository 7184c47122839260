"""The charm, controllerd, agentd and hactl replace files atomically and durably, readable only by the owner."""

import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from dbaccessor.support import files


class Disk:
    """Records the operations on the disk, and can fail at one step."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, fail_at: str = "") -> None:
        self.steps: list[str] = []
        self._fail_at = fail_at
        real_fsync, real_rename = os.fsync, Path.rename

        def fsync(descriptor: int) -> None:
            kind = "directory" if stat.S_ISDIR(os.fstat(descriptor).st_mode) else "file"
            self._step(f"fsync {kind}")
            real_fsync(descriptor)

        def rename(source: Path, target: Path) -> Path:
            self._step("rename")
            # A whole and final file is what takes the name: nothing is written to it afterwards.
            self.renamed = source.read_bytes()
            return real_rename(source, target)

        monkeypatch.setattr(os, "fsync", fsync)
        monkeypatch.setattr(Path, "rename", rename)

    def _step(self, name: str) -> None:
        self.steps.append(name)
        if name == self._fail_at:
            raise OSError(28, "No space left on device")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "file"
    path.write_text("old")
    return path


def test_file_is_replaced_by_sync_then_rename_then_directory_sync(path: Path, monkeypatch: pytest.MonkeyPatch):
    with path.open() as reader:  # Who reads the old file reads all of it, however slowly.
        disk = Disk(monkeypatch)

        assert files.replace(path, b"new")

        assert reader.read() == "old"
    assert disk.steps == ["fsync file", "rename", "fsync directory"]
    assert disk.renamed == b"new"
    assert path.read_bytes() == b"new"
    assert list(path.parent.iterdir()) == [path]


@pytest.mark.parametrize("step", ["fsync file", "rename"])
def test_failed_write_keeps_the_old_file_and_no_temporary_file(path: Path, monkeypatch: pytest.MonkeyPatch, step: str):
    Disk(monkeypatch, fail_at=step)

    with pytest.raises(OSError, match="No space"):
        files.replace(path, b"new")

    assert path.read_text() == "old"
    assert list(path.parent.iterdir()) == [path]


def test_replace_skips_equal_content_unless_the_mode_differs(path: Path):
    assert files.replace(path, b"same")
    before = path.stat()

    assert not files.replace(path, b"same")
    assert path.stat().st_ino == before.st_ino
    assert files.replace(path, b"same", mode=0o644)
    assert stat.S_IMODE(path.stat().st_mode) == 0o644


def test_only_the_owner_may_read_regardless_of_the_umask(path: Path):
    previous = os.umask(0)
    try:
        with files.replacing(path) as file:
            assert stat.S_IMODE(os.fstat(file.fileno()).st_mode) == 0o600
    finally:
        os.umask(previous)

    assert stat.S_IMODE(path.stat().st_mode) == 0o600


KILLED_WRITER = """
import os, pathlib, sys
from dbaccessor.support import files
pathlib.Path.rename = lambda *_: os._exit(9)
files.replace(pathlib.Path(sys.argv[1]), b"new")
"""


def test_killed_writer_leaves_the_old_file_whole(path: Path):
    # It ends, without any cleaning up, at the last moment before the new file takes the name.
    ended = subprocess.run(
        [sys.executable, "-c", KILLED_WRITER, str(path)], env={"PYTHONPATH": os.pathsep.join(sys.path)}, check=False
    )

    assert ended.returncode == 9
    assert path.read_text() == "old"
    assert files.replace(path, b"new")
