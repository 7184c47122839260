"""Starts our programs as forks of `localjuju.forkserver`, so that their imports are already done.

In most tests, importing controllerd or hactl costs more than all their work, and there are a thousand such tests. Each
process has its own arguments, environment and files, runs its module as `python -m` does, and exits like any
interpreter. It is killed when the process that started it exits. Tests that use a service manager or a shell cover
normal startup.
"""

from __future__ import annotations

import atexit
import contextlib
import importlib
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Generator, Mapping, Sequence
from pathlib import Path
from typing import TextIO

_SUPPORT = Path(__file__).parents[1]
_ROOT = _SUPPORT.parents[1]
_TOOLS = _ROOT / "tools"
_OURS = os.pathsep.join(map(str, (_ROOT / "lib", _SUPPORT, _TOOLS)))
_MESSAGE_BYTES = 4096
# Modules that our programs' packages import only on first use.
_LATE = ("cffi.cparser", "cryptography.hazmat.backends.openssl.backend", "typer._adapters")

# The control socket of the fork server for each PYTHONPATH.
_servers: dict[str, socket.socket] = {}
_one_at_a_time = threading.Lock()


class Process:
    """A forked program, with the interface of subprocess.Popen."""

    def __init__(self, connection: socket.socket, args: Sequence[str]) -> None:
        pid, pidfds, _, _ = socket.recv_fds(connection, _MESSAGE_BYTES, 1)
        assert pid, "the fork server has ended"
        self.args = args
        self.pid = int(pid)
        self.returncode: int | None = None
        self.stdin: TextIO | None = None
        self.stdout: TextIO | None = None
        (self._fd,) = pidfds
        os.set_inheritable(self._fd, False)
        # Closing it kills the program, which the garbage collector must not do.
        self._connection = connection.detach()
        self._reaping = threading.Lock()

    def poll(self) -> int | None:
        return self._ended(0)

    def wait(self, timeout: float | None = None) -> int:
        """Return its exit status. Raises subprocess.TimeoutExpired."""
        if (status := self._ended(timeout)) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return status

    def send_signal(self, number: int) -> None:
        from dbaccessor.support import linux  # The server also runs this file, perhaps with an earlier release.

        with self._reaping, contextlib.suppress(ProcessLookupError):
            if self.returncode is None:
                linux.pidfd_send_signal(self._fd, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _ended(self, seconds: float | None) -> int | None:
        if self.returncode is None:
            if not ends(self._fd, seconds):
                return None
            with self._reaping:
                if self.returncode is None:
                    self.returncode = int(os.read(self._connection, _MESSAGE_BYTES) or -signal.SIGKILL)
                    os.close(self._connection)
                    os.close(self._fd)
        return self.returncode


def ends(pidfd: int, seconds: float | None) -> bool:
    """Return whether the process exits within this time. With None, wait until it does."""
    end = select.poll()
    end.register(pidfd, select.POLLIN)
    return bool(end.poll(None if seconds is None else seconds * 1000))


def start(module: str, words: Sequence[str], env: Mapping[str, str], files: tuple[int, int, int]) -> Process:
    """Run `python -m MODULE WORDS` with these as standard input, output and error."""
    if str(_TOOLS) not in sys.path:  # Some test programs have only lib and this directory on their path.
        sys.path.append(str(_TOOLS))
    from localjuju import forks

    with _one_at_a_time:
        path = env["PYTHONPATH"]
        if path not in _servers:
            _servers[path] = _start_server(env)
    # Each message is read whole, so the exit status cannot arrive together with the pid.
    connection, its = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with connection:
        with its:
            socket.send_fds(_servers[path], [module.encode()], [its.fileno()])
        program = forks.Program([sys.executable, "-m", module, *words], dict(env), str(Path.cwd()), umask=None)
        forks.send(connection, program, files)
        return Process(connection, [module, *words])


def environment(**more: str) -> dict[str, str]:
    """Return an environment that finds our library and the test programs. All its users share one server."""
    return {**os.environ, "PYTHONPATH": _OURS, **more}


def converse(module: str, words: Sequence[str], env: Mapping[str, str], errors: int = 2) -> Process:
    """Like `start`, but with pipes for standard input and output. Standard error goes to the `errors` file."""
    (its_input, our_output), (our_input, its_output) = os.pipe(), os.pipe()
    try:
        process = start(module, words, env, (its_input, its_output, errors))
    finally:
        os.close(its_input)
        os.close(its_output)
    process.stdin, process.stdout = os.fdopen(our_output, "w"), os.fdopen(our_input)
    return process


class Run:
    """A forked program whose output is collected. `stdin` is its input as text, or a file descriptor."""

    def __init__(self, module: str, words: Sequence[str], env: Mapping[str, str], stdin: str | int = "") -> None:
        self._out, self._err = (tempfile.TemporaryFile("w+") for _ in range(2))  # noqa: SIM115  # end() closes them.
        with tempfile.TemporaryFile("w+") as typed:
            if isinstance(stdin, str):
                typed.write(stdin)
                typed.seek(0)
                stdin = typed.fileno()
            self._process = start(module, words, env, (stdin, self._out.fileno(), self._err.fileno()))

    def end(self, timeout_seconds: float) -> subprocess.CompletedProcess[str]:
        """Wait for its exit, and return its status and output. Kills it before raising subprocess.TimeoutExpired."""
        with self._out, self._err:
            try:
                status = self._process.wait(timeout_seconds)
            finally:
                self._process.kill()
                self._process.wait()
            self._out.seek(0)
            self._err.seek(0)
            return subprocess.CompletedProcess(self._process.args, status, self._out.read(), self._err.read())


def _start_server(env: Mapping[str, str]) -> socket.socket:
    """Start a fork server and return its control socket. The server exits when that socket is closed."""
    control, its = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with its:
        server = subprocess.Popen([sys.executable, __file__, str(its.fileno())], env=env, pass_fds=[its.fileno()])
    atexit.register(server.wait)
    atexit.register(control.close)  # This runs first.
    return control


def _connections(control: socket.socket) -> Generator[socket.socket, None, None]:
    """Yield the connection in each message, after importing the module that the message names."""
    from localjuju import forkserver

    known: set[bytes] = set()
    with control:
        while True:
            module, files, _, _ = socket.recv_fds(control, _MESSAGE_BYTES, 1)
            if not module:
                return
            if module not in known:
                known.add(module)
                with contextlib.suppress(ImportError):  # The fork reports it, and the server serves other tests.
                    importlib.import_module(module.decode())
                for late in _LATE:
                    if late.partition(".")[0] in sys.modules:
                        with contextlib.suppress(ImportError):  # Another version has it elsewhere.
                            importlib.import_module(late)
                forkserver.preload(["controller.hactl.app"] if "controller.cli" in sys.modules else [])
            yield socket.socket(fileno=files[0])


def _main(control: int) -> int:
    sys.path[0] = str(_TOOLS)  # Each fork replaces this entry with its working directory.
    from localjuju import forkserver

    program = forkserver.serve(_connections(socket.socket(fileno=control)))
    sys.modules.pop(program.argv[2], None)  # It runs again, as the main module.
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background jobs ignore it.
    return forkserver.run(program, sys.path[1:])


if __name__ == "__main__":
    sys.exit(_main(int(sys.argv[1])))
