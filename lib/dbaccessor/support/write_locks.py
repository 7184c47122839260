"""Describes a write lock that has been held for long, and its holder, for the status and for other members."""

from __future__ import annotations

import os
import socket
import sys
from pathlib import PurePath
from typing import Final

import msgspec

from dbaccessor.support.sanitize import plain

# This is shorter than any client's default wait for the lock, so the status shows a holder before a waiter fails.
MIN_REPORTED_SECONDS: Final = 3
MAX_REPORTED: Final = 16
_MAX_NAME_CHARACTERS: Final = 64
_MAX_PID: Final = 1 << 22


class Origin(msgspec.Struct, frozen=True):
    """What a client reports about its own process. Nothing verifies it."""

    program: str = ""
    pid: int = 0
    host: str = ""

    def sanitized(self) -> Origin:
        """Return a copy that is short, and safe to print. An impossible pid becomes 0."""
        pid = self.pid if 0 < self.pid <= _MAX_PID else 0
        return Origin(plain_name(self.program), pid, plain_name(self.host))


class WriteLock(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """A database's write lock and its holder. A detail that is unknown, or does not apply, is "" or 0.

    `program`, `pid` and `host` are the holder's `Origin`. `address` is the IP address from which it has connected, and
    `member` the id of the member on its machine. For a `job`, `pid` is the job's process.
    """

    database: str
    seconds: int
    program: str = ""
    pid: int = 0
    host: str = ""
    address: str = ""
    member: str = ""
    application: str = ""
    job: str = ""


def own_origin() -> Origin:
    return Origin(_program_name(), os.getpid(), socket.gethostname()).sanitized()


def plain_name(text: str) -> str:
    return plain(text[: _MAX_NAME_CHARACTERS + 1], _MAX_NAME_CHARACTERS)


def describe_holder(lock: WriteLock, noun: str = "member") -> str:
    """Return the holder and its machine, such as "worker.py (pid 4242) on web-1 (10.0.0.5, member 2)"."""
    process = f"job {lock.job}" if lock.job else lock.program or "an unnamed program"
    if lock.pid:
        process += f" (pid {lock.pid})"
    if lock.application:
        process += f" of application {lock.application}"
    address = "" if lock.address == lock.member else lock.address  # A member's id may be its address.
    places = [place for place in (lock.host, address, lock.member and f"{noun} {lock.member}") if place]
    if len(places) > 1:
        return f"{process} on {places[0]} ({', '.join(places[1:])})"
    return f"{process} on {places[0]}" if places else process


def _program_name() -> str:
    """Return the name of the script or module. Its arguments are left out, because they may be secrets."""
    spec = getattr(sys.modules.get("__main__"), "__spec__", None)
    if module := str(getattr(spec, "name", "")).removesuffix("__main__").rstrip("."):
        return module
    script = str(sys.argv[0]) if sys.argv else ""
    return PurePath(sys.executable or "python" if script in ("", "-", "-c", "-m") else script).name
