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
from typing import Final

from dbaccessor import errors
from dbaccessor.backup.loading import Source
from dbaccessor.client import retry
from dbaccessor.client.aio import namespaces, reservations, schema
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases

_STEP_SECONDS: Final = 120.0
_ABANDON_SECONDS: Final = 30.0
_PREFIX: Final = "import-"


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

        If that fails, or the cluster is unavailable, the name stays reserved, so that no program starts on an empty
        or partial database.
        """
        try:
            await self._run(CONTROLLER, self._reserve)
            await self._empty()
            # Whoever cancels the import from now on finds this incarnation in the content, and so stops the loading.
            await self._run(CONTROLLER, self._require_reserved, read_only=True)
            await source.load(self._databases.connector, self._name, self._incarnation)
            await self._run(CONTROLLER, self._publish)
        except (errors.Refused, asyncio.CancelledError) as error:
            if not isinstance(error, errors.LATER):
                await self._abandon()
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
        with contextlib.suppress(errors.DbAccessorError):
            await self._databases.cancel_import(self._name, self._incarnation, deadline_seconds=_ABANDON_SECONDS)

    async def _require_reserved(self, tx: Transaction) -> None:
        await self._require_unlisted(tx)
        if await reservations.holder(tx, self._name) != self._incarnation:
            raise errors.Refused(f"this import of {self._name} was cancelled, or another one has replaced it")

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
        if await namespaces.has_user_objects(tx):
            raise self._exists("it is not listed, but has tables")
        return ""

    def _exists(self, detail: str) -> errors.Refused:
        return errors.Refused(
            f"the database {self._name} already exists{detail and f' ({detail})'}, so nothing was changed: choose a new"
            " name with --database, or stop every member and add --put-aside to replace all databases"
        )

    async def _run[T](self, name: str, fn: Callable[[Transaction], Awaitable[T]], *, read_only: bool = False) -> T:
        """Run the idempotent `fn` in a transaction on the database `name`."""
        database = self._databases.unlisted(name)
        deadline = asyncio.get_running_loop().time() + _STEP_SECONDS
        keys = name == CONTROLLER  # Foreign keys would make dropping a table delete its rows one by one.
        return await retry.run_idempotent(
            lambda: database.run(fn, read_only=read_only, foreign_keys=keys, deadline_seconds=retry.left(deadline)),
            deadline,
        )
