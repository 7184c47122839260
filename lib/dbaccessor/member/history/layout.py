"""The names and formats of the history's files (docs/reference/files.md).

Each Raft log that the member has had gets its own directory, so a replay never crosses a restore, a forced recovery or
a rejoin. It contains snapshots, the segments that follow them, and samples, which map times to log indexes.
"""

from __future__ import annotations

import hashlib
import math
import re
import struct
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft import file_format
from dbaccessor.state.identity import Identity

DIRECTORY: Final = "data-history"
COMPRESSED: Final = ".gz"
SAMPLE: Final = struct.Struct("<Qdd8x")  # The padding keeps each sample within one disk sector.
# A state counts as that of a time if it existed at most this much earlier.
MAX_AGE_SECONDS: Final = 1.0
_SNAPSHOT: Final = re.compile(r"snapshot-(\d+)")
_SEGMENT: Final = re.compile(r"(\d+)-(\d+)(?:\.gz)?")
_SAMPLES: Final = re.compile(r"samples-(\d+)")


class Sample(NamedTuple):
    """The log was committed up to `log_index` at the Unix time `since`, and no further at `until`.

    While the cluster is busy, `until` is slightly earlier than `since`. The state then existed between the two.
    """

    log_index: int
    since: float
    until: float

    def covers(self, time: float) -> bool:
        return self.since <= time <= self.until + MAX_AGE_SECONDS


class Segment(NamedTuple):
    """A segment of the Raft log. Its file may continue after `last` with entries that are not committed."""

    first: int
    last: int
    path: Path


@dataclass(frozen=True)
class Log:
    """The files in one log's directory, oldest first. The snapshot with index 0 is an empty file."""

    directory: Path
    snapshots: tuple[int, ...] = ()
    segments: tuple[Segment, ...] = ()
    sample_numbers: tuple[int, ...] = ()

    @staticmethod
    def of(directory: Path) -> Log:
        names = file_format.names(directory)
        return Log(
            directory,
            tuple(sorted(int(m[1]) for name in names if (m := _SNAPSHOT.fullmatch(name)))),
            tuple(sorted(Segment(int(m[1]), int(m[2]), directory / n) for n in names if (m := _SEGMENT.fullmatch(n)))),
            tuple(sorted(int(m[1]) for name in names if (m := _SAMPLES.fullmatch(name)))),
        )

    def snapshot_file(self, index: int) -> Path:
        return self.directory / f"snapshot-{index}"

    def segment_file(self, first: int, last: int) -> Path:
        return self.directory / f"{first}-{last}"

    def samples_file(self, number: int) -> Path:
        return self.directory / f"samples-{number}"

    def end_after(self, snapshot: int) -> int:
        """Return the last index that the segments reach from this snapshot without a gap."""
        end = snapshot
        for segment in self.segments:
            if segment.first <= end + 1:
                end = max(end, segment.last)
        return end

    def samples(self, number: int, start: float = -math.inf, end: float = math.inf) -> list[Sample]:
        """Return the samples in one file, or none if it has been deleted, or has none near this period."""
        try:
            content = self.samples_file(number).read_bytes()
        except FileNotFoundError:
            return []
        whole = memoryview(content)[: len(content) - len(content) % SAMPLE.size]
        times = whole.cast("d")
        if not whole or min(times[1::4]) > end or max(times[2::4]) + MAX_AGE_SECONDS < start:
            return []
        samples = map(Sample._make, SAMPLE.iter_unpack(whole))
        # A power cut may have left zeros, and the evidence for a sample may have been too old.
        return [sample for sample in samples if sample.log_index and sample.covers(sample.since)]


def logs(state_dir: Path) -> list[Log]:
    """Return all logs in the history, oldest first."""
    home = state_dir / DIRECTORY
    return sorted((Log.of(home / name) for name in file_format.names(home)), key=lambda log: log.sample_numbers[:1])


def directory_of(state_dir: Path, identity: Identity) -> Path:
    """Return the directory for the log of this node. An epoch's tag can come from a backup, so it is no safe name."""
    return state_dir / DIRECTORY / hashlib.sha256(f"{identity.epoch} {identity.dqlite_id}".encode()).hexdigest()[:16]


def continues(live: file_format.Listing, end: int) -> bool:
    """Return whether the node's own log still has the entries after this index."""
    return (live.closed[0][0] if live.closed else live.snapshot[1] + 1) <= end + 1
