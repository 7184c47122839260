"""Adds the node's files to the history as hard links, which copy nothing, and deletes the oldest. Methods block."""

from __future__ import annotations

import datetime
import gzip
import math
import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft import snapshot_file
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.member.history import layout, moments
from dbaccessor.member.history.layout import Log, Sample, Segment
from dbaccessor.state.identity import Identity
from dbaccessor.state.reading import DATA
from dbaccessor.status import History
from dbaccessor.support import files

# This much stays free for the largest transaction, and four times the data for a snapshot, the replica and a backup.
MIN_FREE_BYTES = 1 << 30
# The history may use this much, or ten times the data if that is more, but only a quarter of the file system.
MAX_BYTES = 4 << 30
# A snapshot is added after this much log, or four times the data. That bounds the time for a replay.
REPLAY_BYTES = 256 << 20
_SEGMENT_BYTES: Final = 8 << 20
_SAMPLES_FILE_SECONDS: Final = 3600
_PARTIAL: Final = "partial"
# One segment is compressed this often, which takes little CPU, yet keeps up with the lease renewals of a controller.
TIDY_SECONDS = 60.0


class Position(NamedTuple):
    """The running node has committed and stored its log up to `log_index`. `is_current` is false once it stops."""

    identity: Identity
    log_index: int
    is_current: Callable[[], bool]


