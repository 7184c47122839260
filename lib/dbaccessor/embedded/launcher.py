"""The program that `launching` runs: `python launcher.py DIRECTORY`. It leaves a member behind, and exits at once.

It takes the directory's lock before it imports anything large, because all workers of a server may run it together.
It prints the member's pid, or 0 if the lock is taken. An error goes to stderr. Its stdin leads to the first client.

The member is no child of the program, so a program that waits for all its children does not wait for the member.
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

# The program's `sys.path`, and the files that the member must read. PYTHONPATH would also run a `sitecustomize` there.
VARIABLE: Final = "DBACCESSOR_LAUNCH"
# The member's stderr. It is empty unless the member has crashed.
CRASH_FILE: Final = "member.stderr"


def _main(state_dir: Path) -> None:
    search_path, needed = json.loads(os.environ.pop(VARIABLE))
    _import_package(search_path)
    from dbaccessor.standalone import sockets
    from dbaccessor.standalone.process import owner
    from dbaccessor.state import directory_lock

    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    with contextlib.ExitStack() as lock:
        try:
            owner.become(state_dir, needed)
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
    """Import the `dbaccessor` that this file is part of, whatever the path would find."""
    sys.path[:] = dict.fromkeys([*search_path, *sys.path])
    spec = importlib.util.spec_from_file_location("dbaccessor", Path(__file__).parents[1] / "__init__.py")
    assert spec is not None and spec.loader is not None
    sys.modules["dbaccessor"] = package = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(package)


def _redirect_streams(state_dir: Path) -> None:
    nothing = crash_file = os.open(os.devnull, os.O_RDWR)
    with contextlib.suppress(OSError):
        crash_file = os.open(state_dir / CRASH_FILE, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o600)
    for number, target in enumerate((nothing, nothing, crash_file)):
        os.dup2(target, number)
    faulthandler.enable(all_threads=False)


if __name__ == "__main__":
    _main(Path(sys.argv[1]))
