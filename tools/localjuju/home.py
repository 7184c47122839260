"""Creates and removes the folder of a run, which holds its sockets, its logs and the disks of its units.

Nothing here needs the daemon, so the next command can clean up after a crashed run.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import shutil
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

_MARK = ".localjuju"
# A path under one of these would lie inside a layer that every unit's host covers.
_COVERED = ("/etc", "/usr/local", "/opt", "/srv", "/var/log", "/run", "/proc", "/sys", "/dev")


class BadHome(Exception):
    """The folder cannot be used as a home. The message says why."""


@dataclass(frozen=True)
class Run:
    """The processes that keep a run alive. The start time guards against a reused pid."""

    watcher: int
    init: int
    init_started: str


@dataclass(frozen=True)
class Home:
    path: Path

    @property
    def log(self) -> Path:
        return self.path / "daemon.log"

    @property
    def debug_log(self) -> Path:
        return self.path / "debug.log"

    @property
    def cloud_log(self) -> Path:
        return self.path / "cloud.log"

    @property
    def fork_socket(self) -> Path:
        """Where the fork server listens, in a run that has one."""
        return self.path / "forks.socket"

    @property
    def machines(self) -> Path:
        return self.path / "machines"

    @property
    def volatile(self) -> Path:
        return self.path / "volatile"

    @property
    def charms(self) -> Path:
        return self.path / "charms"

    @property
    def storages(self) -> Path:
        """The folder of the detached storages."""
        return self.path / "storages"

    @property
    def lxd(self) -> Path:
        """Where LXD keeps its containers, in a run that has it."""
        return self.path / "lxd"

    @property
    def control_group(self) -> Path:
        """The control group of the run's containers."""
        mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
        unified = next((where for _, where, kind, *_ in mounts if kind == "cgroup2"), "/sys/fs/cgroup")
        return Path(unified) / f"localjuju-{hashlib.sha256(str(self.path).encode()).hexdigest()[:12]}"

    @property
    def models(self) -> Path:
        """The folder with the homes of further models, if this is a controller's home."""
        return self.path / "models"

    def prepare(self) -> None:
        """Create or adopt the folder. Raises BadHome if it holds files that are not localjuju's."""
        real = self.path.resolve()
        for covered in _COVERED:
            if real.is_relative_to(covered):
                raise BadHome(
                    f"{real} is under {covered}, which is replaced on each unit's host; choose another --home"
                )
        mark = self.path / _MARK
        if self.path.is_dir() and not mark.exists() and any(self.path.iterdir()):
            raise BadHome(f"{self.path} is not empty and was not created by localjuju")
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.path.chmod(0o700)
        mark.write_text("This directory belongs to a localjuju run. Remove it with `localjuju destroy`.\n")

    @contextlib.contextmanager
    def lock(self) -> Iterator[bool]:
        """Hold the home's lock, or yield False when a watcher holds it."""
        fd = os.open(self.path / _MARK, os.O_RDWR | os.O_CLOEXEC)
        try:
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                yield False
            else:
                yield True
        finally:
            os.close(fd)

    def is_locked(self) -> bool:
        """Whether a watcher holds this home now."""
        try:
            with self.lock() as free:
                return not free
        except FileNotFoundError:
            return False  # There is no home, or a watcher that ends is removing it at this moment.

    def write_run(self, run: Run) -> None:
        temporary = self.path / "run.json.new"
        temporary.write_text(json.dumps(run.__dict__))
        temporary.rename(self.path / "run.json")

    def read_run(self) -> Run | None:
        """Return the run in this home, or None if there is none or its file is stale."""
        try:
            run = Run(**json.loads((self.path / "run.json").read_text()))
        except (OSError, ValueError, TypeError):
            return None
        return run if start_time(run.init) == run.init_started else None

    def remove(self) -> None:
        """Remove the run's files and, if nothing else is in it, the folder. Other files stay."""
        if not (self.path / _MARK).exists():
            return
        for model in self.models.glob(f"*/{_MARK}"):
            with contextlib.suppress(FileNotFoundError), model.open() as held:
                fcntl.flock(held, fcntl.LOCK_EX)  # Its watcher ends it because this run has ended.
        if self.lxd.exists():
            with contextlib.suppress(OSError):  # A killed watcher's processes need a moment to go.
                for group in (*sorted(self.control_group.rglob("*/"), reverse=True), self.control_group):
                    group.rmdir()
        for folder in (self.machines, self.volatile, self.charms, self.storages, self.models, self.lxd):
            shutil.rmtree(folder, ignore_errors=True)
        for name in (
            "api.socket",
            "forks.socket",
            "run.json",
            "run.json.new",
            "daemon.log",
            "debug.log",
            "cloud.log",
            _MARK,
        ):
            (self.path / name).unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            self.path.rmdir()


def default_path() -> Path:
    base = os.environ.get("LOCALJUJU_HOME")
    if base:
        return Path(base).absolute()
    state = os.environ.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    return Path(state) / "localjuju"


def start_time(pid: int) -> str:
    """Return the start time of a process from /proc, or "" if it is gone."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return ""
    return stat.rpartition(")")[2].split()[19]


def listen(path: Path) -> socket.socket:
    """Return a listening unix socket. It binds through the folder's descriptor, because a path may have 107 bytes."""
    path.unlink(missing_ok=True)
    server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    folder = os.open(path.parent, os.O_PATH)
    try:
        server.bind(f"/proc/self/fd/{folder}/{path.name}")
    finally:
        os.close(folder)
    server.listen(128)
    server.setblocking(False)
    return server


def connect(path: Path, timeout_seconds: float) -> socket.socket:
    """Connect to a unix socket whose path may be long. Raises OSError if no process listens."""
    folder = os.open(path.parent, os.O_PATH)
    client = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    client.settimeout(timeout_seconds)
    try:
        client.connect(f"/proc/self/fd/{folder}/{path.name}")
    except OSError:
        client.close()
        raise
    finally:
        os.close(folder)
    return client