class Keeper:
    """Maintains the history in a state directory. Any thread may read `status`."""

    def __init__(self, state_dir: Path) -> None:
        self.status = History()
        self._state_dir = state_dir
        self._live_directory: Path | None = None
        # The files that `_link` last saw, so that it has little to do while they stay the same.
        self._linked: object = None
        self._open_segment: Segment | None = None
        self._state_bytes = 0
        self._tidied_at = -math.inf
        self._compressed_at = time.monotonic()
        self._samples_file: Path | None = None
        self._samples_file_since = 0.0
        self._sample_count = 0
        self._last_sample = Sample(0, 0, 0)

    def step(self, position: Position | None, sample: Sample | None, hours: int, *, has_disk_failed: bool) -> None:
        """Add the node's new files and this sample, and delete what is too old, or takes too much space."""
        try:
            if not hours:
                self._clear(History(reason="history-hours is 0"))
            elif has_disk_failed:
                self._clear(History(hours=hours, reason="a write to the disk has failed"))
            elif self._free_up(self._reserve_bytes()):
                self._keep(position, sample, hours)
            else:
                reason = f"the disk has less than {self._reserve_bytes() >> 20} MiB free"
                self._clear(History(hours=hours, reason=reason))
        except FileNotFoundError:
            self._linked = None  # The node has just renamed or deleted a file.
        except OSError as error:
            self._linked = None
            self.status = History(hours=hours, reason=f"it cannot be written: {error}")

    def _keep(self, position: Position | None, sample: Sample | None, hours: int) -> None:
        if position is not None:
            self._live_directory = layout.directory_of(self._state_dir, position.identity)
        if hours != self.status.hours or time.monotonic() > self._tidied_at + TIDY_SECONDS:
            self._linked = None  # A snapshot can become due by age alone.
            self._tidy(hours)
        if position is None or not position.is_current():
            return
        directory = layout.directory_of(self._state_dir, position.identity)
        has_new_snapshot = self._link(directory, position, hours)
        if sample is not None:
            self._record(directory, sample)
        if has_new_snapshot:
            # Leave more than the reserve, or the temporary files of an export would delete the history that it reads.
            self._free_up(2 * self._reserve_bytes() + self._interval_bytes(), min_snapshots=2)
        if has_new_snapshot or (sample is not None and not self.status.since):
            self._tidy(hours)

    def _link(self, directory: Path, position: Position, hours: int) -> bool:
        """Link the node's new segments, and its snapshot if one is due. Return whether a snapshot was added."""
        live = Listing.of(self._state_dir / DATA)
        segments = [(first, min(last, position.log_index), name) for first, last, name in live.closed]
        open_first = max(live.snapshot[1], live.closed[-1][1] if live.closed else 0) + 1
        has_open_segment = bool(live.opened) and open_first <= position.log_index
        seen = directory, live, tuple(segments), has_open_segment
        if seen == self._linked and directory.exists():
            self._extend_open_segment(position.log_index)
            return False
        directory.parent.mkdir(mode=0o700, exist_ok=True)
        directory.mkdir(mode=0o700, exist_ok=True)
        log = Log.of(directory)
        _, snapshot_index, _, snapshot_name = live.snapshot
        self._state_bytes = snapshot_file.state_bytes(self._state_dir / DATA / snapshot_name) if snapshot_name else 0
        self._open_segment = None
        if has_open_segment:  # A large transaction or a leader's snapshot can delete it before it is seen closed.
            segments.append((open_first, position.log_index, live.opened[0][1]))
            self._open_segment = Segment(open_first, position.log_index, log.segment_file(*segments[-1][:2]))
        linked = {segment.first: segment for segment in log.segments}
        for first, last, name in segments:
            previous = linked.get(first)
            is_needed = last >= first and last > min(log.snapshots, default=snapshot_index)
            # After a restart, the commit index begins lower than it was.
            if is_needed and (previous is None or (previous.last != last and previous.last <= position.log_index)):
                self._link_file(name, log.segment_file(first, last), live, position)
                if previous is not None:
                    previous.path.unlink()
        is_snapshot_due = self._is_snapshot_due(Log.of(directory), live, hours)
        if is_snapshot_due and snapshot_name:
            self._link_file(snapshot_name, log.snapshot_file(snapshot_index), live, position)
        elif is_snapshot_due:
            log.snapshot_file(0).touch(mode=0o600)
        self._linked = seen
        return is_snapshot_due

    def _link_file(self, name: str, target: Path, live: Listing, position: Position) -> None:
        """Link one of the node's files. Raises FileNotFoundError if `live` may no longer say what the file contains."""
        unchecked = target.with_name(_PARTIAL)
        unchecked.unlink(missing_ok=True)
        unchecked.hardlink_to(self._state_dir / DATA / name)
        if not position.is_current() or Listing.of(self._state_dir / DATA) != live:
            unchecked.unlink()
            raise FileNotFoundError(name)
        unchecked.rename(target)

    def _extend_open_segment(self, last: int) -> None:
        if (segment := self._open_segment) is not None and segment.last < last:
            path = segment.path.rename(Log(segment.path.parent).segment_file(segment.first, last))
            self._open_segment = Segment(segment.first, last, path)

    def _is_snapshot_due(self, log: Log, live: Listing, hours: int) -> bool:
        if not log.snapshots:
            return True
        newest = log.snapshots[-1]
        if live.snapshot[1] <= newest:
            return False
        paths = (segment.path for segment in log.segments if segment.last > newest)
        log_bytes = sum(_SEGMENT_BYTES if p.suffix == layout.COMPRESSED else p.stat().st_size for p in paths)
        return (
            not layout.continues(live, log.end_after(newest))
            or log_bytes > self._interval_bytes()
            or _is_expired(log.snapshot_file(newest), hours)  # Otherwise, its deleted rows would stay indefinitely.
        )

    def _record(self, directory: Path, sample: Sample) -> None:
        """Append a sample, or extend the last one. Nothing is synced, because a lost sample only leaves a gap."""
        path = self._samples_file
        is_recent = abs(sample.since - self._samples_file_since) < _SAMPLES_FILE_SECONDS
        if path is None or path.parent != directory or not is_recent or not path.exists():
            numbers = (number for log in layout.logs(self._state_dir) for number in log.sample_numbers)
            path = self._samples_file = Log.of(directory).samples_file(max(numbers, default=0) + 1)
            self._samples_file_since = sample.since
            self._sample_count = 1
        elif sample.log_index == self._last_sample.log_index:
            sample = self._last_sample._replace(until=max(sample.until, self._last_sample.until))
        else:
            self._sample_count += 1
        self._last_sample = sample
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600), "wb") as file:
            file.seek((self._sample_count - 1) * layout.SAMPLE.size)
            file.write(layout.SAMPLE.pack(*sample))

    def _free_up(self, free_bytes: int, min_snapshots: int = 0) -> bool:
        """Delete the oldest history until this much is free. Return False if that is not possible."""
        # The disk is only asked once, because some file systems report freed space late.
        shortage = free_bytes - shutil.disk_usage(self._state_dir).free
        while shortage > 0:
            size_bytes = self._size_bytes()
            snapshots = sum(len(log.snapshots) for log in layout.logs(self._state_dir))
            if 0 < snapshots <= min_snapshots or not self._delete_oldest():
                return False
            shortage -= size_bytes - self._size_bytes()
        return True

    def _reserve_bytes(self) -> int:
        return MIN_FREE_BYTES + 4 * self._state_bytes

    def _interval_bytes(self) -> int:
        return min(max(REPLAY_BYTES, 4 * self._state_bytes), self._max_bytes() // 4)

    def _max_bytes(self) -> int:
        return min(max(MAX_BYTES, 10 * self._state_bytes), shutil.disk_usage(self._state_dir).total // 4)

    def _tidy(self, hours: int) -> None:
        self._tidied_at = time.monotonic()
        for log in layout.logs(self._state_dir):
            self._expire(log, hours)
        if time.monotonic() > self._compressed_at + TIDY_SECONDS:
            self._compressed_at = time.monotonic()
            self._compress_one_segment()
        while (size_bytes := self._size_bytes()) > self._max_bytes() and self._delete_oldest():
            pass
        if (oldest := next(moments.read(self._state_dir), None)) is None:
            self.status = History(hours=hours, reason="this member has not seen a majority of the voters agree yet")
        else:
            since = datetime.datetime.fromtimestamp(math.ceil(oldest.sample.since), datetime.UTC)
            self.status = History(hours=hours, since=since.isoformat(), size_bytes=size_bytes)

    def _expire(self, log: Log, hours: int) -> None:
        for number in log.sample_numbers:
            if _is_expired(log.samples_file(number), hours):
                log.samples_file(number).unlink()
        oldest = next((sample for number in log.sample_numbers for sample in log.samples(number)), None)
        if oldest is None and log.directory != self._live_directory:
            shutil.rmtree(log.directory)
        elif needed := [index for index in log.snapshots[1:] if oldest is None or index <= oldest.log_index]:
            _delete_before(log, needed[-1])

    def _delete_oldest(self) -> bool:
        """Delete the oldest snapshot and what depends on it. Return False if the history is empty."""
        if (log := next(iter(layout.logs(self._state_dir)), None)) is None:
            return False
        if len(log.snapshots) > 1:
            _delete_before(log, log.snapshots[1])
        else:
            shutil.rmtree(log.directory)
        self._tidied_at = -math.inf
        return True

    def _compress_one_segment(self) -> None:
        """Compress the oldest plain segment that the node has deleted, unless it holds a large transaction."""
        for path in (segment.path for log in layout.logs(self._state_dir) for segment in log.segments):
            if path.suffix != layout.COMPRESSED and 0 < _own_bytes(path) <= 2 * _SEGMENT_BYTES:
                compressed = path.with_suffix(layout.COMPRESSED)
                with files.replacing(compressed, temporary=path.with_name(_PARTIAL)) as file:
                    file.write(gzip.compress(path.read_bytes(), compresslevel=1))
                path.unlink()
                return

    def _size_bytes(self) -> int:
        return sum(map(_own_bytes, (self._state_dir / layout.DIRECTORY).glob("*/*")))

    def _clear(self, status: History) -> None:
        self.status = status
        self._tidied_at = -math.inf
        if (home := self._state_dir / layout.DIRECTORY).exists():
            shutil.rmtree(home)


def _delete_before(log: Log, snapshot: int) -> None:
    """Delete what is only needed for the states before this snapshot."""
    for index in log.snapshots:
        if index < snapshot:
            log.snapshot_file(index).unlink()
    for segment in log.segments:
        if segment.last <= snapshot:
            segment.path.unlink()
    for number in log.sample_numbers[:-1]:
        if any(sample.log_index >= snapshot for sample in log.samples(number)):
            break
        log.samples_file(number).unlink(missing_ok=True)


def _is_expired(path: Path, hours: int) -> bool:
    return path.stat().st_mtime < time.time() - 3600 * hours


def _own_bytes(path: Path) -> int:
    """Return the space that a file takes only because of the history, which is none while the node also has it."""
    status = path.stat()
    return status.st_size if status.st_nlink == 1 else 0
