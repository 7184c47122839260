"""Support for socket units with `Accept=yes`: the listener, and a dynamic user for each service instance."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import Callable, Collection
from pathlib import Path

from localjuju.systemd import unit_file

_DYNAMIC_USERS = range(61184, 65520)  # As in systemd.


def listen(spec: unit_file.Socket, serve: Callable[[socket.socket], None]) -> Callable[[], None]:
    """Pass each connection to `serve`, which owns it. Return a function that closes the listener. Raises OSError."""
    path, loop = Path(spec.path), asyncio.get_running_loop()
    path.parent.mkdir(mode=spec.folder_mode, parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    listener = socket.create_server(spec.path, family=socket.AF_UNIX, backlog=socket.SOMAXCONN)
    path.chmod(spec.mode)
    listener.setblocking(False)

    def accept() -> None:
        with contextlib.suppress(BlockingIOError):
            serve(listener.accept()[0])

    def close() -> None:
        loop.remove_reader(listener)
        listener.close()
        path.unlink(missing_ok=True)

    loop.add_reader(listener, accept)
    return close


def connect(path: str) -> socket.socket:
    """Return a connection to the socket that `StandardInput=file:` names. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        return connection.dup()


def free_user(taken: Collection[int | None]) -> int:
    return next(uid for uid in _DYNAMIC_USERS if uid not in taken)


def signal_user(uid: int, number: int) -> None:
    """Signal all processes of a dynamic user. The uid substitutes for a control group, since no process can shed it."""
    signalled_pids = set[int]()
    while new_pids := _processes_of(uid) - signalled_pids:
        for pid in new_pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        signalled_pids |= new_pids
        if number not in (signal.SIGKILL, signal.SIGSTOP):  # Only these signals stop a process from forking.
            return


def _processes_of(uid: int) -> set[int]:
    pids = set()
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if entry.name.isdigit() and f"\nUid:\t{uid}\t".encode() in (entry / "status").read_bytes():
                pids.add(int(entry.name))
    return pids
