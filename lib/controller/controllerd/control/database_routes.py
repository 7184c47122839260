"""Serves `hactl sql` and `hactl backup`, the control.socket requests that access database contents."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec

from controller.api import quorum
from controller.controllerd.control import routes
from controller.unit import unix_http
from controller.unit.unix_http import Response
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.aio.schema import quoted
from dbaccessor.member.worker import Worker
from dbaccessor.sql import counters, display, statements, time_zone
from dbaccessor.status import Status
from dbaccessor.support import decoding

_MAX_SECONDS = 3600.0
_DATABASES_SECONDS = 10.0
# The handler waits this much longer than the request's own deadline, so that the request normally fails first, with a
# more specific error than the handler's timeout.
_GRACE_SECONDS = 60.0
# The timeout for one part of a backup. The first part comes only after all databases have been copied.
_PART_SECONDS = 600.0
_MAX_ROWS = 100_000
# Parsing a long statement can take seconds. One thread does it all, because each one competes with the event loop.
_PARSER_THREAD = ThreadPoolExecutor(1, thread_name_prefix="sql-parser")


class SqlRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The body of POST /sql and POST /sql/write. `unlisted` allows a database that is not in the cluster's list."""

    sql: str
    namespace: str = CONTROLLER
    params: tuple[int | float | str | None, ...] = ()
    limit: int = 1000
    deadline_seconds: float = 10.0
    unlisted: bool = False
    time_zone: bytes = b""  # The caller's, as `dbaccessor.sql.time_zone` encodes it.
    apply: bool = False  # For a write. If false, roll the write back and only return its effect.


class DatabasesRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    deadline_seconds: float = _DATABASES_SECONDS


class BackupRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The body of POST /backup. `unlisted` is as in SqlRequest."""

    databases: tuple[str, ...] | None = None  # None means all databases in the cluster's list.
    unlisted: bool = False


class DatabaseRoutes:
    """Handles SQL and backup requests. `version` and `dqlite_version` are written into each backup's manifest."""

    def __init__(self, worker: Worker, loop: asyncio.AbstractEventLoop, version: str, dqlite_version: str) -> None:
        self._worker = worker
        self._loop = loop
        self._versions = version, dqlite_version

    def routes(self) -> dict[tuple[str, str], unix_http.Handler]:
        return {
            ("GET", "/databases"): self._handler(DatabasesRequest, self._databases),
            ("POST", "/sql"): self._handler(SqlRequest, self._read),
            ("POST", "/sql/write"): self._handler(SqlRequest, self._write),
            ("POST", "/backup"): routes.with_errors(self._backup),
        }

    def _handler[Request: (SqlRequest, DatabasesRequest)](
        self, kind: type[Request], respond: Callable[[Request, float], Coroutine[Any, Any, dict[str, Any]]]
    ) -> unix_http.Handler:
        """Return a handler that decodes the body as `kind`, and calls `respond` with it and the deadline in seconds."""

        def handle(body: bytes) -> Response:
            request = decoding.from_json(body or b"{}", kind)
            seconds = min(max(request.deadline_seconds, 0.1), _MAX_SECONDS)
            changes = getattr(request, "apply", False)
            with time_zone.on_behalf_of(getattr(request, "time_zone", b"")):  # The task of `_wait` inherits the zone.
                document = self._wait(respond(request, seconds), seconds + _GRACE_SECONDS, changes=changes)
            return routes.as_json(document)

        return routes.with_errors(handle)

    async def _databases(self, _: DatabasesRequest, seconds: float) -> dict[str, Any]:
        return {"databases": await self._worker.databases.names(deadline_seconds=seconds)}

    async def _read(self, request: SqlRequest, seconds: float) -> dict[str, Any]:
        limit = min(max(request.limit, 1), _MAX_ROWS)
        sql, params = await _parse(bounded, request.sql, limit + 1, request.params)
        _statement = await _parse(statements.read, sql)  # While this exists, the client need not parse it again.
        deadline = asyncio.get_running_loop().time() + seconds
        await self._require_listed(request, seconds)
        database = self._worker.databases.unlisted(request.namespace)
        result = await database.read(sql, params, deadline_seconds=retry.left(deadline))
        return {
            "columns": column_names(result.columns),
            "rows": [[display.as_json(v) for v in row] for row in result.rows[:limit]],
            "truncated": len(result.rows) > limit,
        }

    async def _write(self, request: SqlRequest, seconds: float) -> dict[str, Any]:
        await quorum.require(self._status)
        statement = await _parse(statements.read, request.sql)  # As in `_read`.
        dropped_table = await _parse(statements.dropped_table, request.sql)
        deadline = asyncio.get_running_loop().time() + seconds
        await self._require_listed(request, seconds)
        database = self._worker.databases.unlisted(request.namespace)
        if statement.verb == "VACUUM":  # It cannot be rolled back, and changes no row.
            if request.apply:
                await database.execute(request.sql, request.params, deadline_seconds=retry.left(deadline))
            return {"rows-affected": 0, "applied": request.apply}
        with contextlib.suppress(_RollBack):
            async with database.transaction(deadline_seconds=retry.left(deadline)) as transaction:
                dropped_rows = await _rows_dropped(transaction, dropped_table)
                before = await _counters(transaction)
                await transaction.execute(request.sql, request.params)
                after = await _counters(transaction)
                if not request.apply:
                    raise _RollBack
        # Use SQLite's own counter, because Dqlite's response leaves out rows that triggers and foreign keys changed.
        # That counter misses the rows of a dropped table unless other tables refer to it, so `dropped_rows` covers that
        # case.
        rows = max(after[0] - before[0], dropped_rows)
        return {"rows-affected": rows, "applied": request.apply, **({"schema": True} if after[1] != before[1] else {})}

    async def _require_listed(self, request: SqlRequest, seconds: float) -> None:
        """Reject a database that is not in the cluster's list. A misspelled name would create an empty database."""
        if not request.unlisted:
            _refuse_unlisted((request.namespace,), await self._worker.databases.names(deadline_seconds=seconds))

    def _backup(self, body: bytes) -> Response:
        request = decoding.from_json(body or b"{}", BackupRequest)
        listed_names = self._wait(self._worker.databases.names(), _DATABASES_SECONDS)
        names = request.databases or ()
        if request.databases is not None and not names:
            raise errors.Refused("the list of databases is empty: pass null to back up all databases")
        if not request.unlisted:
            # Check all names first: once the response has begun, an error can be logged, but not sent to the client.
            _refuse_unlisted(names, listed_names)
        parts = self._parts(self._worker.backup(names, listed_names, *self._versions))
        first = next(parts)  # Fetch one part before responding, so that an early error becomes an error response.
        return 200, "application/x-tar", _prepend(first, parts)

    def _parts(self, stream: AsyncIterator[bytes]) -> Generator[bytes]:
        async def step() -> bytes | None:
            return await anext(stream, None)

        async def close() -> None:
            await stream.aclose()  # type: ignore[attr-defined]

        try:
            while (part := self._wait(step(), _PART_SECONDS, watch=False)) is not None:
                yield part
        finally:
            asyncio.run_coroutine_threadsafe(close(), self._loop)

    def _wait(
        self, work: Coroutine[Any, Any, Any], limit_seconds: float, *, watch: bool = True, changes: bool = False
    ) -> Any:
        guarded_work = quorum.await_query(work, self._status, changes=changes)
        return routes.wait(guarded_work, self._loop, limit_seconds, watch=watch, changes=changes)

    async def _status(self) -> Status:
        return self._worker.status()


