"""The folder from which jobs run. It has each package's unpacked wheels, and the *runtime*: a copy of our own code.

A job runs without privileges, so every user may read this folder. Nothing in it is synced to the disk, so a crash of
the machine may damage it. That does no harm: the name of a package's folder contains the id of the boot, and each start
of controllerd writes the runtime again.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import stat
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Final

import dbaccessor
from controller.plugins import wheels

PYTHON: Final = os.path.realpath(sys.executable)

_LIB: Final = Path(__file__).parents[2]
# The runtime consists of these files. A job's supervisor and its runner must import no others of ours.
_RUNTIME: Final = (
    "controller/__init__.py",
    "controller/jobs/*.py",
    "dbaccessor/__init__.py",
    "dbaccessor/compatibility.py",
    "dbaccessor/errors.py",
    "dbaccessor/timing.py",
    "dbaccessor/support/**/*.py",
    "dbaccessor/sql/*.py",
    "dbaccessor/dqlite/*.py",
    "dbaccessor/dqlite/protocol/*.py",
    "dbaccessor/dqlite/workarounds/*.py",
    "dbaccessor/client/__init__.py",
    "dbaccessor/client/transaction_state.py",
    "dbaccessor/client/local_reads/__init__.py",
    "dbaccessor/client/local_reads/queries.py",
    "dbaccessor/dbapi/*.py",
    "dbaccessor/frameworks/__init__.py",
    "dbaccessor/frameworks/async_connection.py",
    "dbaccessor/frameworks/dialect.py",
)
# These files make the runtime look like an installed package, in which SQLAlchemy finds our dialect.
_METADATA: Final = {
    Path("dbaccessor.dist-info/METADATA"): f"Name: dbaccessor\nVersion: {dbaccessor.__version__}\n",
    Path("dbaccessor.dist-info/entry_points.txt"): (
        "[sqlalchemy.dialects]\ndbaccessor = dbaccessor.frameworks.dialect:Dialect\n"
    ),
}
_COMPILE_PROGRAM: Final = "import compileall, os, sys; os.nice(30); compileall.compile_dir(sys.argv[1], quiet=2)"
# The compiler has the lowest priority, and no job can start before it ends. So it is stopped after this time.
_COMPILE_SECONDS: Final = 15.0
# An unused package is deleted after this time. Until then, it may be in its trial, or its last run may be stopping.
_UNUSED_SECONDS = 300.0


class Cache:
    """Manages the folder `path`. A package is identified by the digest of its wheels. The methods raise OSError.

    Create this object when controllerd starts. The constructor reads our code into memory, because a refresh replaces
    the files on the disk, and a job must get the same version as the controllerd that serves it.
    """

    def __init__(self, path: Path) -> None:
        self.runtime = path.absolute() / "runtime"
        self._packages = path.absolute() / "packages"
        self._runtime_files = _read_runtime_files()
        self._boot_id = Path("/proc/sys/kernel/random/boot_id").read_text()[:8]
        self._has_runtime = False
        self._last_needed_at: dict[Path, float] = {}
        self._writing = asyncio.Lock()

    def find(self, digest: str) -> Path | None:
        """Return the folder of a package, or None if jobs cannot run from it yet. This counts as a use for `sweep`."""
        folder = self._folder(digest)
        self._last_needed_at[folder] = time.monotonic()
        if self._has_runtime and self.runtime.exists() and folder.exists():
            return folder
        return None

    async def fill(self, digest: str, fetch_wheels: Callable[[], Awaitable[list[bytes]]]) -> Path:
        """Return the folder of a package. If it is missing, fetch and unpack its wheels first. Also raises Refused."""
        async with self._writing:
            if not self._has_runtime or not self.runtime.exists():
                await self._build(self.runtime, self._write_runtime)
                self._has_runtime = True
            if self.find(digest) is None:
                contents = await fetch_wheels()
                await self._build(self._folder(digest), lambda folder: wheels.unpack(contents, folder))
        return self._folder(digest)

    async def sweep(self, digests_in_use: Collection[str]) -> None:
        """Delete all other packages that have not been needed for some minutes. Does nothing while `fill` runs."""
        if self._writing.locked():
            return
        now = time.monotonic()
        folders_in_use = {self._folder(digest) for digest in digests_in_use}
        async with self._writing:
            for folder in set(self._packages.glob("*")) - folders_in_use:
                last_needed_at = self._last_needed_at.setdefault(folder, now)
                if now - last_needed_at >= _UNUSED_SECONDS:
                    del self._last_needed_at[folder]
                    renamed = folder.rename(f"{folder}.old")  # `find` must not return a folder that is half deleted.
                    await asyncio.to_thread(shutil.rmtree, renamed, ignore_errors=True)

    def _folder(self, digest: str) -> Path:
        return self._packages / f"{digest}-{self._boot_id}"

    async def _build(self, target: Path, write: Callable[[Path], None]) -> None:
        """Let `write` fill a temporary folder, compile its modules, and then give it the name `target`."""
        for parent in (self._packages.parent, self._packages):
            if not parent.exists():
                parent.mkdir(parents=True)
                parent.chmod(0o755)
        new = Path(tempfile.mkdtemp(prefix="new-", dir=self._packages))
        try:
            await asyncio.to_thread(write, new)
            await _compile(new)
            await asyncio.to_thread(_publish, new, target)
        finally:
            if new.exists():
                await asyncio.to_thread(shutil.rmtree, new, ignore_errors=True)

    def _write_runtime(self, folder: Path) -> None:
        for name, content in self._runtime_files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)


def _read_runtime_files() -> dict[Path, bytes]:
    """Return the content of each file of the runtime, by its relative path."""
    files = {path: text.encode() for path, text in _METADATA.items()}
    for pattern in _RUNTIME:
        for file in _LIB.glob(pattern):
            files[file.relative_to(_LIB)] = file.read_bytes()
    return files


async def _compile(folder: Path) -> None:
    """Compile the modules in a folder. A job cannot write there, so each run would otherwise compile them again."""
    silent = asyncio.subprocess.DEVNULL
    command = (PYTHON, "-I", "-S", "-c", _COMPILE_PROGRAM, folder)
    process = await asyncio.create_subprocess_exec(*command, stdin=silent, stdout=silent, stderr=silent)
    try:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), _COMPILE_SECONDS)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


def _publish(new: Path, target: Path) -> None:
    """Make a folder readable for every user, and move it to `target`."""
    for path in (new, *new.rglob("*")):
        is_executable = path.stat().st_mode & stat.S_IXUSR
        path.chmod(0o755 if is_executable else 0o644)
    shutil.rmtree(target, ignore_errors=True)
    new.rename(target)
