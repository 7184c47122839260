"""Keeps `writer.py` running on the machine of every unit, and collects the rows that the cluster has acknowledged."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

_PROGRAM = Path(__file__).with_name("writer.py").read_text()


class Writers:
    """Runs one writer per unit. `command` returns the command line that runs a program on a unit's machine."""

    def __init__(self, command: Callable[[str, Sequence[str]], list[str]]) -> None:
        self._command = command
        self._running: dict[str, tuple[subprocess.Popen[str], threading.Thread]] = {}
        self.acknowledged: list[str] = []

    def run_on(self, units: Iterable[str]) -> None:
        """Start a writer on each of these units that has none. A writer exits when its machine goes down."""
        for unit in units:
            if unit in self._running and self._running[unit][0].poll() is None:
                continue
            self._stop_writer(unit)
            command = self._command(unit, ["python3", "-c", _PROGRAM])
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
            process = subprocess.Popen(command, text=True, **pipes)
            reader = threading.Thread(target=self._collect, args=(process,), daemon=True)
            reader.start()
            self._running[unit] = process, reader

    def stop(self) -> None:
        for unit in list(self._running):
            self._stop_writer(unit)

    def _collect(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            if line.endswith("\n"):  # A power cut can tear the last line.
                self.acknowledged.append(line.strip())

    def _stop_writer(self, unit: str) -> None:
        if unit not in self._running:
            return
        process, reader = self._running.pop(unit)
        process.stdin.close()
        try:
            process.wait(timeout=10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        reader.join(timeout=10)
