"""The replica's files: one SQLite database for each of the node's databases, all in one directory.

A replica begins with the content of the node's newest snapshot, and then applies the entries of the Raft log.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dbaccessor.backup import log_content, replacement
from dbaccessor.backup.log_transactions import Assembler
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.local_reads import shared_state
from dbaccessor.dqlite.raft import file_format, membership, snapshot_file
from dbaccessor.dqlite.raft.recent_entries import RecentEntries
from dbaccessor.member.replica import wal_file
from dbaccessor.member.replica.log_tail import LogTail
from dbaccessor.member.replica.wal_file import Pages, WalFile
from dbaccessor.sql import statements

# Consecutive entries are merged into one transaction of the replica, until they have changed this many pages.
_MAX_MERGED_PAGES: Final = 2000

# The new content of changed pages, by the database's name and the page's number.
type _Changes = dict[str, dict[int, bytes | memoryview]]


class Replica:
    """Writes the databases of the node in `raft_dir` as SQLite files into `folder`. Call `load_snapshot` first.

    - `position`: the index of the last log entry that the files contain
    - `voters`: the names of the cluster's voters at that position
    - `members_index`: the index of the entry or snapshot from which `voters` was read
    - `files`: the writer of each database, by the database's name. A deleted database has none

    `before_write` is called with the number of bytes that are about to be written, and the number of databases. It may
    raise an exception to prevent the write. The methods also raise Gap, OSError, ValueError and sqlite3.Error. After
    any exception, only `discard` may be called.
    """

    def __init__(
        self, raft_dir: Path, folder: Path, recent: RecentEntries, before_write: Callable[[int, int], None]
    ) -> None:
        self.folder = folder
        self.position = 0
        self.voters: frozenset[str] = frozenset()
        self.members_index = 0
        self.files: dict[str, WalFile] = {}
        self._closed: dict[str, shared_state.Stamp] = {}
        self._raft_dir = raft_dir
        self._before_write = before_write
        self._log_tail = LogTail(raft_dir, position=0, recent=recent)
        self._assembler = Assembler(folder, _belongs_in_replica, lambda size: before_write(size, len(self.files)))

    @property
    def size_bytes(self) -> int:
        """The size of all databases, without their write-ahead logs."""
        return sum(file.page_count * wal_file.PAGE_BYTES for file in self.files.values())

    def load_snapshot(self) -> None:
        """Create the directory, and fill it with the databases of the node's newest snapshot, if there is one."""
        self.folder.mkdir(mode=0o700)
        _, index, _, name = file_format.Listing.of(self._raft_dir).snapshot
        if not name:
            return
        meta_file = self._raft_dir / (name + file_format.META_SUFFIX)
        if damage := snapshot_file.meta_damage(meta_file):
            raise ValueError(damage)
        self.voters = membership.voters_in(meta_file.read_bytes()[file_format.SNAPSHOT_HEAD.size :])
        snapshot_dir = self.folder / "snapshot"
        snapshot_dir.mkdir()
        for database, path in log_content.write_snapshot(self._raft_dir / name, snapshot_dir).items():
            self._before_write(0, len(self.files))
            if _belongs_in_replica(database) and path.stat().st_size > 0:
                with path.open("r+b", buffering=0) as file:
                    os.pwrite(file.fileno(), replacement.for_replica(file.read(wal_file.PAGE_BYTES)), 0)
                final_path = path.rename(shared_state.file_of(self.folder, database))
                self.files[database] = WalFile(final_path)
                self._close_if_deleted(database)
        shutil.rmtree(snapshot_dir)
        self.position = index
        self.members_index = index
        self._log_tail.position = index

    def advance(self, term: int, last_index: int) -> None:
        """Apply the log up to `last_index`, which the leader of `term` must have applied.

        If this member does not have all of these entries yet, `position` stays below `last_index`.
        """
        changes: _Changes = {}
        merged_pages = 0
        for entry in self._log_tail.read(term, last_index):
            if (transaction := self._assembler.add(entry.kind, entry.data)) is not None:
                changes.setdefault(transaction.database, {}).update(transaction.pages)
                merged_pages += len(transaction.pages)
            elif entry.kind == file_format.CHANGE:
                self.voters = membership.voters_in(bytes(entry.data))
                self.members_index = entry.log_index
            if merged_pages >= _MAX_MERGED_PAGES:
                self._commit(changes)
                changes = {}
                merged_pages = 0
                self.checkpoint()
        self._commit(changes)

    def checkpoint(self) -> None:
        """Empty the write-ahead logs that have grown long."""
        for file in self.files.values():
            file.checkpoint_if_due()

    def discard(self) -> None:
        """Delete the files. A running query can still read them until it ends."""
        shutil.rmtree(self.folder, ignore_errors=True)
        self._log_tail.close()
        self._assembler.close()
        while self.files:
            _, file = self.files.popitem()
            file.close()

    def _commit(self, changes: _Changes) -> None:
        """Write one transaction into each changed database, and move `position` to the last entry that was read."""
        page_count = sum(len(pages) for pages in changes.values())
        more_bytes = 2 * page_count * wal_file.PAGE_BYTES  # Each page goes into the log, and later into the database.
        self._before_write(more_bytes, len(self.files))
        for database, pages in changes.items():
            if wal_file.FIRST_PAGE in pages:
                pages[wal_file.FIRST_PAGE] = replacement.for_replica(pages[wal_file.FIRST_PAGE])
            if database in self.files:
                self.files[database].commit(pages)
            else:
                self._before_write(0, len(self.files) + 1)
                if database in self._closed:
                    self._reopen(database, pages)
                else:
                    self._create(database, pages)
            self._close_if_deleted(database)
        self.position = self._log_tail.position

    def _close_if_deleted(self, database: str) -> None:
        """Release the disk space and the descriptors of a database that has only its first page left.

        The file stays, because a program may still have it open when the name is used again.
        """
        file = self.files.get(database)
        if file is None or file.page_count > 1:
            return
        file.checkpoint()
        if file.wal_bytes == 0:
            self.files.pop(database).close()
            self._closed[database] = shared_state.stamp_of(shared_state.file_of(self.folder, database))

    def _reopen(self, database: str, pages: Pages) -> None:
        path = shared_state.file_of(self.folder, database)
        if shared_state.stamp_of(path) != self._closed.pop(database):
            raise OSError(f"another program has modified {path}")
        self.files[database] = WalFile(path)
        self.files[database].commit(pages)

    def _create(self, database: str, pages: Pages) -> None:
        if wal_file.FIRST_PAGE not in pages:
            raise ValueError(f"the log is missing the first page of database {database}")
        path = shared_state.file_of(self.folder, database)
        wal_file.create(path, pages)
        self.files[database] = WalFile(path)


def _belongs_in_replica(database: str) -> bool:
    """Return whether programs can read this database locally. A valid name is also safe as a file name."""
    return database != CONTROLLER and statements.is_database_name(database)
