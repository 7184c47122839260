"""Gives the DB-API, the asyncio API and SQLAlchemy the same methods, so that a test can make generated calls."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sqlite3
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import sqlalchemy
from sqlalchemy import orm

from dbaccessor import dbapi, errors
from dbaccessor.client.aio.database import Database
from dbaccessor.client.local_reads.queries import decode_text
from samples.random_cases import Call

WAIT_SECONDS = 60


class Outcome(NamedTuple):
    """What a call has returned. A count or rowid is None if the interface does not report it."""

    columns: tuple[str, ...] = ()
    rows: tuple[tuple[object, ...], ...] = ()
    rowcount: int | None = None
    rowid: int | None = None


class RejectedError(Exception):
    """SQLite or the library has rejected a call. An outage raises its original error instead."""

    def __init__(self, error: Exception, *, is_constraint: bool) -> None:
        super().__init__(f"{type(error).__name__}: {error}")
        self.is_constraint = is_constraint


class DbApi:
    """A connection in autocommit mode, to a cluster or a file. `module` has its exception classes."""

    def __init__(self, connection: Any, module: Any = sqlite3) -> None:
        self.connection = connection
        self._module = module
        connection.text_factory = decode_text

    async def set_foreign_keys(self, is_wanted: bool) -> bool:
        """Return whether foreign keys are now enforced."""
        self.connection.execute(f"PRAGMA foreign_keys = {is_wanted}")
        return is_wanted

    async def begin(self) -> None:
        self.connection.execute("BEGIN")

    async def end(self, *, commits: bool) -> None:
        try:
            with self._rejections():
                if commits:
                    self.connection.commit()
        finally:
            self.connection.rollback()

    async def run(self, call: Call) -> Outcome:
        if call.method == "flush":
            return self._flush(call)
        with self._rejections():
            cursor = getattr(self.connection, "execute" if call.method == "query" else call.method)(*call.arguments)
            rows = _tuples(cursor.fetchall())
        columns = tuple(column[0] for column in cursor.description or ())
        rowcount = cursor.rowcount if cursor.rowcount >= 0 else None
        return Outcome(columns, rows, rowcount, cursor.lastrowid if call.method == "execute" else None)

    def _flush(self, call: Call) -> Outcome:
        """Do what SQLAlchemy does with a file, and return the ids. RETURNING changes when SQLite checks a key."""
        with self._rejections(), self.connection:
            self.connection.execute("BEGIN")
            ids = []
            for sql, row in call.statements:
                cursor = self.connection.execute(f"{sql} RETURNING id" if row[0] is None else sql, row)
                ids += cursor.fetchall() or [row[:1]]
        return Outcome(rows=tuple(ids))

    @contextlib.contextmanager
    def _rejections(self) -> Iterator[None]:
        try:
            yield
        except (dbapi.Unavailable, dbapi.CommitInDoubt):
            raise
        except self._module.Error as error:
            raise RejectedError(error, is_constraint=isinstance(error, self._module.IntegrityError)) from error


class Orm(DbApi):
    """Runs each flush in a session on a SQLAlchemy connection, and all other calls on a DB-API connection."""

    def __init__(self, connection: Any, bind: sqlalchemy.Connection) -> None:
        super().__init__(connection)
        self._bind = bind

    async def set_foreign_keys(self, is_wanted: bool) -> bool:
        self._bind.exec_driver_sql(f"PRAGMA foreign_keys = {is_wanted}")
        self._bind.commit()
        return await super().set_foreign_keys(is_wanted)

    def _flush(self, call: Call) -> Outcome:
        model = _model(call.statements[0][0].split()[2])
        objects = [model(id=key, name=name, size=size) for _, (key, name, size) in call.statements]
        with self._rejections(), orm.Session(self._bind, expire_on_commit=False) as session:
            session.add_all(objects)
            try:
                session.commit()
            except sqlalchemy.exc.DBAPIError as error:
                raise error.orig from None
        return Outcome(rows=tuple((each.id,) for each in objects))


@functools.cache
def _model(table: str) -> Any:
    class Base(orm.DeclarativeBase):
        pass

    class Row(Base):
        __tablename__ = table
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        name: orm.Mapped[str | None]
        size: orm.Mapped[int | None]

    return Row


class Asyncio:
    """A `Database`. With `uses_tasks`, each call runs in a task of its own, as it does under `gather`."""

    def __init__(self, database: Database, *, uses_tasks: bool) -> None:
        self.database = database
        self._uses_tasks = uses_tasks
        self._block: Any = None
        self._transaction: Any = None

    async def set_foreign_keys(self, is_wanted: bool) -> bool:
        return True

    async def begin(self) -> None:
        self._block = self.database.transaction(deadline_seconds=WAIT_SECONDS)
        self._transaction = await self._block.__aenter__()

    async def end(self, *, commits: bool) -> None:
        block, self._block, self._transaction = self._block, None, None
        if block is not None:
            with self._rejections():
                await block.__aexit__(*((None, None, None) if commits else (LookupError, LookupError(), None)))

    async def run(self, call: Call) -> Outcome:
        if self._transaction is not None:
            pending = getattr(self._transaction, call.method)(*call.arguments)
        else:
            method = getattr(self.database, "read" if call.method == "query" else call.method)
            pending = method(*call.arguments, deadline_seconds=WAIT_SECONDS)
        with self._rejections():
            result = await (asyncio.create_task(pending) if self._uses_tasks else pending)
        if call.method == "query":
            return Outcome(tuple(result.columns), _tuples(result.rows))
        if call.method == "executescript":
            return Outcome()
        rows = result.returned
        return Outcome(tuple(rows.columns), _tuples(rows.rows), result.rows_affected, result.last_insert_id)

    @contextlib.contextmanager
    def _rejections(self) -> Iterator[None]:
        try:
            yield
        except errors.Refused as error:
            raise RejectedError(error, is_constraint=isinstance(error, errors.ConstraintFailed)) from error


def _tuples(rows: Iterable[Iterable[object]]) -> tuple[tuple[object, ...], ...]:
    return tuple(map(tuple, rows))