def _refuse_unlisted(names: Sequence[str], listed_names: Sequence[str]) -> None:
    for name in names:
        if name not in listed_names:
            raise errors.Refused(f"there is no database {name}; existing databases: {', '.join(listed_names)}")


async def _counters(transaction: Transaction) -> tuple[int, int]:
    """Return two SQLite counters: the rows changed by this connection, and the schema version."""
    changes = (await transaction.query(counters.READ_POOLED_TOTAL)).scalar()
    version = (await transaction.query("SELECT schema_version FROM pragma_schema_version")).scalar()
    return changes, version


async def _parse[T](function: Callable[..., T], sql: str, *arguments: object) -> T:
    """Call a function that parses `sql`, without delaying the event loop, which must keep renewing the leases."""
    if len(sql) <= statements.MAX_SHORT_CHARACTERS:
        return function(sql, *arguments)
    return await asyncio.get_running_loop().run_in_executor(_PARSER_THREAD, function, sql, *arguments)


async def _rows_dropped(transaction: Transaction, name: str | None) -> int:
    """Return the number of rows in the table that a statement drops, or 0 if it drops none."""
    if name is None:
        return 0
    find_table = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"
    if not (await transaction.query(find_table, (name,))).rows:
        return 0
    return int((await transaction.query(f"SELECT count(*) FROM {quoted(name)}")).scalar())


class _RollBack(Exception):
    """Rolls back a transaction that was run only to see its effect."""


def bounded(sql: str, rows: int, params: tuple[Any, ...]) -> tuple[str, tuple[Any, ...]]:
    """Return the SQL and its parameters, with a LIMIT if its form allows one. Raises Refused if the SQL writes.

    The statement is wrapped in an outer SELECT that has the LIMIT. This renames duplicate columns: a second `id`
    becomes `id:1`. `column_names` restores the original names.
    """
    statement = statements.check(sql, params)
    if statement.kind is not statements.Kind.READ:
        raise errors.Refused(f"{statement.verb} modifies the database: add --write to allow it")
    if statement.verb not in ("SELECT", "VALUES"):
        return sql, params
    # The line break before ")" keeps a trailing SQL comment from swallowing the LIMIT. If such a comment follows a
    # semicolon, `check` rejects the outer SELECT, and the statement runs without a limit.
    text = re.sub(r";\s*\Z", "", sql)
    wrapped_sql = f"SELECT * FROM (\n{text}\n) LIMIT ?"
    try:
        statements.check(wrapped_sql, (*params, rows))
    except errors.Refused:
        return sql, params
    return wrapped_sql, (*params, rows)


def column_names(found: Sequence[str]) -> list[str]:
    """Undo SQLite's renaming of duplicate columns (`id:1`), which the outer SELECT of `bounded` causes."""
    matches = (re.fullmatch(r"(.*):\d+", name, re.DOTALL) for name in found)
    return [match[1] if match and match[1] in found else name for name, match in zip(found, matches, strict=True)]


def _prepend(first: bytes, rest: Generator[bytes]) -> Iterator[bytes]:
    with contextlib.closing(rest):
        yield first
        yield from rest
