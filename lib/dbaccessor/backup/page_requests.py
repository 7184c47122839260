"""The requests with which `loading` reads and replaces a database's pages on the leader (engine/src/page_copy.c)."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from typing import Final

from dbaccessor import errors
from dbaccessor.backup.archive import PAGE_BYTES
from dbaccessor.backup.page_file import Identity
from dbaccessor.client import retry
from dbaccessor.client.aio import tombstones
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.sql import internal_tables
from dbaccessor.sql.internal_tables import FENCE, MARKS
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Rows

# The pages of one request fit in a value, even with the lowest setting of max-value-mib.
REQUEST_PAGES: Final = 250
_CONNECT_SECONDS: Final = 60.0
# The leader needs several seconds per GiB to compute a digest or check a database.
_REQUEST_SECONDS: Final = 100.0
_DECLARE: Final = "SELECT ha_controller_declare_import()"
_MARK_ROWS: Final = (
    f"SELECT printf('(%d,%d,%s,%s)', mark_number, mark_id, quote(changed), quote(inserted)) FROM {MARKS}"
)


class Target:
    """A connection to the database `name`. Its methods raise DbAccessorError, after which it must be closed.

    It also works during a `replacement`. Pages can only be used between `lock` and `commit`.
    """

    def __init__(self, connector: Connector, name: str) -> None:
        self._connector = connector
        self._name = name
        self._connection: Connection | None = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def connect(self) -> None:
        """Connect to the leader, unless connected. Raises Refused if it cannot load pages."""
        if self._connection is None:
            deadline = asyncio.get_running_loop().time() + _CONNECT_SECONDS
            self._connection = await self._connector.to_leader(deadline=deadline)
            await self._connection.prepare(self._name, writes=True, deadline_seconds=retry.left(deadline))
            try:
                await self._query(_DECLARE)
            except errors.Refused as error:
                if error.code != errors.ERROR:  # That is "no such function".
                    raise
                raise errors.Refused(
                    "the leader runs a version before 0.12.0, which cannot load a database from this version: finish"
                    " upgrading all members, and try again"
                ) from error

    async def lock(self) -> Identity:
        """Begin a write transaction, and return the database's incarnation and token."""
        await self._execute("BEGIN IMMEDIATE")
        has_fence = (await self._query("SELECT 1 FROM sqlite_schema WHERE name = ?", (FENCE,))).rows
        rows = (await self._query(f"SELECT incarnation, rowid FROM {FENCE}")).rows if has_fence else ()
        if not rows:
            raise errors.Refused(f"loading {self._name} was cancelled, or the database was deleted")
        return Identity(*rows[0])

    async def confirm_leader(self) -> None:
        """Raise NotReady or NotLeader unless the transaction has every commit, which a deposed leader's may not."""
        assert self._connection is not None
        deadline = asyncio.get_running_loop().time() + _CONNECT_SECONDS
        with contextlib.closing(AsyncLeaderCheck(self._connector)) as leader_check:
            await leader_check.confirm_read(self._connection, deadline=deadline)

    async def commit(self) -> None:
        """Commit. The leader first checks the structure of the database, if any page was written."""
        await self._execute("COMMIT")

    async def is_empty(self) -> bool:
        """Return whether the database has nothing that a program has put there."""
        sql = f"SELECT sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND NOT ({tombstones.IS_SEAL})"
        entries = await self._query(sql)
        numbers = (await self._query("SELECT * FROM pragma_user_version, pragma_application_id")).one()
        return not any(numbers) and all(internal_tables.is_own(sql) for (sql,) in entries.rows)

    async def count_pages(self) -> int:
        return int((await self._query("PRAGMA page_count")).scalar())

    async def read_transaction_limit(self) -> int:
        """Return how many bytes one transaction may change."""
        return int((await self._query(f"SELECT {size_limits.COMMIT_FUNCTION}()")).scalar())

    async def dump_marks(self) -> tuple[str, ...]:
        """Return the statements that recreate the commit marks, and add one, which tells programs of a change.

        A dropped database keeps its seal instead.
        """
        definitions = dict((await self._query(internal_tables.QUERY)).rows)
        if not internal_tables.is_own(definitions.get(MARKS)):
            return ()
        seals = (await self._query(f"SELECT sql FROM sqlite_schema WHERE {tombstones.IS_SEAL}")).rows
        mark = (
            f"INSERT INTO {MARKS} SELECT coalesce(max(mark_number), 0) + 1, {secrets.randbits(63)}, 0, 0 FROM {MARKS}"
        )
        return (
            definitions[MARKS],
            *(f"INSERT INTO {MARKS} VALUES {row}" for (row,) in (await self._query(_MARK_ROWS)).rows),
            seals[0][0] if seals else mark,
        )

    async def read(self, pages: range) -> bytes:
        """Return up to REQUEST_PAGES pages."""
        result = await self._query("SELECT ha_controller_read_pages(?, ?)", (pages.start, len(pages)))
        return bytes(result.scalar())

    async def write(self, first: int, content: bytes) -> None:
        """Overwrite or append consecutive pages."""
        for offset in range(0, len(content), REQUEST_PAGES * PAGE_BYTES):
            part = content[offset : offset + REQUEST_PAGES * PAGE_BYTES]
            await self._query("SELECT ha_controller_write_pages(?, ?)", (first + offset // PAGE_BYTES, part))

    async def finish(self, page_count: int) -> int:
        """Cut the database off after this many pages, and return their digest."""
        return int((await self._query("SELECT ha_controller_finish_pages(?)", (page_count,))).scalar())

    async def _query(self, sql: str, params: Parameters = ()) -> Rows:
        assert self._connection is not None
        return await self._connection.query(sql, params, deadline_seconds=_REQUEST_SECONDS)

    async def _execute(self, sql: str) -> None:
        assert self._connection is not None
        await self._connection.execute(sql, deadline_seconds=_REQUEST_SECONDS)
