"""The model's log in Juju's line format. It collects juju-log messages, hook output and agent messages."""

from __future__ import annotations

import collections
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

_MAX_RECORDS = 50_000
LEVELS = ("TRACE", "DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL")


@dataclass(frozen=True)
class Record:
    number: int
    when: float
    unit: str  # "" means the model itself.
    level: str
    source: str
    message: str

    def line(self) -> str:
        entity = "controller-0" if not self.unit else "unit-" + self.unit.replace("/", "-")
        module = f"unit.{self.unit}.{self.source}" if self.unit else f"localjuju.{self.source}"
        clock = time.strftime("%H:%M:%S", time.localtime(self.when))
        return f"{entity}: {clock} {self.level} {module} {self.message}"


class DebugLog:
    """Keeps the newest records in memory, and writes all of them to the file."""

    def __init__(self, path: Path, clock: Callable[[], float] = time.time) -> None:
        self._records: collections.deque[Record] = collections.deque(maxlen=_MAX_RECORDS)
        self._file = path.open("a", buffering=1)
        self._clock = clock
        self._next = 1

    def close(self) -> None:
        self._file.close()

    def add(self, unit: str, level: str, source: str, message: str) -> None:
        level = level.upper() if level.upper() in LEVELS else "INFO"
        for line in message.splitlines() or [""]:
            record = Record(self._next, self._clock(), unit, level, source, line)
            self._next += 1
            self._records.append(record)
            self._file.write(record.line() + "\n")

    def since(self, number: int, unit: str = "", level: str = "TRACE") -> Iterator[Record]:
        """Yield the records after `number` with at least this level. If `unit` is given, yield only its records."""
        min_level = LEVELS.index(level)
        for record in self._records:
            if record.number > number and LEVELS.index(record.level) >= min_level and unit in ("", record.unit):
                yield record
