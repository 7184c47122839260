"""The directory that jobs run from, with each package's unpacked wheels and the *runtime*, a copy of our own code.

Jobs run without privileges, so this directory is world-readable. Nothing in it is synced to disk, so a machine crash
may corrupt it. That is harmless, because a package directory's name includes the boot id, and controllerd rewrites the
runtime each time it starts.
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
    "dbaccessor/errors.py",
    "dbaccessor/timing.py",
    "dbaccessor/support/**/*.py",
    "dbaccessor/sql/*.py",
    "dbaccessor/dqlite/*.py",
    "dbaccessor/dqlite/protocol/*.py",
    "dbaccessor/dqlite/workarounds/*.py",
    "dbaccessor/client/__init__.py",
    "dbaccessor/client/transaction_state.py",
    "dbaccessor/client/core/__init__.py",
    "dbaccessor/client/core/batching.py",
    "dbaccessor/client/core/blocking.py",
    "dbaccessor/client/local_reads/__init__.py",
    "dbaccessor/client/local_reads/queries.py",
    "dbaccessor/dbapi/*.py",
    "dbaccessor/frameworks/__init__.py",
    "dbaccessor/frameworks/async_connection.py",
    "dbaccessor/frameworks/dialect.py",
    "dbaccessor/frameworks/rows_ahead.py",
)
# These files make the runtime look like an installed package, in which SQLAlchemy finds our dialect.
_METADATA: Final = {
    Path("dbaccessor.dist-info/METADATA"): f"Name: dbaccessor\nVersion: {dbaccessor.__version__}\n",
    Path("dbaccessor.dist-info/entry_points.txt"): (
        "[sqlalchemy.dialects]\ndbaccessor = dbaccessor.frameworks.dialect:Dialect\n"
    ),
}
_COMPILE_PROGRAM: Final = "import compileall, os, sys; os.nice(30); compileall.compile_dir(sys.argv[1], quiet=2)"
# The compiler runs at the lowest priority and no job can start until it finishes, so it is stopped after this time.
_COMPILE_SECONDS: Final = 15.0
# An unused package is deleted after this time. Until then, it may be in its trial, or its last run may be stopping.
_UNUSED_SECONDS = 300.0


class Cache:
    """Manages the directory `path`. A package is identified by the digest of its wheels. The methods raise OSError."""

    def __init__(self, path: Path) -> None:
        self.runtime = path.absolute() / "runtime"
        self._packages = path.absolute() / "packages"
        self._boot_id = Path("/proc/sys/kernel/random/boot_id").read_text()[:8]
        self._has_runtime = False
        self._last_needed_at: dict[Path, float] = {}
        self._writing = asyncio.Lock()

    def find(self, digest: str) -> Path | None:
        """Return a package's directory, or None if jobs cannot run from it yet. This counts as a use for `sweep`."""
        directory = self._package_dir(digest)
        self._last_needed_at[directory] = time.monotonic()
        if self._has_runtime and self.runtime.exists() and directory.exists():
            return directory
        return None

    async def fill(self, digest: str, fetch_wheels: Callable[[], Awaitable[list[bytes]]]) -> Path:
        """Return a package's directory, first fetching and unpacking its wheels if necessary. Also raises Refused."""
        async with self._writing:
            if not self._has_runtime or not self.runtime.exists():
                await self._build(self.runtime, _write_runtime)
                self._has_runtime = True
            if self.find(digest) is None:
                contents = await fetch_wheels()
                await self._build(self._package_dir(digest), lambda directory: wheels.unpack(contents, directory))
        return self._package_dir(digest)

    async def sweep(self, digests_in_use: Collection[str]) -> None:
        """Delete all other packages that have not been needed for some minutes. Does nothing while `fill` runs."""
        if self._writing.locked():
            return
        now = time.monotonic()
        directories_in_use = {self._package_dir(digest) for digest in digests_in_use}
        async with self._writing:
            for directory in set(self._packages.glob("*")) - directories_in_use:
                last_needed_at = self._last_needed_at.setdefault(directory, now)
                if now - last_needed_at >= _UNUSED_SECONDS:
                    del self._last_needed_at[directory]
                    renamed = directory.rename(f"{directory}.old")  # `find` must not return a half-deleted directory.
                    await asyncio.to_thread(shutil.rmtree, renamed, ignore_errors=True)

    def _package_dir(self, digest: str) -> Path:
        return self._packages / f"{digest}-{self._boot_id}"

    async def _build(self, target: Path, write: Callable[[Path], None]) -> None:
        """Have `write` fill a temporary directory, compile its modules, and then rename it to `target`."""
        for parent in (self._packages.parent, self._packages):
            if not parent.exists():
                parent.mkdir(parents=True)
                parent.chmod(0o755)
        staging_dir = Path(tempfile.mkdtemp(prefix="new-", dir=self._packages))
        try:
            await asyncio.to_thread(write, staging_dir)
            await _compile(staging_dir)
            await asyncio.to_thread(_publish, staging_dir, target)
        finally:
            if staging_dir.exists():
                await asyncio.to_thread(shutil.rmtree, staging_dir, ignore_errors=True)


def _write_runtime(directory: Path) -> None:
    files = {path: text.encode() for path, text in _METADATA.items()}
    files |= {file.relative_to(_LIB): file.read_bytes() for pattern in _RUNTIME for file in _LIB.glob(pattern)}
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


async def _compile(directory: Path) -> None:
    """Compile the modules in a directory. A job cannot write there, so each run would otherwise recompile them."""
    devnull = asyncio.subprocess.DEVNULL
    command = (PYTHON, "-I", "-S", "-c", _COMPILE_PROGRAM, directory)
    process = await asyncio.create_subprocess_exec(*command, stdin=devnull, stdout=devnull, stderr=devnull)
    try:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), _COMPILE_SECONDS)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


def _publish(staging_dir: Path, target: Path) -> None:
    """Make a directory world-readable, and move it to `target`."""
    for path in (staging_dir, *staging_dir.rglob("*")):
        is_executable = path.stat().st_mode & stat.S_IXUSR
        path.chmod(0o755 if is_executable else 0o644)
    shutil.rmtree(target, ignore_errors=True)
    staging_dir.rename(target)
