"""Keeps the copies of the charm's libraries and packages from which controllerd and hactl run.

A refresh replaces the charm directory on every unit at once, whether or not the new charm works. A copy never changes,
so a process sees only its own version's files, and can always restart.
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import control_socket
import paths
from dbaccessor.problems.catalogue import Code
from dbaccessor.support import files
from dbaccessor.support.sanitize import plain

logger = logging.getLogger(__name__)

_START_SECONDS = 120.0
_POLL_SECONDS = 0.1
_RESERVED_BYTES = 64 << 20  # For the copy's bytecode and the Raft log.
_CODE_PATTERNS = (
    "lib/**/*.py",
    "lib/**/*.sql",
    "lib/dbaccessor/dqlite/libdqlite.so.0",
    "src/templates/ha-controller.service.j2",
)


class CannotStart(Exception):
    """The charm's code was not installed, because it failed its trial start or could not be copied."""

    def __init__(self, reason: str) -> None:
        self.problem = Code.NEW_CODE_FAILS(detail=plain(reason))
        super().__init__(str(self.problem))


@dataclass(frozen=True)
class Copy:
    path: Path

    @property
    def python(self) -> Path:
        return self.path / "venv" / "bin" / "python"

    @property
    def environment(self) -> dict[str, str]:
        return {"PYTHONPATH": str(self.path / "lib")}


def digest(charm_dir: Path) -> str:
    """Return a digest of everything that controllerd starts with: libraries, packages and the service template.

    Units compare their digests, so nothing machine-specific is included, not even the Python interpreter.
    """
    code = hashlib.sha256()
    for file in sorted(file for pattern in _CODE_PATTERNS for file in charm_dir.glob(pattern)):
        code.update(str(file.relative_to(charm_dir)).encode())
        code.update(file.read_bytes())
    # The directory name is enough for a Python package, because unlike a shared library's name, it includes the
    # version. Look for METADATA, because a refresh may leave behind an earlier version's empty directory, which a unit
    # that is added later would not have.
    for metadata in sorted(charm_dir.glob("venv/lib/*/site-packages/*.dist-info/METADATA")):
        code.update(metadata.parent.name.encode())
    return code.hexdigest()[:16]


def ensure(charm_dir: Path, code_digest: str, *, is_replacement: bool) -> Copy:
    """Return the copy of the charm's code, creating it if necessary. Raises CannotStart and OSError.

    If the code would replace other code, it must first pass a trial start.
    """
    copy = Copy(paths.CODE_DIR / f"{code_digest}-{sys.implementation.cache_tag}")
    if copy.path.exists():
        return copy
    staging = Copy(paths.CODE_DIR / "new")
    shutil.rmtree(staging.path, ignore_errors=True)
    try:
        for directory in (paths.CODE_DIR, staging.path):
            directory.mkdir(parents=True, exist_ok=True)
            directory.chmod(0o755)  # Any user may run hactl.
        _require_space(charm_dir)
        # Hard links would not do, because Juju overwrites the charm's files in place.
        _run("cp", "-dR", "--preserve=mode,timestamps", charm_dir / "lib", charm_dir / "venv", staging.path)
        if is_replacement:
            _try_start(staging)
        _sync_file_system(staging.path)
        staging.path.rename(copy.path)
        files.sync(paths.CODE_DIR)
    finally:
        shutil.rmtree(staging.path, ignore_errors=True)
    logger.info("installed the charm's code in %s", copy.path)
    return copy


def _require_space(charm_dir: Path) -> None:
    """Raise CannotStart instead of filling the disk, which may also hold the database."""
    directories = (charm_dir / name for name in ("lib", "venv") if not (charm_dir / name).is_symlink())
    needed_bytes = _RESERVED_BYTES + sum(path.lstat().st_blocks * 512 for top in directories for path in top.rglob("*"))
    if shutil.disk_usage(paths.CODE_DIR).free < needed_bytes:
        raise CannotStart(f"it needs {needed_bytes >> 20} MiB free in {paths.CODE_DIR}")


def _sync_file_system(path: Path) -> None:
    """Make the copy survive a power cut. Syncing each of its thousands of files would take much longer."""
    _run("sync", "--file-system", path)


def _run(*command: str | Path) -> None:
    result = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if result.returncode:
        raise CannotStart(_last_line(result.stderr))


def _try_start(copy: Copy) -> None:
    """Start controllerd on an empty state directory, where it only waits, and run hactl. Raises CannotStart."""
    with tempfile.TemporaryDirectory(prefix="ha-trial-") as directory, tempfile.TemporaryFile() as log:
        state_dir = Path(directory, "state")
        command = [str(copy.python), "-P", "-m", "controller.daemon", "--state-dir", str(state_dir)]
        with subprocess.Popen(command, env=copy.environment, stdout=log, stderr=log) as daemon:
            try:
                deadline = time.monotonic() + _START_SECONDS
                while control_socket.status(state_dir) is None:
                    if daemon.poll() is not None:
                        log.seek(0)
                        output = log.read().decode(errors="replace")
                        logger.error("the new controllerd failed its trial start: %s", output)
                        raise CannotStart(_last_line(output) or f"controllerd exited with status {daemon.returncode}")
                    if time.monotonic() >= deadline:
                        raise CannotStart(f"controllerd did not respond within {_START_SECONDS:g} s")
                    time.sleep(_POLL_SECONDS)
            finally:
                daemon.kill()
    _run("env", f"PYTHONPATH={copy.environment['PYTHONPATH']}", copy.python, "-P", "-m", "controller.cli", "--help")


def _last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2]


def delete_unused(launchers: Iterable[Path]) -> None:
    """Delete the copies that none of these files names, and that no process is running from."""
    references = b"".join(map(_read, launchers))
    unreferenced = [path for path in paths.CODE_DIR.glob("*") if path.is_dir() and bytes(path) not in references]
    command_lines = b"".join(map(_read, Path("/proc").glob("[0-9]*/cmdline"))) if unreferenced else b""
    for path in unreferenced:
        if bytes(path) not in command_lines:
            # A refresh to this version must not find a half-deleted copy.
            shutil.rmtree(path.rename(f"{path}.old"), ignore_errors=True)


def _read(file: Path) -> bytes:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return file.read_bytes()
    return b""
