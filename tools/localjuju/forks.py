"""The client for `localjuju.forkserver`: decides which Python programs can start as forks, and requests them.

These always start in a new interpreter:

- the hooks of a packed charm, or of a source tree with its own `dispatch`;
- services that use a Python other than localjuju's, run as another user, or bring their own shared libraries.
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
_TIMEOUT_SECONDS = 20.0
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
    """Return the command, with any wrapper script resolved, if it can run in a fork. Otherwise return None.

    The interpreter and its packages must be localjuju's own, and LD_LIBRARY_PATH must not add any library.
    """
    python, *words = argv
    if not words or (words[0].startswith("-") and words[0] != "-m"):
        return None
    with contextlib.suppress(OSError), (disk / python.lstrip("/")).open("rb") as file:
        if wrapper := _WRAPPER_SCRIPT.fullmatch(file.read(4096)):
            python = os.fsdecode(wrapper[1])
    python_path = disk / python.lstrip("/")
    is_our_python = os.path.realpath(python_path) == os.path.realpath(sys.executable)
    if not is_our_python or os.path.realpath(python_path.parent.parent) != os.path.realpath(sys.prefix):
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
        with contextlib.suppress(PermissionError):  # systemd also ignores this error.
            os.setpriority(os.PRIO_PROCESS, 0, nice)


# A request is one line of JSON, sent with the program's stdin, stdout and stderr. The response is the exit status, or
# the pid if the program is detached. For a program without a host, the server first sends the pid and a pidfd. There is
# no response if the program failed to start or died with its host. The reason is then on the server's stderr.


def send(connection: socket.socket, program: Program, files: Sequence[int]) -> None:
    """Send a request to run a program with `files` as its stdin, stdout and stderr."""
    socket.send_fds(connection, [json.dumps(asdict(program)).encode() + b"\n"], files)


def _request(server: Path, program: Program, output: int, errors: int) -> socket.socket:
    """Request a program whose stdin is /dev/null. Return the connection on which the response will arrive."""
    try:
        connection = homes.connect(server, _TIMEOUT_SECONDS)
        with Path(os.devnull).open("rb") as devnull:
            send(connection, program, [devnull.fileno(), output, errors])
    except OSError as error:
        raise ForkFailed(f"fork server unavailable: {error}") from None
    return connection


def receive(connection: socket.socket) -> tuple[Program, list[int]]:
    """Return the requested program, and its standard input, output and error."""
    text, files = b"", list[int]()
    while not text.endswith(b"\n"):
        part, new_files, _, _ = socket.recv_fds(connection, _MAX_MESSAGE_BYTES, 3)
        if not part:
            raise EOFError("the request was truncated")
        text, files = text + part, files + new_files
    return Program(**json.loads(text)), files


def start_detached(server: Path, program: Program, output: int) -> int:
    """Start a detached program, and return its pid on the caller's host. Raises ForkFailed."""
    with _request(server, program, output, output) as connection:
        response = connection.recv(4096)
    if not response:
        raise ForkFailed("it did not start (see daemon.log)")
    return int(response)


class Fork:
    """A running program. Implements the subset of asyncio.subprocess.Process that hooks need."""

    def __init__(self, connection: socket.socket, stdout: asyncio.StreamReader, stderr: asyncio.StreamReader) -> None:
        self.stdout = stdout
        self.stderr = stderr
        self.returncode: int | None = None
        self._connection = connection

    async def wait(self) -> int:
        if self.returncode is None:
            response = await asyncio.get_running_loop().sock_recv(self._connection, 4096)
            self._connection.close()
            self.returncode = int(response or -signal.SIGKILL)
        return self.returncode

    def kill(self) -> None:
        """Close the sending side, which makes the server kill the program. `wait` still returns its status."""
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_WR)


async def start(server: Path, program: Program, limit: int) -> Fork:
    """Start a program on a host, with pipes for its output. Raises ForkFailed."""
    (output, child_output), (errors, child_errors) = os.pipe(), os.pipe()
    streams = [await _pipe_reader(output, limit), await _pipe_reader(errors, limit)]
    try:
        connection = _request(server, program, child_output, child_errors)
    finally:
        os.close(child_output)
        os.close(child_errors)
    connection.setblocking(False)
    return Fork(connection, *streams)


async def _pipe_reader(pipe: int, limit: int) -> asyncio.StreamReader:
    stream = asyncio.StreamReader(limit=limit)
    protocol = asyncio.StreamReaderProtocol(stream)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, os.fdopen(pipe, "rb", 0))
    return stream
