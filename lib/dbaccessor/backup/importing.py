"""Adds a database to a running cluster, or replaces its content, so that programs see all of the file or none.

Programs can only open a database that has a row in `namespace_list`, and backups omit content whose incarnation has no
row (`dbaccessor.client.aio.namespaces`). To add a database, an import therefore reserves the name, loads the content
under a new incarnation, and inserts the row last. A later import of the same name takes the reservation over and starts
afresh. A dropped database stays sealed until it has its row. A database that exists keeps its row and its incarnation.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import loading, replacement
from dbaccessor.backup.loading import Source
from dbaccessor.backup.progress import Progress
from dbaccessor.client import retry
from dbaccessor.client.aio import namespaces, reservations, schema, tombstones
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases

_STEP_SECONDS: Final = 120.0
_UNDO_SECONDS: Final = 30.0
_PREFIX: Final = "import-"


class Import:
    """One attempt to import the database `name`. Its methods raise DbAccessorError.

    The database must be missing or empty. With `old_copy`, it must exist, and its content is saved in that file.
    `is_resumed` says that `check` has found an unfinished replacement, whose command has saved the content instead.
    """

    def __init__(
        self, databases: Databases, name: str, *, old_copy: Path | None = None, progress: Progress | None = None
    ) -> None:
        self._databases = databases
        self._name = name
        self._old_copy = old_copy
        self._progress = progress
        self.is_resumed = False
        self._incarnation = _PREFIX + secrets.token_hex(8)

    async def check(self) -> str | None:
        """Return the database's incarnation if it exists. Raises Refused if it may not be loaded."""
        is_empty = await loading.is_empty(self._databases.connector, self._name)
        incarnation = await self._run(CONTROLLER, self._listed_incarnation, read_only=True)
        if incarnation is None and self._old_copy is not None:
            raise errors.NoDatabase(
                f"there is no database {self._name} to replace, so nothing was changed: check the name with"
                " `dbaccessor databases`, or omit --replace to add a new database"
            )
        if incarnation is None:
            await self._run(self._name, self._read_content, read_only=True)
            return None
        self.is_resumed = await self._databases.is_being_replaced(self._name)
        if self.is_resumed and self._old_copy is None:
            raise errors.Refused(replacement.unfinished(self._name))
        if not self.is_resumed:
            await self._databases.finish_creation(self._name)
        if not is_empty and self._old_copy is None:
            raise self._exists("an earlier import has completed" if incarnation.startswith(_PREFIX) else "")
        return incarnation

    async def run(self, source: Source) -> None:
        if (incarnation := await self.check()) is None:
            await self._add(source)
        else:
            await self._replace(source, incarnation)

    async def _replace(self, source: Source, incarnation: str) -> None:
        async def forget_patches(tx: Transaction) -> None:
            """Make the next `Databases.create` apply the schema patches that the new content lacks."""
            sql = "UPDATE namespace_list SET complete = '' WHERE namespace = ? AND incarnation = ?"
            await tx.execute(sql, (self._name, incarnation))

        await self._run(CONTROLLER, forget_patches)  # This process may be killed before the second call.
        connector = self._databases.connector
        load = loading.Load(connector, self._name, incarnation, old_copy=self._old_copy, progress=self._progress)
        await _undoing(load.run(source), load.discard)
        await self._run(CONTROLLER, forget_patches)

    async def _add(self, source: Source) -> None:
        """Load the database and publish it. After a refusal or a cancellation, free its name and its pages again.

        If that fails, or the cluster is unavailable, the name stays reserved, so that no program starts on an empty
        database.
        """

        async def add() -> None:
            await self._run(CONTROLLER, self._reserve)
            await self._empty()
            # Whoever cancels the import from now on finds this incarnation in the content, and so stops the loading.
            await self._run(CONTROLLER, self._require_reserved, read_only=True)
            connector = self._databases.connector
            await loading.Load(connector, self._name, self._incarnation, progress=self._progress).run(source)
            await self._run(CONTROLLER, self._publish)

        await _undoing(add(), lambda: self._databases.cancel_import(self._name, self._incarnation))
        await self._databases.finish_creation(self._name, deadline_seconds=_STEP_SECONDS)  # This removes a seal.

    async def _reserve(self, tx: Transaction) -> None:
        await self._require_unlisted(tx)
        await reservations.take(tx, self._name, self._incarnation)

    async def _empty(self) -> None:
        """Replace whatever an earlier import or a deletion has left with an empty database of this incarnation."""
        is_dropped = self._name in await self._run(CONTROLLER, tombstones.names, read_only=True)
        while True:  # Another round is only needed if a superseded import has just done the same.
            previous = await self._run(self._name, self._read_content, read_only=True)
            # The name is still reserved after that read, so the content is not a published database's.
            await self._run(CONTROLLER, self._require_reserved, read_only=True)

            async def replace(tx: Transaction, previous: str = previous) -> bool:
                if await self._read_content(tx) not in (previous, self._incarnation):
                    return False
                if is_dropped:
                    await tombstones.seal(tx, self._incarnation)
                else:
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
            raise errors.Refused(
                f"the database {self._name} already exists (it is not listed, but has tables), so nothing was changed:"
                " choose a new name with --database"
            )
        return ""

    def _exists(self, detail: str) -> errors.Refused:
        return errors.Refused(
            f"the database {self._name} already exists{detail and f' ({detail})'}, so nothing was changed: choose a new"
            " name with --database, or add --replace"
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


async def _undoing(work: Awaitable[None], undo: Callable[[], Awaitable[object]]) -> None:
    """Wait for `work`. If it is refused or cancelled, try `undo`."""
    try:
        await work
    except (errors.Refused, asyncio.CancelledError) as error:
        if not isinstance(error, errors.LATER):
            with contextlib.suppress(errors.DbAccessorError, TimeoutError):
                await asyncio.wait_for(undo(), _UNDO_SECONDS)
        raise
