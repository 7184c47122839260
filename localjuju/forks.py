"""Asks the fork server (`localjuju.forkserver`) to start Python programs, and decides which programs it can start.

These always start in a new interpreter:

- the hooks of a packed charm, or of a source tree with its own `dispatch`;
- services that use another Python than localjuju's, run as another user, or bring their own shared libraries.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import resource
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from localjuju import home as homes

# Of a unit's shell script that only passes on to an interpreter: cloudhosts.py writes one.
PASSES_ON = '#!/bin/sh\nexec {} "$@"\n'
_PASSES_ON = re.compile(rb'#!/bin/sh\nexec (\S+) "\$@"\n')
# The kernel shows a process' command from where it began, so the server begins with room for those of its forks.
ROOM = 4096
_SECONDS = 20.0
_MAX_MESSAGE_BYTES = 1 << 20


class ForkFailed(Exception):
    """The program did not begin; the text says why."""


@dataclass(frozen=True)
class Program:
    """What a fork is to become. `host`: the process whose namespaces it joins.

    A detached one becomes a child of the first process of the host that asks, as its services are.
    """

    argv: Sequence[str]
    environment: Mapping[str, str]
    folder: str = "/"
    host: int = 0
    detached: bool = False
    umask: int = 0o022
    nice: int | None = None
    limits: Mapping[str, int] = field(default_factory=dict[str, int])


def fitting(argv: Sequence[str], environment: Mapping[str, str], disk: Path = Path("/")) -> list[str] | None:
    """Return the command with its interpreter's real path if a fork can be what it starts, else None.

    It must be the interpreter that localjuju runs by, with the same packages, and without libraries beside them.
    """
    python, *words = argv
    if not words or (words[0].startswith("-") and words[0] != "-m"):
        return None
    with contextlib.suppress(OSError), (disk / python.lstrip("/")).open("rb") as file:
        if passes_on := _PASSES_ON.fullmatch(file.read(4096)):
            python = os.fsdecode(passes_on[1])
    place = disk / python.lstrip("/")
    ours = os.path.realpath(place) == os.path.realpath(sys.executable)
    if not ours or os.path.realpath(place.parent.parent) != os.path.realpath(sys.prefix):
        return None
    libraries = [disk / folder.lstrip("/") for folder in environment.get("LD_LIBRARY_PATH", "").split(":") if folder]
    return None if any(any(folder.glob("*.so*")) for folder in libraries) else [python, *words]


def restrain(limits: Mapping[str, int], nice: int | None) -> None:
    """Give this process a service's limits, as far as it may have them."""
    for name, value in limits.items():
        kind = getattr(resource, name, None)
        if kind is not None:
            hard = resource.getrlimit(kind)[1]
            value = value if hard == resource.RLIM_INFINITY or 0 <= value <= hard else hard
            resource.setrlimit(kind, (value, value))
    if nice is not None:
        with contextlib.suppress(PermissionError):  # As systemd does where it is not allowed to.
            os.setpriority(os.PRIO_PROCESS, 0, nice)


# A request is a line of JSON with the program's standard files beside it. The answer is a number, or nothing if the
# program did not begin, or ended with its host; the run's log says why.


def ask(server: Path, program: Program, output: int, errors: int) -> socket.socket:
    """Ask for a program without input. Return the connection that its number, or its status at the end, comes from."""
    try:
        connection = homes.connect(server, _SECONDS)
        with Path(os.devnull).open("rb") as nothing:
            request = json.dumps(asdict(program)).encode() + b"\n"
            socket.send_fds(connection, [request], [nothing.fileno(), output, errors])
    except OSError as error:
        raise ForkFailed(f"no fork server: {error}") from None
    return connection


def receive(connection: socket.socket) -> tuple[Program, list[int]]:
    """Return what is asked for, and its standard files."""
    text, files = b"", list[int]()
    while not text.endswith(b"\n"):
        part, some, _, _ = socket.recv_fds(connection, _MAX_MESSAGE_BYTES, 3)
        if not part:
            raise EOFError("the request ended early")
        text, files = text + part, files + some
    return Program(**json.loads(text)), files


def adopt(server: Path, program: Program, output: int) -> int:
    """Begin a detached program. Return its process number, as the host that asks counts. Raises ForkFailed."""
    with ask(server, program, output, output) as connection:
        answer = connection.recv(4096)
    if not answer:
        raise ForkFailed("it did not begin (see daemon.log)")
    return int(answer)


class Fork:
    """A program as its maker sees it: as much of asyncio.subprocess.Process as hooks need."""

    def __init__(self, connection: socket.socket, stdout: asyncio.StreamReader, stderr: asyncio.StreamReader) -> None:
        self.stdout = stdout
        self.stderr = stderr
        self.returncode: int | None = None
        self._connection = connection

    async def wait(self) -> int:
        if self.returncode is None:
            answer = await asyncio.get_running_loop().sock_recv(self._connection, 4096)
            self._connection.close()
            self.returncode = int(answer or -signal.SIGKILL)
        return self.returncode

    def kill(self) -> None:
        """Hang up, upon which it is killed. Its status can still be waited for."""
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_WR)


async def start(server: Path, program: Program, limit: int) -> Fork:
    """Begin a program whose output can be read as it comes. Raises ForkFailed."""
    (output, its_output), (errors, its_errors) = os.pipe(), os.pipe()
    streams = [await _read(output, limit), await _read(errors, limit)]
    try:
        connection = ask(server, program, its_output, its_errors)
    finally:
        os.close(its_output)
        os.close(its_errors)
    connection.setblocking(False)
    return Fork(connection, *streams)


async def _read(pipe: int, limit: int) -> asyncio.StreamReader:
    stream = asyncio.StreamReader(limit=limit)
    protocol = asyncio.StreamReaderProtocol(stream)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, os.fdopen(pipe, "rb", 0))
    return stream
