"""Runs a command, and adds the lines that .venv's processes execute in the meantime to `.coverage`."""

from __future__ import annotations

import collections
import contextlib
import json
import select
import shutil
import socket
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

import coverage

from line_coverage import probe

ROOT = Path(__file__).parents[2]

_QUIET_SECONDS = 1


@contextlib.contextmanager
def _probing() -> Iterator[socket.socket]:
    """Install the probe in .venv, and yield the socket that it reports to. localjuju's units use .venv too."""
    address = Path(sys.prefix, "coverage.socket")
    module = Path(sysconfig.get_path("purelib"), "_coverage_probe.py")
    starter = module.with_suffix(".pth")
    address.unlink(missing_ok=True)
    try:
        with socket.create_server(str(address), family=socket.AF_UNIX, backlog=socket.SOMAXCONN) as listener:
            address.chmod(0o666)  # Some tests run a member as another user.
            shutil.copy(probe.__file__, module)
            starter.write_text(f"import {module.stem}; {module.stem}.start({str(address)!r})\n")
            yield listener
    finally:
        for file in (starter, module, address):
            file.unlink(missing_ok=True)


def _receive(listener: socket.socket, command: subprocess.Popen[bytes]) -> Iterator[tuple[str, list[int]]]:
    """Yield each reported file's name and lines, until the command has exited and no report is pending."""
    while (readable := select.select([listener], [], [], _QUIET_SECONDS)[0]) or command.poll() is None:
        if readable:
            connection, _ = listener.accept()
            connection.settimeout(_QUIET_SECONDS)
            # A test may kill or freeze a process in the middle of its report.
            with connection, connection.makefile("rb") as report, contextlib.suppress(OSError, ValueError):
                yield from json.load(report)


def main() -> int:
    names = {str(file): probe.identify(file) for folder in ("src", "lib") for file in (ROOT / folder).rglob("*.py")}
    executed = collections.defaultdict[str, set[int]](set)
    with _probing() as listener, subprocess.Popen(sys.argv[1:]) as command:
        for name, lines in _receive(listener, command):
            executed[name].update(lines)
    data = coverage.CoverageData(ROOT / ".coverage")
    data.read()
    data.add_lines({path: executed[name] for path, name in names.items()})
    return command.returncode


if __name__ == "__main__":
    sys.exit(main())
