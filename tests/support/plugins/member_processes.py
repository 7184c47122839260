"""Finds the processes that `dbaccessor.connect` has started, and fails a test that leaves one behind.

A conftest.py imports the two fixtures.
"""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

# Runs a program as a shell's child. A direct child of this Python would count as a worker, and its member would linger.
SHELL = ("sh", "-c", '"$@"; exit $?', "sh")
_END_SECONDS = 20


def below(folder: Path) -> list[int]:
    """Return the pids of the members and launchers whose directory is `folder`, or is inside it."""
    found, folder = [], folder.resolve()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, ValueError):
            *_, program, directory, _ = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
            if program.endswith("embedded/launcher.py") and Path(directory).is_relative_to(folder):
                found.append(int(process.name))
    return found


def only(directory: Path, other_than: int | None = None) -> int:
    """Wait until the directory has one member, and return its pid."""
    deadline = time.monotonic() + 60
    while len(found := [pid for pid in below(directory) if pid != other_than]) != 1 or not _is_member(found[0]):
        assert time.monotonic() < deadline, found
        time.sleep(0.02)
    return found[0]


def send(folder: Path, number: int) -> None:
    for pid in below(folder):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def kill(folder: Path) -> None:
    """Kill these members, and wait until they have released their locks. A running program starts a new member."""
    from dbaccessor.support import linux  # Imported late because programs on releases without it import this module.

    while pids := below(folder):
        for pid in pids:
            with contextlib.suppress(ProcessLookupError), open(linux.pidfd_open(pid)) as process:
                linux.pidfd_send_signal(process.fileno(), signal.SIGKILL)
                assert select.select([process], [], [], _END_SECONDS)[0]


def require_none(folder: Path, seconds: float = _END_SECONDS) -> None:
    """Wait for these members to exit on their own. Otherwise kill them and fail."""
    deadline = time.monotonic() + seconds
    while (left := below(folder)) and time.monotonic() < deadline:
        time.sleep(0.02)
    kill(folder)
    assert not left, f"members in {folder} were left behind"


def abort_at_a_crash() -> None:
    """Make a test's program abort when its member crashes. Otherwise the restart would hide the crash from the test."""

    def look(record: logging.LogRecord) -> bool:
        if "Fatal Python error" in record.getMessage():
            os.write(2, record.getMessage().encode())
            os.abort()
        return True

    logging.getLogger("dbaccessor.standalone.program.supervisor").addFilter(look)


def _is_member(pid: int) -> bool:
    """Distinguish a member from its launcher, which is a session leader."""
    with contextlib.suppress(ProcessLookupError):
        return os.getsid(pid) != pid
    return False


@pytest.fixture(autouse=True)
def no_member_outlives_its_test(request: pytest.FixtureRequest) -> Iterator[None]:
    folder = request.getfixturevalue("tmp_path") if "tmp_path" in request.fixturenames else None
    yield
    if folder is not None:
        require_none(folder)


@pytest.fixture(autouse=True, scope="module")
def no_member_outlives_its_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    yield
    require_none(tmp_path_factory.getbasetemp())
