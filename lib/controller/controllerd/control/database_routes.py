"""Serves `hactl sql` and `hactl backup`: the requests of control.socket about the content of databases."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator, Sequence
from typing import Any, TypeVar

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
from dbaccessor.sql import statements
from dbaccessor.status import Status
from dbaccessor.support import decoding

_MAX_SECONDS = 3600.0
_DATABASES_SECONDS = 10.0
# The handler waits this much longer than the request's own deadline. So the request normally fails first, with a more
# specific error than the handler's timeout.
_LATE_SECONDS = 60.0
# The timeout for one part of a backup. The first part comes only after all databases have been copied.
_PART_SECONDS = 600.0
_MAX_ROWS = 100_000


class SqlRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The body of POST /sql and POST /sql/write. `unlisted` allows a database that is not in the cluster's list."""

    sql: str
    namespace: str = CONTROLLER
    params: tuple[int | float | str | None, ...] = ()
    limit: int = 1000
    deadline_seconds: float = 10.0
    unlisted: bool = False
    apply: bool = False  # For a write. If false, roll the write back and only return its effect.


class DatabasesRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    deadline_seconds: float = _DATABASES_SECONDS


class BackupRequest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The body of POST /backup. `unlisted` is as in SqlRequest."""

    databases: tuple[str, ...] | None = None  # None means all databases in the cluster's list.
    unlisted: bool = False


_Asked = TypeVar("_Asked", SqlRequest, DatabasesRequest)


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

    def _handler(
        self, kind: type[_Asked], answer: Callable[[_Asked, float], Coroutine[Any, Any, dict[str, Any]]]
    ) -> unix_http.Handler:
        """Return a handler that decodes the body as `kind`, and calls `answer` with it and the deadline in seconds."""

        def handle(body: bytes) -> Response:
            asked = decoding.from_json(body or b"{}", kind)
            seconds = min(max(asked.deadline_seconds, 0.1), _MAX_SECONDS)
            changes = getattr(asked, "apply", False)
            return routes.as_json(self._wait(answer(asked, seconds), seconds + _LATE_SECONDS, changes=changes))

        return routes.with_errors(handle)

    async def _databases(self, _: DatabasesRequest, seconds: float) -> dict[str, Any]:
        return {"databases": await self._worker.databases.names(deadline_seconds=seconds)}

    async def _read(self, question: SqlRequest, seconds: float) -> dict[str, Any]:
        deadline = asyncio.get_running_loop().time() + seconds
        await self._require(question, seconds)
        limit = min(max(question.limit, 1), _MAX_ROWS)
        sql, params = bounded(question.sql, limit + 1, question.params)
        database = self._worker.databases.unlisted(question.namespace)
        found = await database.read(sql, params, deadline_seconds=retry.left(deadline))
        return {
            "columns": column_names(found.columns),
            "rows": [[_value(v) for v in row] for row in found.rows[:limit]],
            "truncated": len(found.rows) > limit,
        }

    async def _write(self, question: SqlRequest, seconds: float) -> dict[str, Any]:
        await quorum.require(self._status)
        deadline = asyncio.get_running_loop().time() + seconds
        await self._require(question, seconds)
        database = self._worker.databases.unlisted(question.namespace)
        with contextlib.suppress(_RollBack):
            async with database.transaction(deadline_seconds=retry.left(deadline)) as transaction:
                gone = await _rows_dropped(transaction, question.sql)
                before = await _counters(transaction)
                await transaction.execute(question.sql, question.params)
                after = await _counters(transaction)
                if not question.apply:
                    raise _RollBack
        # Use SQLite's own counter, because Dqlite's reply leaves out rows that triggers and foreign keys changed. That
        # counter misses the rows of a dropped table unless other tables refer to it, so `gone` covers that case.
        rows = max(after[0] - before[0], gone)
        return {"rows-affected": rows, "applied": question.apply, **({"schema": True} if after[1] != before[1] else {})}

    async def _require(self, question: SqlRequest, seconds: float) -> None:
        """Refuse a database that is not in the cluster's list. A misspelled name would create an empty database."""
        if not question.unlisted:
            _refuse_unlisted((question.namespace,), await self._worker.databases.names(deadline_seconds=seconds))

    def _backup(self, body: bytes) -> Response:
        asked = decoding.from_json(body or b"{}", BackupRequest)
        listed = self._wait(self._worker.databases.names(), _DATABASES_SECONDS)
        wanted = listed if asked.databases is None else asked.databases
        if not asked.unlisted:
            # Check all names first: once the response has begun, an error can be logged, but not sent to the client.
            _refuse_unlisted(wanted, listed)
        parts = self._parts(self._worker.backup(wanted, listed, *self._versions))
        first = next(parts)  # Fetch one part before answering, so that an early error becomes an error response.
        return 200, "application/x-tar", _chained(first, parts)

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
        answered = quorum.answer(work, self._status, changes=changes)
        return routes.wait(answered, self._loop, limit_seconds, watch=watch, changes=changes)

    async def _status(self) -> Status:
        return self._worker.status()


def _refuse_unlisted(names: Sequence[str], known: Sequence[str]) -> None:
    for name in names:
        if name not in known:
            raise errors.Refused(f"there is no database {name}; existing databases: {', '.join(known)}")


async def _counters(transaction: Transaction) -> tuple[int, int]:
    """Return SQLite's counters: rows changed by this connection, and changes of the database's schema."""
    found = await transaction.query("SELECT total_changes(), (SELECT schema_version FROM pragma_schema_version)")
    changes, version = found.one()
    return changes, version


async def _rows_dropped(transaction: Transaction, sql: str) -> int:
    """If this statement drops a table, return how many rows the table has. Otherwise return 0."""
    name = statements.dropped_table(sql)
    if name is None:
        return 0
    there = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"
    if not (await transaction.query(there, (name,))).rows:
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
    # semicolon, `check` refuses the outer SELECT, and the statement runs without a limit.
    text = re.sub(r";\s*\Z", "", sql)
    inside = f"SELECT * FROM (\n{text}\n) LIMIT ?"
    try:
        statements.check(inside, (*params, rows))
    except errors.Refused:
        return sql, params
    return inside, (*params, rows)


def column_names(found: Sequence[str]) -> list[str]:
    """Undo SQLite's renaming of duplicate columns (`id:1`), which the outer SELECT of `bounded` causes."""
    split = (re.fullmatch(r"(.*):\d+", name, re.DOTALL) for name in found)
    return [again[1] if again and again[1] in found else name for name, again in zip(found, split, strict=True)]


def _chained(first: bytes, rest: Generator[bytes]) -> Iterator[bytes]:
    with contextlib.closing(rest):
        yield first
        yield from rest


def _value(value: object) -> object:
    """Return the value in a form that JSON can express. JSON has neither bytes nor infinities."""
    if isinstance(value, bytes):
        return {"blob": value.hex()}
    if isinstance(value, float) and value in (float("inf"), float("-inf")):
        return {"real": str(value)}
    return value
