"""Chooses when a node takes its next snapshot, and how much of its log it keeps, by bytes as well as by entries.

libdqlite only counts entries. A node that starts or joins applies all entries after the snapshot in one call, and
processes no messages meanwhile. It also loads all retained entries into memory. A thousand large transactions can take
gigabytes.

| | by entries | by bytes | by bytes, if that is less |
|---|---|---|---|
| a snapshot is due after | 1,024 to 6,144 | 32 MiB, or a quarter of the state | 8 MiB, or twice the state |
| the log keeps at most | 8,192 | 128 MiB, or half of the state | 16 MiB, or four times the state |

In each cell, the larger value counts. The last column keeps a small member small: its snapshot is cheap to write, and
cheaper to send than a long log.

These settings are derived from the files, so they react too late for a burst or a large transaction. The engine
therefore also limits the log itself, to 64 MiB plus half of the state, regardless of the counts.

The engine replays entries cheaply, so it waits for 64 of them per MiB of state. Even single-page entries then reach the
byte threshold first. With jitter, the limit of 6,144 leaves fewer than 8,192 entries after the snapshot.

Each node adds random jitter to both intervals, so that the members do not all write a snapshot at the same time. The
log reaches back to the previous snapshot, which `salvage` needs if the newest one is damaged. A follower that is
further behind gets the snapshot, or copies the files if that is too large for one message (`workarounds.data_copy`).
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft import file_format, snapshot_file
from dbaccessor.dqlite.raft.file_format import Listing

# The library's defaults.
MIN_ENTRIES: Final = 1024
MAX_KEPT_ENTRIES: Final = 8192

_ENTRIES_PER_MIB: Final = 64
MIN_BYTES: Final = 32 << 20
MIN_KEPT_BYTES: Final = 128 << 20
_SMALL_BYTES: Final = 8 << 20
# Even a healthy follower is a few entries behind, however large they are.
_MIN_KEPT_ENTRIES: Final = 16


class Pace(NamedTuple):
    """The library takes a snapshot `threshold` entries after the last one, and keeps `trailing` entries before it."""

    threshold: int
    trailing: int


@dataclass(frozen=True)
class Sizes:
    """A node's files. `segments` has the first index, the last index and the bytes of each closed one, oldest first.

    `writing_index` is the index of the snapshot that the node is writing, 0 for none.
    """

    snapshot_index: int = 0
    state_bytes: int = 0
    segments: tuple[tuple[int, int, int], ...] = ()
    writing_index: int = 0


def measure(directory: Path) -> Sizes:
    """Return the sizes of the files in `directory`. Raises OSError, including if the node deletes a file meanwhile."""
    writing_index = file_format.unfinished_snapshot(directory)
    listing = Listing.of(directory)
    _, index, _, name = listing.snapshot
    segments = tuple((first, last, (directory / name).stat().st_size) for first, last, name in listing.closed)
    return Sizes(index, snapshot_file.state_bytes(directory / name) if name else 0, segments, writing_index)


def choose(sizes: Sizes, spread: float) -> Pace:
    """Return the settings for a node with these files. `spread` is the node's random number, from 0 to 1."""
    entries = min(max(MIN_ENTRIES, (sizes.state_bytes >> 20) * _ENTRIES_PER_MIB), MAX_KEPT_ENTRIES * 3 // 4)
    threshold = int(entries * (1 + spread / 4))
    recent = [segment for segment in sizes.segments if segment[0] > sizes.snapshot_index]
    due_bytes = min(max(MIN_BYTES, sizes.state_bytes // 4), _small_interval_bytes(sizes))
    excess_bytes = sum(size for *_, size in recent) - due_bytes * (1 + spread / 2)
    if excess_bytes >= 0 and not sizes.writing_index:
        first, last, size = recent[-1]
        # Members often reach the threshold in the same segment. Unless the snapshot is small, each waits for a random
        # fraction of one more segment.
        is_staggered = due_bytes >= MIN_BYTES and excess_bytes < size
        delay = int(spread * (last - first)) if is_staggered else 0
        # Without a delay, the next entry starts a snapshot. So would 1, but then a second one could follow immediately.
        threshold = min(threshold, last + delay - sizes.snapshot_index)
    return Pace(threshold, _trailing(sizes, sizes.writing_index or sizes.snapshot_index + threshold))


def _small_interval_bytes(sizes: Sizes) -> int:
    return max(_SMALL_BYTES, 2 * sizes.state_bytes)


def _trailing(sizes: Sizes, next_index: int) -> int:
    """Return how many entries to keep before a snapshot at `next_index`. Never 0, which would drop the whole log."""
    remaining_bytes = min(max(MIN_KEPT_BYTES, sizes.state_bytes // 2), 2 * _small_interval_bytes(sizes))
    # The snapshot may come later than planned, because the entries of the open segment are not counted.
    to_previous = (next_index - sizes.snapshot_index) * 3 // 2
    for first, _, size in reversed(sizes.segments):
        remaining_bytes -= size
        if remaining_bytes <= 0 and first <= sizes.snapshot_index + 1:
            return min(max(_MIN_KEPT_ENTRIES, to_previous, next_index - first + 1), MAX_KEPT_ENTRIES)
    return MAX_KEPT_ENTRIES
