"""Fails or delays another process's disk calls under one directory. `faulty_disk.c` is the other half."""

from __future__ import annotations

import collections
import ctypes
import enum
import re
import subprocess
from dataclasses import dataclass
from mmap import mmap
from pathlib import Path

KINDS = frozenset({"allocate", "complete", "create", "rename", "submit", "sync", "truncate", "unlink", "write"})
# The parts of a file's name that differ from run to run.
_VARYING = re.compile(r"(?<=tmp-)\w{6}$|(?<=#).*|\b[0-9a-f]{8,}\b|\d+")


class Spread(enum.IntEnum):
    """Which calls a fault hits after its first one."""

    ONE_CALL = 0
    SAME_CALLS = 1
    ALL_CALLS = 2


@dataclass(frozen=True)
class Fault:
    """A fault that starts at a call matching `pattern`, such as "rename */open-*", after skipping `skip` matches."""

    pattern: str
    error: int = 0
    delay_ms: int = 0
    skip: int = 0
    spread: Spread = Spread.SAME_CALLS


class _Rule(ctypes.Structure):
    _NUMBERS = ("is_on", "hits", "skip", "error", "delay_ms", "spread", "is_tracing", "aio_error")
    _fields_ = (*((name, ctypes.c_int32) for name in _NUMBERS), ("pattern", ctypes.c_char * 128))


def compile_library(folder: Path) -> Path:
    library = folder / "faulty_disk.so"
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return library


class FaultyDisk:
    """Controls the disk of processes that run with `environment`. Its own two files are next to `folder`."""

    def __init__(self, library: Path, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        self.environment = {"LD_PRELOAD": str(library), "FAULTY_DISK": str(folder)}
        self._trace = Path(f"{folder}.trace")
        self._trace.touch()
        with Path(f"{folder}.rule").open("w+b") as file:
            file.truncate(ctypes.sizeof(_Rule))
            self._rule = _Rule.from_buffer(mmap(file.fileno(), 0))

    @property
    def hits(self) -> int:
        return self._rule.hits

    def begin(self, fault: Fault) -> None:
        rule = self._rule
        rule.pattern, rule.skip, rule.spread = fault.pattern.encode(), fault.skip, fault.spread
        rule.error, rule.delay_ms, rule.hits = fault.error, fault.delay_ms, 0
        rule.is_on = True

    def repair(self) -> None:
        """End the fault, and release any calls that it is currently delaying."""
        self._rule.is_on = self._rule.delay_ms = 0

    def refuse_aio(self, error: int) -> None:
        """Make io_setup fail with this error, or succeed again if it is 0."""
        self._rule.aio_error = error

    def begin_trace(self) -> None:
        self._trace.write_text("")
        self._rule.is_tracing = True

    def end_trace(self) -> collections.Counter[str]:
        """Stop tracing, and return how often each call pattern has occurred since `begin_trace`."""
        self._rule.is_tracing = False
        return collections.Counter(_VARYING.sub("*", line) for line in self._trace.read_text().splitlines())
