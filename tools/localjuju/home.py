"""Creates and removes the directory of a run, which holds its sockets, its logs and the disks of its units.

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
# Every unit's host mounts over these directories, so a home under one of them would be hidden.
_COVERED = ("/etc", "/usr/local", "/opt", "/srv", "/var/log", "/run", "/proc", "/sys", "/dev")


class BadHome(Exception):
    """The directory cannot be used as a home. The message explains why."""


@dataclass(frozen=True)
class Run:
    """The processes that keep a run alive. The start time guards against a reused pid."""

    watcher: int
    init: int
    init_started: str


@dataclass(frozen=True)
class Home:
    """The directory of one run, and the paths inside it."""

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
        """The fork server's socket, if the run has a fork server."""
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
        """The directory that holds detached storage volumes."""
        return self.path / "storages"

    @property
    def lxd(self) -> Path:
        """The directory where LXD keeps its containers, if the run uses LXD."""
        return self.path / "lxd"

    def has_containers(self) -> bool:
        """Return whether the run has started LXD, in which case every unit's host is a container."""
        return self.lxd.exists()

    @property
    def control_group(self) -> Path:
        """The control group of the run's containers."""
        mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
        unified = next((mount_point for _, mount_point, kind, *_ in mounts if kind == "cgroup2"), "/sys/fs/cgroup")
        return Path(unified) / f"localjuju-{hashlib.sha256(str(self.path).encode()).hexdigest()[:12]}"

    @property
    def models(self) -> Path:
        """The directory that holds the homes of additional models, if this is a controller's home."""
        return self.path / "models"

    def prepare(self) -> None:
        """Create or adopt the directory. Raises BadHome if it holds files that are not localjuju's."""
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
        """Try to take the home's lock. Yield True while holding it, or False if a watcher holds it."""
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
        """Return whether a watcher currently holds this home's lock."""
        try:
            with self.lock() as acquired:
                return not acquired
        except FileNotFoundError:
            return False  # The home does not exist, or an exiting watcher is removing it.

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
        """Remove the run's files, and the directory too if it is then empty. Other files are left alone."""
        if not (self.path / _MARK).exists():
            return
        for model in self.models.glob(f"*/{_MARK}"):
            with contextlib.suppress(FileNotFoundError), model.open() as lock_file:
                fcntl.flock(lock_file, fcntl.LOCK_EX)  # Wait for the model's watcher, which stops when this run does.
        if self.lxd.exists():
            with contextlib.suppress(OSError):  # The processes of a killed watcher take a moment to exit.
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
    """Return a listening Unix socket.

    Socket paths are limited to 107 bytes, so it binds through the directory's file descriptor.
    """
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
    """Connect to a Unix socket, however long its path. Raises OSError if nothing is listening."""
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
