"""What the applier and the programs of a machine share: a folder, a socket, and two words in memory.

The applier sends each caller an Offer, with the descriptor of the SharedState. It answers each request with YES or NO.
"""

from __future__ import annotations

import mmap
import os
import struct
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.epoch import Epoch
from dbaccessor.network.raft_terms import TermReport

FOLDER: Final = "read-copy"
SOCKET: Final = "keeper-1.socket"  # A program and its member may differ in version. The number is that of this format.
MAX_MESSAGE_BYTES: Final = 1 << 16
YES = b"y"
NO = b"n"
# Asks to advance the copy: a term, and an index that its leader has applied.
ADVANCE: Final = struct.Struct("<cQQ")
ADVANCE_MARK: Final = b">"
# Asks whether the files of a database are still the applier's. The database's name follows.
CHECK_MARK: Final = b"?"
_STATE_BYTES: Final = 16


class Offer(msgspec.Struct, frozen=True):
    """A copy in `folder`, from the log of the node `name`. It is withdrawn before its `voters` change."""

    folder: str
    cluster_uuid: str
    epoch: Epoch
    name: str
    voters: frozenset[str]


def file_of(folder: Path, database: str) -> Path:
    return folder / f"{database}.sqlite"


def stamp_of(path: Path | str) -> tuple[int, int]:
    """Return a value that changes with each write to the file. Raises OSError."""
    status = os.stat(path)  # noqa: PTH116
    return status.st_size, status.st_mtime_ns


def new_descriptor() -> int:
    """Return memory for a SharedState. It has no file, so that neither a reboot nor a full disk leaves a wrong one."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("dbaccessor-board")
    else:  # This Python was built for an old glibc, as conda's is.
        descriptor = os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)
    try:
        os.write(descriptor, bytes(_STATE_BYTES))
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


class SharedState:
    """The copy's position and the member's newest term, in shared memory.

    Only the member's process writes. Each word is read and written as a whole.
    """

    def __init__(self, descriptor: int) -> None:
        self._words = memoryview(mmap.mmap(descriptor, _STATE_BYTES)).cast("Q")

    @property
    def position(self) -> int:
        """The copy has all entries up to this index. 0 for good once the offer is withdrawn."""
        return self._words[0]

    @position.setter
    def position(self, index: int) -> None:
        self._words[0] = index

    @property
    def newest_term(self) -> int:
        """The newest term that the member's proxy has seen. -1 once its node has stopped."""
        return self._words[1] - 1

    def show_term(self, report: TermReport | None) -> None:
        self._words[1] = 0 if report is None else report.newest + 1
