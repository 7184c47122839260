"""Programs of ours as processes of their own that begin with their imports done: forks of one that only waits for them.

What controllerd or hactl imports costs more than all that it does in most tests, and there are a thousand of them.
Each gets its own arguments, environment and files, runs its module as `python -m` does, and ends as any interpreter.
That the programs start by themselves is seen wherever a service manager, a host or a shell starts them.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TextIO

_SUPPORT = Path(__file__).parent
_ROOT = _SUPPORT.parents[1]
_OURS = os.pathsep.join(map(str, (_ROOT / "lib", _SUPPORT, _ROOT)))
_LARGEST = 1 << 20
_DIE_WITH_PARENT = 1  # PR_SET_PDEATHSIG
# What packages that our programs import would import only once they run.
_LATE = ("cffi.cparser", "cryptography.hazmat.backends.openssl.backend", "typer._adapters")

# By the path on which they find modules.
_servers: dict[str, _Server] = {}
_one_at_a_time = threading.Lock()


class Process:
    """What subprocess.Popen is to its caller, for a process that is not his child but the server's."""

    def __init__(self, server: _Server, pid: int, args: Sequence[str]) -> None:
        self.args = args
        self.pid = pid
        self.returncode: int | None = None
        self.stdin: TextIO | None = None
        self.stdout: TextIO | None = None
        self._server = server
        self._fd = os.pidfd_open(pid)
        self._reaping = threading.Lock()

    def poll(self) -> int | None:
        return self._ended(0)

    def wait(self, timeout: float | None = None) -> int:
        """Return its exit status. Raises subprocess.TimeoutExpired."""
        if (status := self._ended(timeout)) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return status

    def send_signal(self, number: int) -> None:
        with self._reaping:
            if self.returncode is None:
                signal.pidfd_send_signal(self._fd, number)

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
                    self.returncode = self._server.ask({"reap": self.pid})
                    os.close(self._fd)
        return self.returncode


def ends(pidfd: int, seconds: float | None) -> bool:
    """Whether the process ends within so many seconds; None: wait until it does."""
    end = select.poll()
    end.register(pidfd, select.POLLIN)
    return bool(end.poll(None if seconds is None else seconds * 1000))


def start(module: str, words: Sequence[str], env: Mapping[str, str], files: tuple[int, int, int]) -> Process:
    """Run `python -m MODULE WORDS` with these as standard input, output and error."""
    with _one_at_a_time:
        path = env["PYTHONPATH"]
        if path not in _servers:
            _servers[path] = _Server(env)
    pid = _servers[path].ask({"module": module, "words": list(words), "env": dict(env)}, files)
    return Process(_servers[path], pid, [module, *words])


def environment(**more: str) -> dict[str, str]:
    """Return an environment in which our library and these programs are found. All who use this share one server."""
    return {**os.environ, "PYTHONPATH": _OURS, **more}


def converse(module: str, words: Sequence[str], env: Mapping[str, str], errors: int = 2) -> Process:
    """As start, with pipes to write to its standard input and to read its standard output from.

    `errors`: the file that its standard error goes to.
    """
    (its_input, our_output), (our_input, its_output) = os.pipe(), os.pipe()
    try:
        process = start(module, words, env, (its_input, its_output, errors))
    finally:
        os.close(its_input)
        os.close(its_output)
    process.stdin, process.stdout = os.fdopen(our_output, "w"), os.fdopen(our_input)
    return process


class Run:
    """Such a process whose output is collected. `stdin`: what it reads, or the file that it reads from."""

    def __init__(self, module: str, words: Sequence[str], env: Mapping[str, str], stdin: str | int = "") -> None:
        self._out, self._err = (tempfile.TemporaryFile("w+") for _ in range(2))  # noqa: SIM115  # end() closes them.
        with tempfile.TemporaryFile("w+") as typed:
            if isinstance(stdin, str):
                typed.write(stdin)
                typed.seek(0)
                stdin = typed.fileno()
            self._process = start(module, words, env, (stdin, self._out.fileno(), self._err.fileno()))

    def end(self, timeout_seconds: float) -> subprocess.CompletedProcess[str]:
        """Return what it came to. Raises subprocess.TimeoutExpired, and then it was killed."""
        with self._out, self._err:
            try:
                status = self._process.wait(timeout_seconds)
            finally:
                self._process.kill()
                self._process.wait()
            self._out.seek(0)
            self._err.seek(0)
            return subprocess.CompletedProcess(self._process.args, status, self._out.read(), self._err.read())


class _Server:
    """The process that imports modules, and forks. It ends when this one does, and its forks with it."""

    def __init__(self, env: Mapping[str, str]) -> None:
        self._socket, its = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._asking = threading.Lock()
        with its:
            command = [sys.executable, __file__, str(its.fileno())]
            self._process = subprocess.Popen(command, env=env, pass_fds=[its.fileno()])

    def ask(self, request: Mapping[str, object], files: Sequence[int] = ()) -> int:
        with self._asking:
            socket.send_fds(self._socket, [json.dumps(request).encode()], files)
            answer = self._socket.recv(_LARGEST)
        assert answer, "the process that forks has ended"
        return int(answer)

    def end(self) -> None:
        self._socket.close()
        self._process.wait()


@atexit.register
def _end_all() -> None:
    for server in _servers.values():
        server.end()


def _serve(control: socket.socket) -> tuple[str, list[str], dict[str, str]]:
    """Fork for every request. Returns in the forks, with what each is to do."""
    known: set[str] = set()
    while True:
        text, files, _, _ = socket.recv_fds(control, _LARGEST, 3)
        if not text:  # Whoever wanted processes is gone.
            os._exit(0)
        request = json.loads(text)
        if "reap" in request:
            _, status = os.waitpid(request["reap"], 0)
            control.send(str(os.waitstatus_to_exitcode(status)).encode())
            continue
        if request["module"] not in known:
            _import(request["module"])
            known.add(request["module"])
        server = os.getpid()
        pid = os.fork()
        if pid == 0:
            break
        for file in files:
            os.close(file)
        control.send(str(pid).encode())
    ctypes.CDLL(None).prctl(_DIE_WITH_PARENT, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != server:
        os._exit(1)
    control.close()
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    return request["module"], request["words"], request["env"]


def _import(module: str) -> None:
    importlib.import_module(module)
    if "controller.cli" in sys.modules:
        importlib.import_module("controller.hactl.app")
    for late in _LATE:
        if late.partition(".")[0] in sys.modules:
            with contextlib.suppress(ImportError):  # Another version has it elsewhere.
                importlib.import_module(late)
    gc.collect()
    gc.freeze()


def _main(control: int) -> None:
    sys.path[0] = os.getcwd()  # As with -m; the folder of this file is not the program's.
    module, words, environment = _serve(socket.socket(fileno=control))
    del sys.modules[module]  # It is to be the main module.
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell lets what it starts with & ignore it.
    os.environ.clear()
    os.environ.update(environment)
    sys.argv[1:] = words
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _main(int(sys.argv[1]))
