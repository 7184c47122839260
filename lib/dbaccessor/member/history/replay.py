"""Rebuilds one database from the history. It only reads the member's files, so the member may be running or stopped."""

from __future__ import annotations

import contextlib
import gzip
import os
import shutil
import sqlite3
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive, live_data, log_content, replacement
from dbaccessor.backup.log_transactions import Assembler
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.raft.recent_entries import RecentEntries
from dbaccessor.member.history import layout
from dbaccessor.member.history.moments import Moment, NotCovered
from dbaccessor.member.replica.log_tail import CommittedEntry, Gap, LogTail
from dbaccessor.member.replica.segment_reader import SegmentReader
from dbaccessor.state.reading import StateReader

# A running member may move an entry while it is being looked for: to a closed segment, the history, or a gzip file.
_MAX_FRUITLESS_ATTEMPTS: Final = 5


class Replay:
    """Rebuilds `database` and the controller database, which lists it, in the empty directory `work_dir`."""

    def __init__(self, state_dir: Path, database: str, work_dir: Path) -> None:
        self._state = StateReader(state_dir)
        self._database = database
        self._work_dir = work_dir
        self._files = {name: work_dir / f"{n}.sqlite" for n, name in enumerate(dict.fromkeys((CONTROLLER, database)))}
        self._start: tuple[Path, int] | None = None
        self._position = 0
        self._assembler = Assembler(work_dir, self._files.__contains__)

    @property
    def controller_file(self) -> Path:
        return self._files[CONTROLLER]

    def advance(self, moment: Moment) -> Path:
        """Return the database's file in this state. Don't call this again once the file has been modified.

        Raises NoDatabase, NotCovered and OSError.
        """
        try:
            if self._start != (moment.directory, moment.snapshot) or self._position > moment.sample.log_index:
                self._load_snapshot(moment)
            self._apply_log(moment)
            files = {name: path for name, path in self._files.items() if path.stat().st_size}
            existing = live_data.databases(files, ()) if CONTROLLER in files else files
        except FileNotFoundError:
            raise NotCovered("this member has just deleted that part of its history") from None
        except (ValueError, EOFError, zlib.error, gzip.BadGzipFile, sqlite3.Error) as error:
            raise NotCovered(f"this member's history in {moment.directory} is damaged: {error}") from error
        if (path := existing.get(self._database)) is None:
            names = ", ".join(name for name in existing if name not in (CONTROLLER, self._database)) or "none"
            raise errors.NoDatabase(f"there was no database {self._database} at that time; other databases: {names}")
        if replacement.is_file_marked(path):
            raise errors.NoDatabase(f"{self._database} was being replaced at that time: choose an earlier or later one")
        return path

    def close(self) -> None:
        self._assembler.close()

    def _load_snapshot(self, moment: Moment) -> None:
        self._start = None
        self._assembler.close()
        snapshot = layout.Log.of(moment.directory).snapshot_file(moment.snapshot)
        for name, path in self._files.items():
            path.write_bytes(b"")
            if moment.snapshot:
                (unpacked_dir := self._work_dir / "snapshot").mkdir(exist_ok=True)
                for unpacked in log_content.write_snapshot(snapshot, unpacked_dir, only=name).values():
                    unpacked.replace(path)
        self._start = moment.directory, moment.snapshot
        self._position = moment.snapshot

    def _apply_log(self, moment: Moment) -> None:
        with contextlib.ExitStack() as stack:
            files = {name: stack.enter_context(path.open("r+b", buffering=0)) for name, path in self._files.items()}
            for entry in self._entries(moment):
                if (transaction := self._assembler.add(entry.kind, entry.data)) is not None:
                    descriptor = files[transaction.database].fileno()
                    for number, page in transaction.pages:
                        if os.pwrite(descriptor, page, (number - 1) * len(page)) != len(page):
                            raise OSError(f"{self._work_dir} has no room for the database")
            for file in files.values():
                log_content.truncate(file, archive.PAGE_BYTES)

    def _entries(self, moment: Moment) -> Iterator[CommittedEntry]:
        """Yield the entries up to the moment's, and advance the position. Raises ValueError if one is missing."""
        fruitless_attempts = 0
        while self._position < moment.sample.log_index:
            fruitless_attempts += 1
            if fruitless_attempts > _MAX_FRUITLESS_ATTEMPTS:
                raise ValueError(f"log entry {self._position + 1} is missing")
            with contextlib.suppress(FileNotFoundError, Gap):
                for entry in self._next_entries(moment):
                    yield entry
                    self._position = entry.log_index
                    fruitless_attempts = 0

    def _next_entries(self, moment: Moment) -> Iterator[CommittedEntry]:
        last_index = moment.sample.log_index
        for segment in layout.Log.of(moment.directory).segments:
            if segment.first <= self._position + 1 <= min(segment.last, last_index):
                yield from self._read_segment(segment, min(segment.last, last_index))
        if moment.is_live and self._position < last_index:
            # A sample's entries were on this disk when it was taken, so there is no term to verify.
            with contextlib.closing(LogTail(self._state.data_dir, self._position, RecentEntries())) as live_log:
                yield from live_log.read(0, last_index)
            identity = self._state.identity()
            if identity is None or layout.directory_of(self._state.state_dir, identity) != moment.directory:
                raise errors.NotReady("the member's data was replaced while its history was being read: try again")

    def _read_segment(self, segment: layout.Segment, last_index: int) -> Iterator[CommittedEntry]:
        path = segment.path
        if path.suffix == layout.COMPRESSED:
            with gzip.open(path) as compressed, (path := self._work_dir / "segment").open("wb") as file:
                shutil.copyfileobj(compressed, file)
        with contextlib.closing(SegmentReader(path, segment.first)) as reader:
            for first_index, batch in reader.batches():
                if first_index > last_index:
                    return
                if (data := reader.read_data(batch)) is None:
                    raise ValueError(f"log entry {first_index} does not match its checksum")
                for index, (_term, kind, size, offset) in enumerate(batch.entries, start=first_index):
                    if self._position < index <= last_index:
                        yield CommittedEntry(index, kind, data[offset - batch.data :][:size])
