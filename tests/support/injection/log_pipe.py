"""A log whose reader can stall or exit, like journald or a container runtime."""

from __future__ import annotations

import contextlib
import os
import select
import threading
from collections.abc import Iterator
from pathlib import Path


class LogPipe:
    """A context manager that copies a pipe to `file`. Open `path` to write to the pipe."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._read_end, self._write_end = os.pipe()
        self.path = Path(f"/proc/self/fd/{self._write_end}")
        self._start_reader()

    def __enter__(self) -> LogPipe:
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_reader()
        os.close(self._read_end)
        os.close(self._write_end)

    def text(self) -> str:
        """Return what has been read so far."""
        return self._file.read_text(errors="replace")

    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        """Stop reading, and fill the pipe with NUL bytes, which the file omits."""
        self._stop_reader()
        # Opening the pipe again leaves the other writers in blocking mode.
        filler = os.open(self.path, os.O_WRONLY | os.O_NONBLOCK)
        for size in (select.PIPE_BUF, 1):
            with contextlib.suppress(BlockingIOError):
                while os.write(filler, bytes(size)):
                    pass
        os.close(filler)
        try:
            yield
        finally:
            self._start_reader()

    @contextlib.contextmanager
    def without_reader(self) -> Iterator[None]:
        """Close the read end, so that writes fail with EPIPE."""
        self._stop_reader()
        os.close(self._read_end)
        try:
            yield
        finally:
            self._read_end = os.open(self.path, os.O_RDONLY)
            self._start_reader()

    def _start_reader(self) -> None:
        self._file.touch()
        self._stopping = threading.Event()
        self._reader = threading.Thread(target=self._copy, daemon=True)
        self._reader.start()

    def _stop_reader(self) -> None:
        self._stopping.set()
        self._reader.join()

    def _copy(self) -> None:
        poller = select.poll()
        poller.register(self._read_end, select.POLLIN)
        with self._file.open("ab", buffering=0) as file:
            while (has_data := poller.poll(20)) or not self._stopping.is_set():
                if has_data:
                    file.write(os.read(self._read_end, 1 << 16).replace(b"\0", b""))
