"""The folder from which jobs run: their unpacked wheels, and a copy of our code. Every user may read it.

Nothing in it is synced to the disk. Instead, its names contain the id of the boot, so a reboot makes everything anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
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
# What `controller.jobs.supervisor` and `controller.jobs.runner` import.
_RUNTIME: Final = (
    "controller/__init__.py",
    "controller/jobs/*.py",
    "dbaccessor/__init__.py",
    "dbaccessor/compatibility.py",
    "dbaccessor/errors.py",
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
# With these, SQLAlchemy finds its dialect there.
_METADATA: Final = {
    Path("dbaccessor.dist-info/METADATA"): f"Name: dbaccessor\nVersion: {dbaccessor.__version__}\n",
    Path("dbaccessor.dist-info/entry_points.txt"): (
        "[sqlalchemy.dialects]\ndbaccessor = dbaccessor.frameworks.dialect:Dialect\n"
    ),
}
_COMPILE: Final = "import compileall, os, sys; os.nice(30); compileall.compile_dir(sys.argv[1], quiet=2)"
# The compiler yields to all other work, so on a busy machine it takes this long. No job starts meanwhile.
_COMPILE_SECONDS: Final = 15.0
# Longer than an install needs a package before it is stored, and than a job needs its old one to stop.
_UNUSED_SECONDS = 300.0


class Cache:
    """The folder with the jobs' unpacked wheels, and with a copy of our code.

    Create it when controllerd starts: a refresh replaces our code on the disk, and jobs must get this version.

    Methods raise OSError.
    """

    def __init__(self, path: Path) -> None:
        self.runtime = path.absolute() / "runtime"
        self._packages = path.absolute() / "packages"
        self._code = {file.relative_to(_LIB): file.read_bytes() for glob in _RUNTIME for file in _LIB.glob(glob)}
        self._code |= {name: text.encode() for name, text in _METADATA.items()}
        self._boot = Path("/proc/sys/kernel/random/boot_id").read_text()[:8]
        self._has_runtime = False
        self._wanted_at: dict[Path, float] = {}
        self._writing = asyncio.Lock()

    def find(self, digest: str) -> Path | None:
        """Return the folder of a package if jobs can run from it."""
        folder = self._folder(digest)
        self._wanted_at[folder] = time.monotonic()
        return folder if self._has_runtime and self.runtime.exists() and folder.exists() else None

    async def fill(self, digest: str, contents: Callable[[], Awaitable[list[bytes]]]) -> Path:
        """Return the folder of a package. If it is missing, unpack the wheels. Also raises Refused."""
        async with self._writing:
            if not self._has_runtime or not self.runtime.exists():
                await self._build(self.runtime, self._write_code)
                self._has_runtime = True
            if self.find(digest) is None:
                fetched = await contents()
                await self._build(self._folder(digest), lambda folder: wheels.unpack(fetched, folder))
        return self._folder(digest)

    async def sweep(self, digests: Collection[str]) -> None:
        """Delete what no job has needed for some minutes."""
        now = time.monotonic()
        kept = {self._folder(digest) for digest in digests}
        if not self._writing.locked():
            async with self._writing:
                for folder in {*self._packages.glob("*")} - kept:
                    if now - self._wanted_at.setdefault(folder, now) >= _UNUSED_SECONDS:
                        del self._wanted_at[folder]
                        await asyncio.to_thread(shutil.rmtree, folder.rename(f"{folder}.old"), ignore_errors=True)

    def _folder(self, digest: str) -> Path:
        return self._packages / f"{digest}-{self._boot}"

    async def _build(self, target: Path, write: Callable[[Path], None]) -> None:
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

    def _write_code(self, folder: Path) -> None:
        for name, content in self._code.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)


async def _compile(folder: Path) -> None:
    """Compile what there is time for. A job cannot write here, so each run would compile its imports again."""
    silent = asyncio.subprocess.DEVNULL
    command = (PYTHON, "-I", "-S", "-c", _COMPILE, folder)
    process = await asyncio.create_subprocess_exec(*command, stdin=silent, stdout=silent, stderr=silent)
    try:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), _COMPILE_SECONDS)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


def _publish(new: Path, target: Path) -> None:
    for path in (new, *new.rglob("*")):
        path.chmod(0o755 if path.stat().st_mode & 0o100 else 0o644)
    shutil.rmtree(target, ignore_errors=True)
    new.rename(target)
