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

# A shell script on a host that only starts an interpreter. `localjuju.provider.instances` writes one.
WRAPPER_SCRIPT = '#!/bin/sh\nexec {} "$@"\n'
_WRAPPER_SCRIPT = re.compile(rb'#!/bin/sh\nexec (\S+) "\$@"\n')
# A fork overwrites the server's command line with its own, so the server's is padded to this length.
COMMAND_LINE_BYTES = 4096
_SECONDS = 20.0
_MAX_MESSAGE_BYTES = 1 << 20


class ForkFailed(Exception):
    """The program did not start. The message says why."""


@dataclass(frozen=True)
class Program:
    """A program to run in a fork. It joins the namespaces of the process `host`, or stays in the server's.

    A detached program runs on the caller's host, as a child of that host's pid 1, like a service. Any other program is
    killed when the caller closes its connection or exits.
    """

    argv: Sequence[str]
    environment: Mapping[str, str]
    folder: str = "/"
    host: int | None = None
    detached: bool = False
    umask: int | None = 0o022  # None keeps the server's.
    nice: int | None = None
    limits: Mapping[str, int] = field(default_factory=dict[str, int])


def forkable(argv: Sequence[str], environment: Mapping[str, str], disk: Path = Path("/")) -> list[str] | None:
    """Return the command with its interpreter's real path if a fork can run it, else None.

    The interpreter and its packages must be localjuju's own, and LD_LIBRARY_PATH must not add any library.
    """
    python, *words = argv
    if not words or (words[0].startswith("-") and words[0] != "-m"):
        return None
    with contextlib.suppress(OSError), (disk / python.lstrip("/")).open("rb") as file:
        if wrapper := _WRAPPER_SCRIPT.fullmatch(file.read(4096)):
            python = os.fsdecode(wrapper[1])
    place = disk / python.lstrip("/")
    ours = os.path.realpath(place) == os.path.realpath(sys.executable)
    if not ours or os.path.realpath(place.parent.parent) != os.path.realpath(sys.prefix):
        return None
    libraries = [disk / folder.lstrip("/") for folder in environment.get("LD_LIBRARY_PATH", "").split(":") if folder]
    return None if any(any(folder.glob("*.so*")) for folder in libraries) else [python, *words]


def apply_limits(limits: Mapping[str, int], nice: int | None) -> None:
    """Apply a service's resource limits and niceness to this process, as far as the kernel permits."""
    for name, value in limits.items():
        kind = getattr(resource, name, None)
        if kind is not None:
            hard = resource.getrlimit(kind)[1]
            value = value if hard == resource.RLIM_INFINITY or 0 <= value <= hard else hard
            resource.setrlimit(kind, (value, value))
    if nice is not None:
        with contextlib.suppress(PermissionError):  # As systemd does where it is not allowed to.
            os.setpriority(os.PRIO_PROCESS, 0, nice)


# A request is a line of JSON, sent with the program's standard input, output and error. The answer is the exit status,
# or the pid of a detached program. A program without a host first answers with its pid and a pidfd. There is no answer
# if the program did not start, or ended with its host. The server's standard error then has the reason.


def send(connection: socket.socket, program: Program, files: Sequence[int]) -> None:
    """Ask for a program with these files as its standard input, output and error."""
    socket.send_fds(connection, [json.dumps(asdict(program)).encode() + b"\n"], files)


def _request(server: Path, program: Program, output: int, errors: int) -> socket.socket:
    """Ask the server at this socket for a program without input. Return the connection that gets the answer."""
    try:
        connection = homes.connect(server, _SECONDS)
        with Path(os.devnull).open("rb") as nothing:
            send(connection, program, [nothing.fileno(), output, errors])
    except OSError as error:
        raise ForkFailed(f"fork server unavailable: {error}") from None
    return connection


def receive(connection: socket.socket) -> tuple[Program, list[int]]:
    """Return the requested program, and its standard input, output and error."""
    text, files = b"", list[int]()
    while not text.endswith(b"\n"):
        part, some, _, _ = socket.recv_fds(connection, _MAX_MESSAGE_BYTES, 3)
        if not part:
            raise EOFError("the request was truncated")
        text, files = text + part, files + some
    return Program(**json.loads(text)), files


def start_detached(server: Path, program: Program, output: int) -> int:
    """Start a detached program, and return its pid on the caller's host. Raises ForkFailed."""
    with _request(server, program, output, output) as connection:
        answer = connection.recv(4096)
    if not answer:
        raise ForkFailed("it did not start (see daemon.log)")
    return int(answer)


class Fork:
    """A running program, with the part of the interface of asyncio.subprocess.Process that hooks need."""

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
        """Close the sending side, which makes the server kill the program. `wait` still returns its status."""
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_WR)


async def start(server: Path, program: Program, limit: int) -> Fork:
    """Start a program on a host, with pipes for its output. Raises ForkFailed."""
    (output, its_output), (errors, its_errors) = os.pipe(), os.pipe()
    streams = [await _read(output, limit), await _read(errors, limit)]
    try:
        connection = _request(server, program, its_output, its_errors)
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
