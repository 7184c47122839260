"""Reads the pages of a database file that `loading` copies into a running cluster."""

from __future__ import annotations

import contextlib
import os
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive, member_sqlite, replacement, sqlite_header
from dbaccessor.backup.archive import PAGE_BYTES
from dbaccessor.client.aio.namespaces import CREATE_FENCE
from dbaccessor.client.aio.schema import LEDGER_TABLES
from dbaccessor.client.local_reads import engine_sqlite
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.sql import internal_tables
from dbaccessor.sql.internal_tables import FENCE, MARKS, WATCH_LOG
from dbaccessor.sql.tokens import quoted, string_literal

OFFLINE_REMEDY: Final = (
    "stop every member and replace all databases, with `dbaccessor import --put-aside` or by restoring the whole backup"
)
_DIGEST_PAGES: Final = 1000


@dataclass(frozen=True)
class Identity:
    """What a database keeps when its pages are replaced.

    `token` is the rowid of the row with the incarnation. `marks` are the statements that recreate the commit marks.
    """

    incarnation: str
    token: int
    marks: tuple[str, ...] = ()


class PageFile:
    """A private file that has passed `archive.check_database`, and may be deleted once it is open.

    Use it from a single thread, and close it. It raises Refused if a running cluster cannot load the file. With
    `is_marked`, its first page has the marker of an unfinished `replacement`.
    """

    def __init__(self, path: Path, *, is_marked: bool = False) -> None:
        self._is_marked = is_marked
        with _reading(), contextlib.ExitStack() as resources:
            if path.stat().st_size:
                sqlite_header.adapt(path)
            self._database = resources.enter_context(member_sqlite.connect(path))
            self._descriptor = resources.enter_context(path.open("rb", buffering=0)).fileno()
            self._database.query("PRAGMA synchronous = OFF")
            self._database.query("PRAGMA journal_mode = MEMORY")  # SQLite then needs no other file.
            self._check()
            for table in LEDGER_TABLES:
                self._database.query(table.format("schema"))
            self._resources = resources.pop_all()

    @classmethod
    def empty(cls, *, is_marked: bool = False) -> PageFile:
        """Return a database that has only our internal tables."""
        with _reading(), archive.scratch_folder() as folder:
            (path := Path(folder, "empty.sqlite")).touch()
            return cls(path, is_marked=is_marked)

    def close(self) -> None:
        self._resources.close()

    def _check(self) -> None:
        query = self._database.query
        if (encoding := query("PRAGMA encoding")[0][0]) != "UTF-8":
            raise errors.Refused(f"a running cluster only loads UTF-8 databases, not {encoding}: {OFFLINE_REMEDY}")
        if (size := self.count_pages() * PAGE_BYTES) > (limit := size_limits.MAX_DATABASE_BYTES):
            raise errors.Refused(
                f"the database has {size >> 20} MiB, and the limit is {limit >> 20} MiB: {OFFLINE_REMEDY}"
            )
        for name, sql in query(internal_tables.QUERY):
            if name.lower() in (FENCE, MARKS) and not internal_tables.is_own(sql):
                raise internal_tables.taken(name)
        # A virtual table that cannot be opened cannot be dropped, so its database could never be deleted.
        for (table,) in query("SELECT name FROM sqlite_schema WHERE type = 'table' AND NOT rootpage"):
            query(f"PRAGMA table_info({quoted(table)})")

    def count_pages(self) -> int:
        with _reading():
            return int(self._database.query("PRAGMA page_count")[0][0])

    def drop_table(self, name: str) -> None:
        """Leave this table out of the load, if the file has it."""
        with _reading():
            self._database.query(f"DROP TABLE IF EXISTS {quoted(name)}")

    def adopt(self, identity: Identity) -> int:
        """Store the identity in the file, and return the new page count.

        This also empties the watch log. A watch that found its position there would miss the replacement.
        """
        row = f"({identity.token:d}, {string_literal(identity.incarnation)})"
        with _reading():
            definitions: dict[str, str] = dict(self._database.query(internal_tables.QUERY))
            for sql in (
                "BEGIN",
                f"DROP TABLE IF EXISTS {FENCE}",
                f"DROP TABLE IF EXISTS {MARKS}",
                *([f"DELETE FROM {WATCH_LOG}"] if internal_tables.is_own(definitions.get(WATCH_LOG)) else []),
                CREATE_FENCE,
                f"INSERT INTO {FENCE} (rowid, incarnation) VALUES {row}",
                *identity.marks,
                "COMMIT",
            ):
                self._database.query(sql)
        return self.count_pages()

    def read(self, pages: range) -> bytes:
        """Return these pages as a node stores them. Pages are numbered from 1."""
        with _reading():
            content = os.pread(self._descriptor, len(pages) * PAGE_BYTES, (pages.start - 1) * PAGE_BYTES)
        if pages.start != 1:
            return content
        return replacement.with_marker(sqlite_header.in_wal_mode(content), self._is_marked)

    def digest(self) -> int:
        """Return the digest that the leader computes if it has the same pages."""
        digest = 0
        for pages in split(range(1, self.count_pages() + 1), _DIGEST_PAGES):
            digest = engine_sqlite.digest_pages(digest, pages, self.read(pages))
        return digest


def split(pages: range, size: int) -> Iterator[range]:
    """Yield consecutive parts of at most `size` pages."""
    return (pages[offset : offset + size] for offset in range(0, len(pages), size))


@contextlib.contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        raise errors.Refused(f"the database to load cannot be read: {error}") from error
