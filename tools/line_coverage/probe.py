"""The probe that runs in every .venv process. It is copied there as a single file, so it imports none of our code."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import signal
import sys
import threading
import zlib

# These names keep the real functions in a test that uses gevent or a fake clock.
from _socket import AF_UNIX, socket
from _thread import start_new_thread
from collections.abc import Callable
from pathlib import Path
from time import sleep
from typing import Any

_INTERVAL_SECONDS = 0.2
_SEND_SECONDS = 10
_PRODUCT = ("*/dbaccessor/*", "*/controller/*", "*/charms/*", "*/src/*")


def identify(file: Path) -> str:
    """Return an identifier that is the same for a unit's copy of the file, but differs between versions of it."""
    return f"{file.parent.name}/{file.name} {zlib.crc32(file.read_bytes())}"


class _Sender:
    def __init__(self, address: str, lines: dict[str, set[int]]) -> None:
        self._address = address
        self._lines = lines
        self._names: dict[str, str] = {}
        self._sent_counts: dict[str, int] = {}
        self._repeating_pid: int | None = None

    def send(self) -> None:
        """Send the lines of each file that has newly executed lines."""
        updated = {}
        for path, lines in self._lines.copy().items():
            if len(lines) > self._sent_counts.get(path, 0):
                with contextlib.suppress(OSError):
                    self._names[path] = self._names.get(path) or identify(Path(path))
                    updated[path] = list(lines)
        if updated and _deliver(self._address, [(self._names[path], lines) for path, lines in updated.items()]):
            self._sent_counts |= {path: len(lines) for path, lines in updated.items()}

    def keep_sending(self) -> None:
        if self._repeating_pid != os.getpid() and "dbaccessor" in sys.modules:
            self._repeating_pid = os.getpid()
            start_new_thread(self._repeat, ())

    def _repeat(self) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        while True:
            sleep(_INTERVAL_SECONDS)
            self.send()


def _deliver(address: str, files: list[tuple[str, list[int]]]) -> bool:
    with contextlib.suppress(OSError), contextlib.closing(socket(AF_UNIX)) as connection:
        connection.settimeout(_SEND_SECONDS)
        connection.connect(address)
        connection.sendall(json.dumps(files).encode())
        return True
    return False


def _call_before(owner: object, name: str, callback: Callable[[], None]) -> None:
    original = getattr(owner, name)

    def wrapper(*arguments: Any) -> Any:
        callback()
        return original(*arguments)

    setattr(owner, name, wrapper)


def start(address: str) -> None:
    """Measure this process and its forks. Do nothing if the run that listened at `address` was killed."""
    if not _deliver(address, []):
        return
    import coverage

    if coverage.Coverage.current():  # Python reads a .pth file more than once.
        return
    measurement: Any = coverage.Coverage(data_file=None, config_file=False, include=_PRODUCT, omit="*/tests/*")
    measurement.start()
    # The public `get_data` goes through sqlite3, which some tests redirect to a cluster.
    sender = _Sender(address, measurement._collector.data)
    atexit.register(sender.send)
    _call_before(os, "_exit", sender.send)
    _call_before(os, "execv", sender.send)
    # Do not add a thread to a single-threaded process, because it may need to enter a namespace.
    _call_before(threading.Thread, "start", sender.keep_sending)
