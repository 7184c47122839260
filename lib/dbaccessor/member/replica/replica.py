"""The copy of all databases in one folder: begins with the node's newest snapshot, and follows its log."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dbaccessor.backup import log_content
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.local_reads import shared_state
from dbaccessor.dqlite.raft import file_format, membership, snapshot_file
from dbaccessor.member.replica import wal_file
from dbaccessor.member.replica.log_tail import LogTail
from dbaccessor.member.replica.wal_file import WalFile
from dbaccessor.sql import statements

# Several entries become one transaction of the copy, until it has so many pages.
_STEP_PAGES: Final = 2000


class Replica:
    """A copy of the node's databases as SQLite files.

    `position` is the index of the last entry in the files, and `changed` that of the entry that set `voters`.

    `check` gets the bytes that are about to be written and the number of databases, and may raise. The other errors are
    Gap, OSError, ValueError and sqlite3.Error. After any of them, only `discard` may be called.
    """

    def __init__(self, log: Path, folder: Path, check: Callable[[int, int], None]) -> None:
        self.folder = folder
        self.position = 0
        self.changed = 0
        self.voters: frozenset[str] = frozenset()
        self.files: dict[str, WalFile] = {}
        self._log = log
        self._check = check
        self._tail = LogTail(log, 0)

    @property
    def size_bytes(self) -> int:
        return sum(file.pages * wal_file.PAGE_BYTES for file in self.files.values())

    def load_snapshot(self) -> None:
        self.folder.mkdir(0o700)
        _, index, _, name = file_format.Listing.of(self._log).snapshot
        if not name:
            return
        description = self._log / (name + file_format.META_SUFFIX)
        if damage := snapshot_file.meta_damage(description):
            raise ValueError(damage)
        self.voters = membership.voters_in(description.read_bytes()[file_format.SNAPSHOT_HEAD.size :])
        unpacked = self.folder / "snapshot"
        unpacked.mkdir()
        for database, path in log_content.write_snapshot(self._log / name, unpacked).items():
            self._check(0, len(self.files))
            if _is_copied(database) and path.stat().st_size:
                self.files[database] = WalFile(path.rename(shared_state.file_of(self.folder, database)))
        shutil.rmtree(unpacked)
        self.position = self.changed = self._tail.position = index

    def advance(self, term: int, last: int) -> None:
        """Add the entries up to `last`, which the leader of `term` has applied, as far as the node has stored them."""
        changes: dict[str, dict[int, bytes | memoryview]] = {}
        count = 0
        for entry in self._tail.read(term, last):
            if not log_content.is_understood(entry.kind, entry.data, wal_file.PAGE_BYTES):
                raise ValueError(f"the log's entry {entry.number} has an unknown format: install a tested libdqlite")
            if entry.kind == file_format.CHANGE:
                self.voters = membership.voters_in(bytes(entry.data))
                self.changed = entry.number
            elif log_content.is_transaction(entry.kind, entry.data):
                database, pages = log_content.decode(entry.data)
                changes.setdefault(database, {}).update(pages)
                count += len(pages)
            if count >= _STEP_PAGES:
                self._commit(changes)
                changes = {}
                count = 0
                self.checkpoint()
        self._commit(changes)

    def checkpoint(self) -> None:
        for file in self.files.values():
            file.checkpoint_if_due()

    def discard(self) -> None:
        """Delete the files. A query that is running keeps them until it ends."""
        shutil.rmtree(self.folder, ignore_errors=True)
        self._tail.close()
        while self.files:
            self.files.popitem()[1].close()

    def _commit(self, changes: dict[str, dict[int, bytes | memoryview]]) -> None:
        more_bytes = 2 * wal_file.PAGE_BYTES * sum(map(len, changes.values()))  # A checkpoint writes them again.
        self._check(more_bytes, len(self.files.keys() | filter(_is_copied, changes)))
        for database, pages in changes.items():
            if database in self.files:
                self.files[database].commit(pages)
            elif _is_copied(database):
                if 1 not in pages:
                    raise ValueError(f"the log lacks the first page of the database {database}")
                path = shared_state.file_of(self.folder, database)
                wal_file.create(path, pages)
                self.files[database] = WalFile(path)
        self.position = self._tail.position


def _is_copied(database: str) -> bool:
    return database != CONTROLLER and statements.is_database_name(database)
