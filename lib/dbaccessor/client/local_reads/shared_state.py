"""The protocol between the applier, which writes the replica, and the programs of its machine, which read it.

Both sides share a subdirectory of the state directory. It contains the replica's files, and a Unix socket on which the
applier listens. A program that connects gets an `Offer`, with the file descriptor of a `SharedState`. The program can
then send two kinds of request, and the applier answers each with YES or NO.

A program and its member may have different versions, so the names and formats in this module must not change.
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
SOCKET: Final = "keeper-1.socket"  # The number is the version of this protocol.
MAX_MESSAGE_BYTES: Final = 1 << 16

# The first request asks the applier to advance the replica. It consists of this prefix, a term, and a log index that
# the leader of that term has applied. The response is always YES, and only `SharedState.position` shows how far the
# replica has advanced.
ADVANCE_MARK: Final = b">"
ADVANCE: Final = struct.Struct("<cQQ")
# The second request asks whether a database's files are intact. It consists of this prefix and the database name.
CHECK_MARK: Final = b"?"
YES: Final = b"y"
NO: Final = b"n"

# The shared memory consists of two 64-bit words.
_POSITION_WORD: Final = 0
_TERM_WORD: Final = 1  # It holds the term plus one, so that 0 can stand for a stopped node.
_STATE_BYTES: Final = 16

# The size of a file, and the time of its last change. Every write to the file changes its stamp. A program that
# finds a new stamp sends the second request, because only the applier knows whether the write was its own.
Stamp = tuple[int, int]


class Offer(msgspec.Struct, frozen=True):
    """The applier's description of the replica that programs may read.

    - `folder`: the subdirectory of FOLDER that contains the files
    - `cluster_uuid`, `epoch` and `name`: the identity of the node from whose log the replica is built
    - `voters`: the names of the cluster's voters. The applier withdraws the offer before they change.
    """

    folder: str
    cluster_uuid: str
    epoch: Epoch
    name: str
    voters: frozenset[str]


def file_of(folder: Path, database: str) -> Path:
    """Return the path of a database's SQLite file in the replica directory."""
    return folder / f"{database}.sqlite"


def stamp_of(path: Path | str) -> Stamp:
    """Return the current stamp of a file. Raises OSError."""
    status = os.stat(path)  # noqa: PTH116
    return status.st_size, status.st_mtime_ns


def new_descriptor() -> int:
    """Create the memory for a SharedState, and return its file descriptor.

    The memory is not backed by a file on disk, so neither a reboot nor a full disk can leave incorrect values in it.
    """
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("dbaccessor-replica")
    else:  # This Python was built for an old glibc, as conda's is.
        descriptor = os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)
    try:
        os.write(descriptor, bytes(_STATE_BYTES))
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


class SharedState:
    """Two numbers in shared memory, with which a program checks that the replica is fresh enough for a read.

    Only the member's process writes them. They need no lock, because each word is read and written as a whole.
    """

    def __init__(self, descriptor: int) -> None:
        self._words = memoryview(mmap.mmap(descriptor, _STATE_BYTES)).cast("Q")

    @property
    def position(self) -> int:
        """The index of the last log entry in the replica. It is 0 once the offer is withdrawn, and then stays 0."""
        return self._words[_POSITION_WORD]

    @position.setter
    def position(self, index: int) -> None:
        self._words[_POSITION_WORD] = index

    @property
    def newest_term(self) -> int:
        """The newest Raft term that the member's proxy has seen. It is -1 once the member's node has stopped."""
        return self._words[_TERM_WORD] - 1

    def show_term(self, report: TermReport | None) -> None:
        """Update `newest_term`. `report` is None if the node has stopped."""
        self._words[_TERM_WORD] = 0 if report is None else report.newest + 1
