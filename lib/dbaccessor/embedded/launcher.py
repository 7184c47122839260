"""Forks a member and exits immediately. `launching` runs it as `python launcher.py DIRECTORY`.

It acquires the directory's lock before importing anything large, because all of a server's workers may run it
concurrently. It prints the member's pid, or 0 if the lock is already held. Errors go to stderr, and stdin is connected
to the first client. The member is not a child of the program, so a program that waits for all its children does not
wait for the member.
"""

from __future__ import annotations

import contextlib
import faulthandler
import importlib.util
import json
import os
import signal
import socket
import sys
from pathlib import Path
from typing import Final

# Passes the program's `sys.path` and the files that the member must be able to read. PYTHONPATH is not used, because it
# would also run any `sitecustomize` on that path.
VARIABLE: Final = "DBACCESSOR_LAUNCH"
# The member's stderr. It is empty unless the member has crashed.
CRASH_FILE: Final = "member.stderr"


def _main(state_dir: Path) -> None:
    search_path, required_files = json.loads(os.environ.pop(VARIABLE))
    _import_package(search_path)
    from dbaccessor.standalone import sockets
    from dbaccessor.standalone.process import owner
    from dbaccessor.state import directory_lock

    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    with contextlib.ExitStack() as lock:
        try:
            owner.become(state_dir, required_files)
            state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            lock.enter_context(directory_lock.sole_owner(state_dir, sockets.LOCK))
            listener = sockets.listen(state_dir, lock)
            if pid := os.fork():
                os.write(1, b"%d" % pid)
                os._exit(0)
        except directory_lock.Owned:
            os.write(1, b"0")
            return
        except OSError as error:
            sys.exit(str(error))
        first_client = socket.socket(fileno=os.dup(0))
        _redirect_streams(state_dir)
        from dbaccessor.standalone.process import member

        member.run_for_clients(state_dir, lock, listener, first_client)


def _import_package(search_path: list[str]) -> None:
    """Import the `dbaccessor` package that contains this file, regardless of what is on the search path."""
    sys.path[:] = dict.fromkeys([*search_path, *sys.path])
    spec = importlib.util.spec_from_file_location("dbaccessor", Path(__file__).parents[1] / "__init__.py")
    assert spec is not None and spec.loader is not None
    sys.modules["dbaccessor"] = package = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(package)


def _redirect_streams(state_dir: Path) -> None:
    devnull = crash_file = os.open(os.devnull, os.O_RDWR)
    with contextlib.suppress(OSError):
        crash_file = os.open(state_dir / CRASH_FILE, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o600)
    for fd, target in enumerate((devnull, devnull, crash_file)):
        os.dup2(target, fd)
    faulthandler.enable(all_threads=False)


if __name__ == "__main__":
    _main(Path(sys.argv[1]))
