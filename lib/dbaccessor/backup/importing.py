"""Adds a database to a running cluster, so that programs see either all of it or none.

Programs can only open a database that has a row in `namespace_list`, and backups omit content whose incarnation has no
row (`dbaccessor.client.aio.namespaces`). An import therefore reserves the name, loads the content under a new
incarnation, and inserts the row last. A later import of the same name takes the reservation over and starts afresh.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from dbaccessor import errors
from dbaccessor.backup.loading import Source
from dbaccessor.client import retry
from dbaccessor.client.aio import namespaces, reservations, schema, shrinking
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.sql import internal_tables

_STEP_SECONDS: Final = 120.0
_ABANDON_SECONDS: Final = 30.0
_PREFIX: Final = "import-"

_T = TypeVar("_T")


class Import:
    """One attempt to add the database `name`. Its methods raise DbAccessorError."""

    def __init__(self, databases: Databases, name: str) -> None:
        self._databases = databases
        self._name = name
        self._incarnation = _PREFIX + secrets.token_hex(8)

    async def check(self) -> None:
        """Raise Refused if the database exists. Changes nothing."""
        await self._run(CONTROLLER, self._require_unlisted, read_only=True)
        await self._run(self._name, self._read_content, read_only=True)

    async def run(self, source: Source) -> None:
        """Load the database and publish it. After a refusal or a cancellation, free its name and its pages again.

        If the cluster is unavailable, the name stays reserved, so that no program starts on an empty database.
        """
        try:
            await self._run(CONTROLLER, self._reserve)
            await self._empty()
            await source.load(self._databases.connector, self._name, self._incarnation)
            await self._run(CONTROLLER, self._publish)
        except (errors.Refused, asyncio.CancelledError) as error:
            if not isinstance(error, errors.LATER):
                with contextlib.suppress(errors.DbAccessorError, TimeoutError):
                    await asyncio.wait_for(self._abandon(), _ABANDON_SECONDS)
            raise

    async def _reserve(self, tx: Transaction) -> None:
        await self._require_unlisted(tx)
        await reservations.take(tx, self._name, self._incarnation)

    async def _empty(self) -> None:
        """Replace whatever an earlier import or a deletion has left with an empty database of this incarnation."""
        while True:  # Another round is only needed if a superseded import has just done the same.
            previous = await self._run(self._name, self._read_content, read_only=True)
            # The name is still reserved after that read, so the content is not a published database's.
            await self._run(CONTROLLER, self._require_reserved, read_only=True)

            async def replace(tx: Transaction, previous: str = previous) -> bool:
                if await self._read_content(tx) not in (previous, self._incarnation):
                    return False
                await schema.empty(tx)
                await tx.execute(namespaces.CREATE_FENCE)
                await tx.execute(f"INSERT INTO {namespaces.FENCE} VALUES (?)", (self._incarnation,))
                await schema.apply(tx, (), own_version=0, lowest_version=0)  # A backup expects these tables too.
                return True

            if await self._run(self._name, replace):
                return

    async def _publish(self, tx: Transaction) -> None:
        if await self._listed_incarnation(tx) != self._incarnation:
            await self._require_reserved(tx)
            sql = "INSERT INTO namespace_list (namespace, incarnation) VALUES (?, ?)"
            await tx.execute(sql, (self._name, self._incarnation))
            await reservations.release(tx, self._name, self._incarnation)

    async def _abandon(self) -> None:
        # A commit that publishes the database may still be on its way. A new incarnation makes that one fail.
        abandoned = self._incarnation
        self._incarnation = secrets.token_hex(8)

        async def revoke(tx: Transaction) -> bool:
            if await reservations.holder(tx, self._name) not in (abandoned, self._incarnation):
                return False
            await reservations.take(tx, self._name, self._incarnation)
            return True

        async def clear(tx: Transaction) -> None:
            if await namespaces.read_incarnation(tx) == self._incarnation:
                await schema.empty(tx)

        if await self._run(CONTROLLER, revoke):
            with contextlib.suppress(errors.Refused):  # The content is someone else's.
                await self._empty()
                await self._run(self._name, clear)
                await shrinking.shrink(self._databases.connector, self._name)
            await self._run(CONTROLLER, lambda tx: reservations.release(tx, self._name, self._incarnation))

    async def _require_reserved(self, tx: Transaction) -> None:
        await self._require_unlisted(tx)
        if await reservations.holder(tx, self._name) != self._incarnation:
            raise errors.Refused(f"another import of {self._name} has replaced this one: wait for it to finish")

    async def _require_unlisted(self, tx: Transaction) -> None:
        if (incarnation := await self._listed_incarnation(tx)) is not None:
            raise self._exists("an earlier import has completed" if incarnation.startswith(_PREFIX) else "")

    async def _listed_incarnation(self, tx: Transaction) -> str | None:
        rows = (await tx.query("SELECT incarnation FROM namespace_list WHERE namespace = ?", (self._name,))).rows
        return str(rows[0][0]) if rows else None

    async def _read_content(self, tx: Transaction) -> str:
        """Return the content's incarnation, or "". Raises Refused for a client's tables in an unlisted database."""
        if incarnation := await namespaces.read_incarnation(tx):
            return incarnation
        entries = await tx.query("SELECT sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'")
        if not all(internal_tables.is_own(str(sql)) for (sql,) in entries.rows):
            raise self._exists("it is not listed, but has tables")
        return ""

    def _exists(self, detail: str) -> errors.Refused:
        return errors.Refused(
            f"the database {self._name} already exists{detail and f' ({detail})'}, so nothing was changed: choose a new"
            " name with --database, or stop every member and add --put-aside to replace all databases"
        )

    async def _run(self, name: str, fn: Callable[[Transaction], Awaitable[_T]], *, read_only: bool = False) -> _T:
        """Run the idempotent `fn` in a transaction on the database `name`."""
        database = self._databases.unlisted(name)
        deadline = asyncio.get_running_loop().time() + _STEP_SECONDS
        keys = name == CONTROLLER  # Foreign keys would make dropping a table delete its rows one by one.
        return await retry.run_idempotent(
            lambda: database.run(fn, read_only=read_only, foreign_keys=keys, deadline_seconds=retry.left(deadline)),
            deadline,
        )
