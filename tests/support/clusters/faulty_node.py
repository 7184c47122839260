"""Nodes in separate processes, the first of which has a disk that can fail."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from unittest import mock

from clusters.dqlite_nodes import Processes
from injection import faulty_disk
from system import preloaded


class WithFaultyDisk(Processes):
    """A cluster in which `disk` controls the faults on node 0's disk."""

    def __init__(self, folder: Path, count: int) -> None:
        super().__init__(folder, count)
        self.disk = faulty_disk.FaultyDisk(faulty_disk.compile_library(folder), self.directory(0))

    def start(self, index: int) -> None:
        # A fork of the fork server cannot preload a shared library.
        with mock.patch.object(preloaded, "converse", self._start_anew if index == 0 else preloaded.converse):
            super().start(index)

    def _start_anew(self, module: str, words: list[str], environment: dict[str, str]) -> subprocess.Popen[str]:
        line = [sys.executable, "-m", module, *words]
        pipe = subprocess.PIPE
        return subprocess.Popen(line, env=environment | self.disk.environment, stdin=pipe, stdout=pipe, text=True)
