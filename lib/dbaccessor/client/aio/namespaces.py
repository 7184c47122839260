"""Creates, lists and deletes databases. Each has a row in the controller database's `namespace_list` table.

Each row has a random id, the *incarnation*, which is also stored in the database itself. If the two differ, the content
was left behind by a deleted database of the same name, and `create` deletes it (docs/contribute/decisions.md).
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import json
import logging
import re
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, MutableMapping, Sequence
from typing import Final, cast
from weakref import WeakValueDictionary

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio import reservations, schema, shrinking, tombstones
from dbaccessor.client.aio.database import CONTROLLER as CONTROLLER
from dbaccessor.client.aio.database import Connector, Database, Transaction, allow_unlisted
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.pool import ConnectionBudget, Gate
from dbaccessor.client.aio.schema import Patch
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.client.instruments import Namespace
from dbaccessor.sql import internal_tables, statements
from dbaccessor.sql.internal_tables import CREATE_FENCE as CREATE_FENCE
from dbaccessor.sql.internal_tables import FENCE as FENCE

log = logging.getLogger(__name__)

_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}")

# Maps each given database that exists to its `complete` column (see `Databases._hash_patches`), or to "" if it needs a
# newer program. The result is a single JSON row, because Dqlite would split many rows over several responses.
_LOOKUP_SQL: Final = (
    "SELECT json_group_object(namespace, iif(needs <= ?, complete, '')) FROM namespace_list"
    " WHERE namespace IN (SELECT value FROM json_each(?))"
)
# The value of `complete` in a new row. It proves that content with another incarnation belongs to a deleted database.
CREATING: Final = "creating"
# A lookup waits this long beyond its deadline for the query's own error, which explains why no leader was reached.
_EXPLANATION_SECONDS: Final = 0.05


class Databases:
    """Creates, deletes and lists databases, and gives all code in one process the same handle to each.

    `version` is this program's version, which schema patches can require. `epoch` returns the cluster's current epoch.
    Use this object on one event loop only.
    """

    def __init__(
        self,
        connector: Connector,
        leader_check: AsyncLeaderCheck,
        counts: MutableMapping[str, Namespace],
        version: int = 0,
        epoch: Callable[[], object] = lambda: None,
    ) -> None:
        self._version = version
        self._epoch = epoch
        self.connector = connector
        self._leader_check = leader_check
        self._counts = counts
        self._budget = ConnectionBudget(lambda: connector.known_controllers)
        self._handles: dict[str, Database] = {}
        self._unlisted: dict[str, Database] = {}
        # One lock per database that is being created or deleted. It exists while a caller holds or awaits it.
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        # The names that the next query looks up in `namespace_list`, each with the latest deadline of its callers.
        self._pending_lookups: dict[str, float] = {}
        self._lookup_query = SharedQuery(self._run_lookups)

    def database(self, name: str) -> Database:
        """Return this process's handle to a database. If there is no such database, its methods raise NoDatabase."""
        if name == CONTROLLER:
            return self.unlisted(name)
        if name not in self._handles:
            self._handles[name] = self._open(name, functools.partial(self.require, name))
        return self._handles[name]

    def permanent(self, name: str) -> Database:
        """Return this process's handle to a database that is never deleted. Create the database before you use it.

        Unlike `database`, this handle does not check `namespace_list` for each new connection. So after a change of
        leader, it does not wait for that check together with hundreds of other connections.
        """
        if name not in self._handles:
            self._handles[name] = self._open(name)
        return self._handles[name]

    def unlisted(self, name: str) -> Database:
        """Return a handle that does not check `namespace_list`. Its first request creates a missing database."""
        if name not in self._unlisted:
            self._unlisted[name] = self._open(name)
        return self._unlisted[name]

    def _open(self, name: str, gate: Gate | None = None) -> Database:
        budget = None if gate is None else self._budget
        database = Database(self.connector, name, self._leader_check, gate or allow_unlisted, budget)
        return database.measure(self._counts[name])

    async def names(self, *, deadline_seconds: float = 10) -> tuple[str, ...]:
        """Return the names of all databases, the controller's own first."""
        sql = "SELECT namespace FROM namespace_list ORDER BY namespace"
        rows = await self.unlisted(CONTROLLER).read(sql, deadline_seconds=deadline_seconds)
        return (CONTROLLER, *(str(row[0]) for row in rows.rows))

    async def create(
        self,
        name: str,
        patches: Sequence[Patch] = (),
        *,
        provided: Callable[[Transaction], Awaitable[None]] | None = None,
        even_if_dropped: bool = False,
        deadline_seconds: float = 30,
    ) -> tuple[Patch, ...]:
        """Create the database if necessary, and apply the missing patches. Idempotent; call this at every start.

        Return the patches that are deferred until all controllers report a newer version. Call again later to apply
        them. `provided` is called in the transaction that inserts the row into the controller database, and if it
        raises, no database is created. Raises ValueError unless the patches are numbered consecutively from 1, and
        NoDatabase after `drop`.
        """
        check_name(name)
        schema.check_numbers(patches)
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        new_incarnation = secrets.token_hex(8)

        async def insert(tx: Transaction) -> tuple[str, int] | None:
            if await reservations.is_reserved(tx, name):
                return None
            if not even_if_dropped and name in await tombstones.names(tx):
                raise await tombstones.explain_absence(tx, name)
            if provided is not None:
                await provided(tx)
            await tx.execute(
                "INSERT INTO namespace_list (namespace, incarnation, complete) VALUES (?, ?, ?)"
                " ON CONFLICT (namespace) DO NOTHING",
                (name, new_incarnation, CREATING),
            )
            select_sql = "SELECT incarnation, needs FROM namespace_list WHERE namespace = ?"
            row_incarnation, required_version = (await tx.query(select_sql, (name,))).one()
            if required_version > self._version:
                raise schema.too_old(required_version, self._version)
            # Any controller may have the database open, so the lowest version among them decides which patches can run.
            lowest_version = (await tx.query("SELECT coalesce(min(application), 0) FROM controller_node")).scalar()
            needs = max((p.needs for p in patches if p.needs <= lowest_version), default=0)
            update_sql = "UPDATE namespace_list SET needs = ? WHERE namespace = ? AND needs < ?"
            await tx.execute(update_sql, (needs, name, needs))
            return row_incarnation, lowest_version

        async with self._lock_database(name, deadline):
            patches_hash = self._hash_patches(patches)
            if await self._look_up(name, deadline) == patches_hash:
                return ()
            if (row := await _run_idempotent(self.unlisted(CONTROLLER), insert, deadline)) is None:
                raise errors.NotReady(reservations.unfinished(name))
            incarnation, lowest_version = row
            deferred = await self._build(name, incarnation, patches, lowest_version, deadline)
            if not deferred:
                # Record that all patches have run, so that `create` on other controllers can return early.
                record_sql = "UPDATE namespace_list SET complete = ? WHERE namespace = ? AND incarnation = ?"
                with contextlib.suppress(errors.DbAccessorError):
                    await self.unlisted(CONTROLLER).run(
                        lambda tx: tx.execute(record_sql, (patches_hash, name, incarnation)),
                        deadline_seconds=retry.left(deadline),
                    )
            self._close_unlisted(name)
        for patch in deferred:
            log.info("%s: %s is deferred until all controllers run version %d", name, patch.name, patch.needs)
        return deferred

    async def finish_creation(self, name: str, *, deadline_seconds: float = 30) -> None:
        """Create the tables that an interrupted `create` left out of a listed database. Applies no patches.

        Version 0.4.0 let programs write to such a database, so its content is deleted only if a later version created
        the row.
        """
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        sql = "SELECT incarnation, complete FROM namespace_list WHERE namespace = ?"
        async with self._lock_database(name, deadline):
            rows = await self.unlisted(CONTROLLER).read(sql, (name,), deadline_seconds=retry.left(deadline))
            if not rows.rows:
                raise errors.NotReady(f"{name} was deleted concurrently")
            incarnation, complete = rows.one()
            if not complete and await self.is_being_replaced(name, deadline_seconds=retry.left(deadline)):
                return  # A member must become ready even if nobody finishes that.
            stored_id = ""
            try:
                stored_id = await self._stored_incarnation(name, deadline)
                if not stored_id or (stored_id != incarnation and complete == CREATING):
                    await self._build(name, incarnation, (), 0, deadline)
                elif stored_id == incarnation and not complete and await self._is_sealed(name, deadline):
                    await self._build(name, incarnation, (), 0, deadline)  # An import has just listed it.
            except errors.Refused as error:
                if stored_id:  # No program may start on that content.
                    problem = f"{name} still has the content of a deleted database or an unfinished import"
                    raise errors.NotReady(f"{problem}, which cannot be removed: {error}") from error
                raise
            finally:
                self._close_unlisted(name)

    async def is_being_replaced(self, name: str, *, deadline_seconds: float = 30) -> bool:
        """Return whether the leader refuses this database's statements (`dbaccessor.backup.replacement`)."""
        deadline = asyncio.get_running_loop().time() + deadline_seconds

        async def attempt() -> bool:
            with contextlib.closing(await self.connector.to_leader(deadline=deadline)) as connection:
                await connection.open_database(name, deadline_seconds=retry.left(deadline))
                try:
                    await connection.query("PRAGMA user_version", deadline_seconds=retry.left(deadline))
                except errors.NotReady as error:
                    if errors.is_being_replaced(error):
                        return True
                    raise
            return False

        return await retry.Retries(deadline).run(attempt)

    async def _build(
        self, name: str, incarnation: str, patches: Sequence[Patch], lowest_version: int, deadline: float
    ) -> tuple[Patch, ...]:
        """Clear content left by a deleted database of this name, and apply the patches. Return the deferred ones."""
        database = self.unlisted(name)
        while True:
            stored_id, applied = await database.run(_inspect, read_only=True, deadline_seconds=retry.left(deadline))
            if stored_id not in ("", incarnation):
                if await self._listed_incarnation(name, deadline) != incarnation:
                    raise errors.NotReady(f"{name} was deleted and recreated concurrently")
                await self._clear(name, stored_id, deadline)
                continue
            part, foreign_keys = next(schema.parts(patches, applied))

            async def build(
                tx: Transaction, stored_id: str = stored_id, part: Sequence[Patch] = part
            ) -> tuple[Patch, ...] | None:
                if await read_incarnation(tx) not in (stored_id, incarnation):
                    return None  # Another caller has changed the incarnation, so check again.
                await tombstones.unseal(tx)
                await tx.execute(CREATE_FENCE)
                await tx.execute(f"INSERT INTO {FENCE} VALUES (?) ON CONFLICT DO NOTHING", (incarnation,))
                return await schema.apply(tx, part, own_version=self._version, lowest_version=lowest_version)

            deferred = await _run_idempotent(database, build, deadline, foreign_keys=foreign_keys)
            if deferred or (deferred is not None and len(part) == len(patches)):
                return (*deferred, *patches[len(part) :])

    def _hash_patches(self, patches: Sequence[Patch]) -> str:
        """Return the hash that `namespace_list.complete` holds once all these patches have run in a database.

        The hash includes the epoch, so that a restore, which begins a new epoch, invalidates it. This is necessary
        because a restored database may lack patches that its row reports as applied.
        """
        return hashlib.sha256("\n".join([str(self._epoch()), *(p.digest for p in patches)]).encode()).hexdigest()

    async def delete(self, name: str, *, deadline_seconds: float = 30) -> None:
        """Delete the database's row, content and pages, in that order. Idempotent. Raises Refused for "controller".

        This also cancels an unfinished import. If this process is killed or the deadline passes, the next call
        completes the deletion.
        """
        check_name(name)
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        async with self._lock_database(name, deadline):
            if incarnation := await self._listed_incarnation(name, deadline):
                stored_id = await self._mark_content(name, incarnation, deadline)
                delete_sql = "DELETE FROM namespace_list WHERE namespace = ? AND incarnation = ?"
                row = (name, incarnation)
                await _run_idempotent(self.unlisted(CONTROLLER), lambda tx: tx.execute(delete_sql, row), deadline)
                for content_id in dict.fromkeys((stored_id, incarnation)):
                    await self._clear(name, content_id, deadline)
            else:
                await self._clear_unlisted(name, deadline)
            self.forget(name)
            await self._free_pages(name, deadline)

    async def drop(self, name: str, *, deadline_seconds: float = 30) -> None:
        """Delete a database so that programs can neither write to it nor create it again (`tombstones`). Idempotent."""
        check_name(name)
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        controller = self.unlisted(CONTROLLER)

        async def is_still_dropped(tx: Transaction) -> bool:
            return name in await tombstones.names(tx) and not await reservations.is_reserved(tx, name)

        async def seal(tx: Transaction) -> None:
            if await read_incarnation(tx) == stored_id and not await tombstones.is_sealed(tx):
                await tombstones.seal(tx)

        async with self._lock_database(name, deadline):
            if incarnation := await self._listed_incarnation(name, deadline):
                await self._mark_content(name, incarnation, deadline)
                await _run_idempotent(controller, lambda tx: tombstones.add(tx, name, incarnation), deadline)
            stored_id = await self._stored_incarnation(name, deadline)
            # If the name is in use again, the content may be that of its new database.
            if await controller.run(is_still_dropped, read_only=True, deadline_seconds=retry.left(deadline)):
                await _run_idempotent(self.unlisted(name), seal, deadline, foreign_keys=False)
                await self._free_pages(name, deadline)
            self.forget(name)

    async def cancel_import(self, name: str, incarnation: str | None = None, *, deadline_seconds: float = 30) -> bool:
        """Stop an unfinished import, delete its content and free the name. Return False if there is no such import.

        With `incarnation`, cancel only that import. A listed database is never changed.
        """
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        if is_cancelled := await self._cancel_import(name, incarnation, deadline):
            await self._free_pages(name, deadline)
        return is_cancelled

    async def _cancel_import(self, name: str, incarnation: str | None, deadline: float) -> bool:
        controller = self.unlisted(CONTROLLER)
        own_id = secrets.token_hex(8)

        async def revoke(tx: Transaction) -> bool:
            """Take the reservation over, so that the import can no longer publish the database."""
            holder = await reservations.holder(tx, name)
            if not await reservations.is_reserved(tx, name) or (incarnation and holder not in (incarnation, own_id)):
                return False
            await reservations.take(tx, name, own_id)
            return True

        async def is_still_own(tx: Transaction) -> bool:
            return await reservations.is_reserved(tx, name) and await reservations.holder(tx, name) == own_id

        if not await _run_idempotent(controller, revoke, deadline):
            return False
        # Unlike a read, a write transaction waits for a commit that is still on its way.
        stored_id = await _run_idempotent(self.unlisted(name), read_incarnation, deadline)
        is_own = await controller.run(is_still_own, read_only=True, deadline_seconds=retry.left(deadline))
        if is_own:  # Otherwise, the content may be that of a later import.
            dropped = await controller.run(tombstones.names, read_only=True, deadline_seconds=retry.left(deadline))
            await self._clear(name, stored_id, deadline, seals=name in dropped)
        await _run_idempotent(controller, lambda tx: reservations.release(tx, name, own_id), deadline)
        return True

    async def _free_pages(self, name: str, deadline: float) -> None:
        if not await shrinking.shrink(self.connector, name, deadline_seconds=retry.left(deadline) / 2):
            await _run_idempotent(self.unlisted(CONTROLLER), lambda tx: shrinking.postpone(tx, name), deadline)

    async def _mark_content(self, name: str, incarnation: str, deadline: float) -> str:
        """Return the incarnation of the content to delete along with the row for `incarnation`.

        After an interrupted creation, the content has either an earlier incarnation or none. If it has none, it is
        given the row's, because the next `create` would keep content that has no incarnation.
        """

        async def mark(tx: Transaction) -> None:
            if not await read_incarnation(tx):
                await tx.execute(CREATE_FENCE)
                await tx.execute(f"INSERT INTO {FENCE} VALUES (?)", (incarnation,))

        stored_id = await self._stored_incarnation(name, deadline)
        # If the row has changed since, the content may belong to a database that another caller has created.
        if stored_id == incarnation or await self._listed_incarnation(name, deadline) != incarnation:
            return incarnation
        if not stored_id:
            await _run_idempotent(self.unlisted(name), mark, deadline)
        return stored_id or incarnation

    async def _stored_incarnation(self, name: str, deadline: float) -> str:
        return await self.unlisted(name).run(read_incarnation, read_only=True, deadline_seconds=retry.left(deadline))

    async def _is_sealed(self, name: str, deadline: float) -> bool:
        database = self.unlisted(name)
        return await database.run(tombstones.is_sealed, read_only=True, deadline_seconds=retry.left(deadline))

    async def _clear_unlisted(self, name: str, deadline: float) -> None:
        """Delete content that has no row in `namespace_list`.

        `create` writes the row before the content. So if content has no row, a deletion was interrupted, or an import
        has not finished.
        """
        stored_id = await self._stored_incarnation(name, deadline)
        # After this, an import that wrote `stored_id` has either published the database or never will.
        is_cancelled = await self._cancel_import(name, None, deadline)
        if not is_cancelled and stored_id and await self._listed_incarnation(name, deadline) is None:
            await self._clear(name, stored_id, deadline)

    async def _clear(self, name: str, incarnation: str, deadline: float, *, seals: bool = False) -> None:
        """Delete the content of the database if the content still belongs to this incarnation.

        With "", delete only internal tables, which any write transaction creates. `seals` is for a dropped name.
        """

        async def clear(tx: Transaction) -> None:
            if await read_incarnation(tx) == incarnation and (incarnation or not await has_user_objects(tx)):
                await (tombstones.seal(tx) if seals else schema.empty(tx))

        await _run_idempotent(self.unlisted(name), clear, deadline, foreign_keys=False)

    async def _listed_incarnation(self, name: str, deadline: float) -> str | None:
        sql = "SELECT incarnation FROM namespace_list WHERE namespace = ?"
        result = await self.unlisted(CONTROLLER).read(sql, (name,), deadline_seconds=retry.left(deadline))
        return str(result.rows[0][0]) if result.rows else None

    def forget(self, name: str) -> None:
        """Close the handles to a database that was deleted, here or on another controller, and drop its metrics."""
        self._close_unlisted(name)
        if name in self._handles:
            self._handles.pop(name).close()
        self._counts.pop(name, None)

    def close(self) -> None:
        for database in (*self._handles.values(), *self._unlisted.values()):
            database.close()

    def _close_unlisted(self, name: str) -> None:
        if name in self._unlisted:
            self._unlisted.pop(name).close()

    async def require(self, name: str, deadline: float) -> None:
        """Raise NoDatabase unless the database exists."""
        if name != CONTROLLER and await self._look_up(name, deadline) is None:
            raise await self.unlisted(CONTROLLER).run(
                lambda tx: tombstones.explain_absence(tx, name), read_only=True, deadline_seconds=retry.left(deadline)
            )

    async def _look_up(self, name: str, deadline: float) -> str | None:
        """Return the hash of the patches that have run in the database: "" if unknown, None if there is no database.

        After a leader change, hundreds of databases need new connections at the same time, so they share one query.
        """
        self._pending_lookups[name] = max(deadline, self._pending_lookups.get(name, deadline))
        problem = f"timed out waiting for a leader to confirm the existence of database {name!r}"
        async with retry.in_time(deadline + _EXPLANATION_SECONDS, problem):
            return (await self._lookup_query.answer()).get(name)

    async def _run_lookups(self) -> dict[str, str]:
        """Look up all pending names with one query. Return the hash of each existing database's patches."""
        deadlines = self._pending_lookups
        self._pending_lookups = {}
        params = (self._version, json.dumps(list(deadlines)))
        seconds_left = retry.left(max(deadlines.values()))
        result = await self.unlisted(CONTROLLER).read(_LOOKUP_SQL, params, deadline_seconds=seconds_left)
        return cast("dict[str, str]", json.loads(str(result.rows[0][0])))

    @contextlib.asynccontextmanager
    async def _lock_database(self, name: str, deadline: float) -> AsyncIterator[None]:
        """Let one caller at a time create or delete this database, because each call closes the shared handle."""
        lock = self._locks.setdefault(name, asyncio.Lock())
        async with retry.in_time(deadline, f"another call that is creating or deleting {name} did not finish in time"):
            await lock.acquire()
        try:
            yield
        finally:
            lock.release()


