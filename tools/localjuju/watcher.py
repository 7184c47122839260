"""A run's outermost process: creates the namespaces, waits for the run to stop, and removes its files.

A run stops when its daemon exits, on a signal, or when the --die-with process exits. The watcher is the only process in
the machine's own namespaces. If it is killed, the kernel stops the run, because the run's pid 1 dies with its parent.
Only the files remain, and the next bootstrap or destroy removes them. When it is not run as root, the watcher first
makes itself root in a new user namespace.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import select
import shutil
import signal
import sys
from pathlib import Path

from localjuju import home as homes
from localjuju import init, namespaces


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--home", type=Path, required=True)
    parser.add_argument("--die-with", type=int, default=0)
    parser.add_argument("--keep-logs", type=Path)
    parser.add_argument("daemon_args", nargs="*")
    args = parser.parse_args()
    home = homes.Home(args.home)
    with home.lock() as acquired:
        if not acquired:
            print("another run is using this home directory", file=sys.stderr)
            return 1
        return _watch(home, args.die_with, args.keep_logs, args.daemon_args)


def _watch(home: homes.Home, die_with: int, keep_logs: Path | None, daemon_args: list[str]) -> int:
    signal_reader, signal_writer = os.pipe()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: os.write(signal_writer, b"!"))
    stop_fds = [signal_reader]
    if die_with:
        try:
            stop_fds.append(namespaces.pidfd_open(die_with))
        except ProcessLookupError:
            home.remove()
            return 0
    if os.geteuid() != 0:
        namespaces.become(0)
    pid, is_child = namespaces.fork_pid1()
    if is_child:
        init.main(home, daemon_args)
    run = homes.Run(watcher=os.getpid(), init=pid, init_started=homes.start_time(pid))
    home.write_run(run)
    stop_fds.append(namespaces.pidfd_open(pid))
    select.select(stop_fds, [], [])
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)  # Returns only when every process in its pid namespace is gone.
    if keep_logs:
        keep_logs.mkdir(parents=True, exist_ok=True)
        for log in (home.log, home.debug_log, home.cloud_log):
            if log.exists():
                shutil.copy(log, keep_logs / log.name)
    home.remove()
    return 0


if __name__ == "__main__":
    sys.exit(main())
