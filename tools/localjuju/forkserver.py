"""Starts Python programs as forks of one process that has already imported the packages that they share.

Imports are most of the cost of a short program. `python -m localjuju.forkserver SOCKET MODULE,…` imports the modules
once. Each connection to the socket then asks for one program (`localjuju.forks`). The program starts as with
`python SCRIPT` or `python -m MODULE`: it has its own arguments, environment, files, limits and namespaces, and imports
the modules of its own directories.

A fork inherits whatever the interpreter fixed at startup: the hash seed, sys.prefix, sys.flags and the library search
path.

Other programs can build a server of their own from `serve` and `run`.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import gc
import importlib
import os
import runpy
import select
import signal
import site
import socket
import struct
import sys
import threading
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import NoReturn

from localjuju import forks, namespaces


def serve(connections: Generator[socket.socket, None, None]) -> forks.Program:
    """Fork for each connection, and exit after the last one. Returns only in a child, with the program to `run`.

    The generator may import modules for later forks. Each child closes it, so that it can release the server's files.
    """
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Forks report their own exit, so the server does not wait for them.
    for connection in connections:
        if os.fork() == 0:
            break
        connection.close()
    else:
        os._exit(0)
    connections.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    with connection:
        try:
            program, files = forks.receive(connection)
            if program.detached:
                _fork_detached(connection)
            else:
                _fork_supervised(connection, program.host, files)
        except (OSError, EOFError) as error:  # The host is going down, or the caller has disconnected.
            print(f"fork failed: {error!r}", file=sys.stderr, flush=True)
            os._exit(1)
    _configure(program, files)
    return program


def preload(modules: Iterable[str]) -> None:
    """Import modules for all later forks."""
    for name in modules:
        importlib.import_module(name.strip())
    gc.collect()
    gc.freeze()  # Otherwise the collector would write to every shared page, and so force a copy of it.


def _fork_supervised(connection: socket.socket, host: int | None, files: list[int]) -> None:
    """Fork on the host, and return only in the child.

    The parent kills the child if the caller disconnects, and reports the child's exit status.
    """
    if host is not None:
        namespaces.enter(host)
    child = os.fork()
    if child == 0:
        namespaces.die_with_parent()
        return
    for file in files:
        os.close(file)
    pidfd = namespaces.pidfd_open(child)
    if host is None:
        socket.send_fds(connection, [str(child).encode()], [pidfd])
    ready, _, _ = select.select([pidfd, connection.fileno()], [], [])
    if pidfd not in ready:
        os.kill(child, signal.SIGKILL)
    _, status = os.waitpid(child, 0)
    with contextlib.suppress(OSError):
        connection.send(str(os.waitstatus_to_exitcode(status)).encode())
    os._exit(0)


def _fork_detached(connection: socket.socket) -> None:
    """Double-fork on the caller's host, and return only in the grandchild, once the host's pid 1 has adopted it."""
    caller, _, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    namespaces.enter(caller)
    if child := os.fork():
        os.waitpid(child, 0)
        os._exit(0)
    parent = namespaces.pidfd_open(os.getpid())
    if os.fork():
        os._exit(0)
    select.select([parent], [], [])  # The program must see pid 1 as its parent.
    os.close(parent)
    os.setsid()
    connection.send(str(os.getpid()).encode())


def _configure(program: forks.Program, files: list[int]) -> None:
    """Give this process the program's files, directory, limits and environment."""
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    os.chdir(program.folder)
    if program.umask is not None:
        os.umask(program.umask)
    forks.apply_limits(program.limits, program.nice)
    os.environ.clear()
    os.environ.update(program.environment)
    if "PYTHONUNBUFFERED" in program.environment:
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]


def _set_command_line(command: bytes) -> None:
    """Overwrite the memory from which the kernel reads /proc/self/cmdline."""
    start, end = map(int, Path("/proc/self/stat").read_text().rpartition(")")[2].split()[45:47])
    ctypes.memmove(start, command[: end - start - 1].ljust(end - start, b"\0"), end - start)


def run(program: forks.Program, folders: list[str]) -> int:
    """Run the program as the main module, and return its exit status. `folders` is sys.path after its first entry."""
    sys.executable, *words = program.argv
    is_module = words[0] == "-m"
    sys.argv = words[1:] if is_module else words
    sys.path[:] = [program.folder if is_module else str(Path(words[0]).parent), *folders]
    try:
        if is_module:
            runpy.run_module(words[1], run_name="__main__", alter_sys=True)
        else:
            runpy.run_path(words[0], run_name="__main__")
    except Exception as error:  # noqa: BLE001 - Print it as an interpreter does, without this file's frames.
        frames = error.__traceback__
        while frames and any(frames.tb_frame.f_globals is namespace for namespace in (globals(), vars(runpy))):
            frames = frames.tb_next
        sys.excepthook(type(error), error.with_traceback(frames), frames)
        return 1
    except SystemExit as system_exit:
        if system_exit.code is None or isinstance(system_exit.code, int):
            return system_exit.code or 0
        print(system_exit.code, file=sys.stderr)
        return 1
    return 0


def _exit(status: int) -> NoReturn:
    """Exit as an interpreter does, but without finalizing the modules, which would copy all shared pages."""
    threading._shutdown()  # type: ignore[attr-defined]  # These two are what multiprocessing calls in its forks, too.
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(status & 0xFF)


def _accept(listener: socket.socket) -> Generator[socket.socket, None, None]:
    with listener:
        listener.setblocking(True)
        while True:
            yield listener.accept()[0]


def _main() -> NoReturn:
    """Run the fork server for a run's hosts. localjuju's own modules are removed from each forked program."""
    # sys.path begins with the server's working directory and PYTHONPATH.
    del sys.path[: 1 + len(os.environ["PYTHONPATH"].split(":"))]
    # Restore any directory that is also in a .pth file (editable installs): it was listed only once.
    site.addsitepackages(None)
    sys_path = sys.path.copy()
    preload(sys.argv[2].split(","))
    program = serve(_accept(socket.socket(fileno=int(sys.argv[1]))))
    _set_command_line(b"\0".join(map(os.fsencode, program.argv)))
    for name in [name for name in sys.modules if name.partition(".")[0] == __package__]:
        del sys.modules[name]
    extras = [folder for folder in program.environment.get("PYTHONPATH", "").split(":") if folder]
    # A directory from a .pth file counts only if it exists on this host.
    _exit(run(program, extras + [folder for folder in sys_path if folder.endswith(".zip") or Path(folder).exists()]))


if __name__ == "__main__":
    _main()