def check_name(name: str) -> None:
    if name == CONTROLLER:
        raise errors.Refused("the controller's own database cannot be created or deleted")
    if not _NAME.fullmatch(name) or not statements.is_database_name(name):
        raise errors.Refused(
            f"{name!r} is not a valid database name: use up to 63 characters from a-z, 0-9, '.', '_' and '-', start"
            " with a letter or digit, and do not end with -journal, -shm or -wal"
        )


async def read_incarnation(tx: Transaction) -> str:
    """Return the incarnation (the random id from `create`) stored in this database, or "" if it has none."""
    definition = await schema.definition(tx, FENCE)
    if definition is not None and not internal_tables.is_own(definition):
        raise internal_tables.taken(FENCE)
    rows = (await tx.query(f"SELECT incarnation FROM {FENCE}")).rows if definition else ()
    return str(rows[0][0]) if rows else ""


async def has_user_objects(tx: Transaction) -> bool:
    """Return whether the schema has anything other than our internal tables."""
    entries = await tx.query("SELECT sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'")
    return not all(internal_tables.is_own(str(sql)) for (sql,) in entries.rows)


async def _inspect(tx: Transaction) -> tuple[str, frozenset[int]]:
    """Return the incarnation id stored in this database, and the numbers of the patches that have run."""
    incarnation = await read_incarnation(tx)
    has_ledger = internal_tables.is_own(await schema.definition(tx, "schema_patch"))
    rows = (await tx.query("SELECT number FROM schema_patch")).rows if has_ledger else ()
    return incarnation, frozenset(row[0] for row in rows)


async def _run_idempotent[T](
    database: Database, fn: Callable[[Transaction], Awaitable[T]], deadline: float, *, foreign_keys: bool = True
) -> T:
    """Run `fn` in a transaction as `Database.run` does, but retry after Indefinite too. `fn` must be idempotent."""
    return await retry.run_idempotent(
        lambda: database.run(fn, foreign_keys=foreign_keys, deadline_seconds=retry.left(deadline)), deadline
    )
