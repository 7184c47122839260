"""Creates, lists and deletes databases: each has a row in `namespace_list` of the controller database.

Each row has a random id, the *incarnation*, and the database contains a copy of this id. If the two ids differ, the
content is left from a deleted database with the same name, and `create` deletes this content
(docs/contribute/decisions.md).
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
from typing import Final, TypeVar, cast
from weakref import WeakValueDictionary

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio import schema, shrinking
from dbaccessor.client.aio.database import Connector, Database, Transaction
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.pool import ConnectionBudget, Gate
from dbaccessor.client.aio.schema import Patch
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.client.instruments import Namespace
from dbaccessor.sql import internal_tables, statements
from dbaccessor.sql.internal_tables import FENCE as FENCE

log = logging.getLogger(__name__)

CONTROLLER: Final = "controller"

_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}")
CREATE_FENCE: Final = f"CREATE TABLE IF NOT EXISTS {FENCE} (incarnation TEXT NOT NULL PRIMARY KEY)"

# Maps each given database that exists to its `complete` column (see `Databases._complete`), or to "" if it needs a
# newer program. The result is a single JSON row, because Dqlite would split many rows over several responses.
_LISTED: Final = (
    "SELECT json_group_object(namespace, iif(needs <= ?, complete, '')) FROM namespace_list"
    " WHERE namespace IN (SELECT value FROM json_each(?))"
)
# What `complete` holds in a new row. It proves that content of another incarnation is left from a deleted database.
_CREATING: Final = "creating"

_T = TypeVar("_T")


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
        # A lock for each database that is being created or deleted, as long as a caller holds or awaits the lock.
        self._changing: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        # The names that the next query looks up in `namespace_list`, each with the latest deadline of its callers.
        self._wanted: dict[str, float] = {}
        self._listed = SharedQuery(self._find_wanted)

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
        return Database(self.connector, name, self._leader_check, gate, budget).measure(self._counts[name])

    async def names(self, *, deadline_seconds: float = 10) -> tuple[str, ...]:
        """Return the names of all databases, the controller's own first."""
        asked = "SELECT namespace FROM namespace_list ORDER BY namespace"
        rows = await self.unlisted(CONTROLLER).read(asked, deadline_seconds=deadline_seconds)
        return (CONTROLLER, *(str(row[0]) for row in rows.rows))

    async def create(
        self,
        name: str,
        patches: Sequence[Patch] = (),
        *,
        provided: Callable[[Transaction], Awaitable[None]] | None = None,
        deadline_seconds: float = 30,
    ) -> tuple[Patch, ...]:
        """Create the database if necessary, and apply the missing patches. Idempotent; call this at every start.

        Return the patches that wait until all controllers report a newer version. Call again later to apply them.
        `provided` is called in the transaction that creates the row in the controller database. If it raises an error,
        no database is created. Raises ValueError unless the patches are numbered 1, 2, 3 and so on.
        """
        check_name(name)
        schema.check_numbers(patches)
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        fresh = secrets.token_hex(8)

        async def insert(tx: Transaction) -> tuple[str, int]:
            if provided is not None:
                await provided(tx)
            await tx.execute(
                "INSERT INTO namespace_list (namespace, incarnation, complete) VALUES (?, ?, ?)"
                " ON CONFLICT (namespace) DO NOTHING",
                (name, fresh, _CREATING),
            )
            asked = "SELECT incarnation, needs FROM namespace_list WHERE namespace = ?"
            own, needed = (await tx.query(asked, (name,))).one()
            if needed > self._version:
                raise schema.too_old(needed, self._version)
            # Any controller may have the database open, so the lowest version among them decides which patches can run.
            lowest = (await tx.query("SELECT coalesce(min(application), 0) FROM controller_node")).scalar()
            needs = max((p.needs for p in patches if p.needs <= lowest), default=0)
            raised = "UPDATE namespace_list SET needs = ? WHERE namespace = ? AND needs < ?"
            await tx.execute(raised, (needs, name, needs))
            return own, lowest

        async with self._alone(name, deadline):
            complete = self._complete(patches)
            if await self._look_up(name, deadline) == complete:
                return ()
            incarnation, lowest = await _idempotent(self.unlisted(CONTROLLER), insert, deadline)
            waiting = await self._build(name, incarnation, patches, lowest, deadline)
            if not waiting:
                # Record that all patches have run, so that `create` on other controllers can return early.
                record = "UPDATE namespace_list SET complete = ? WHERE namespace = ? AND incarnation = ?"
                with contextlib.suppress(errors.DbAccessorError):
                    await self.unlisted(CONTROLLER).run(
                        lambda tx: tx.execute(record, (complete, name, incarnation)),
                        deadline_seconds=retry.left(deadline),
                    )
            self._close_unlisted(name)
        for patch in waiting:
            log.info("%s: %s is deferred until all controllers run version %d", name, patch.name, patch.needs)
        return waiting

    async def finish_creation(self, name: str, *, deadline_seconds: float = 30) -> None:
        """Give a listed database the tables that an interrupted `create` has left out. Applies no patches.

        Version 0.4.0 let programs write to such a database. So content is deleted only if a later version made the row.
        """
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        asked = "SELECT incarnation, complete FROM namespace_list WHERE namespace = ?"
        async with self._alone(name, deadline):
            listed = await self.unlisted(CONTROLLER).read(asked, (name,), deadline_seconds=retry.left(deadline))
            if not listed.rows:
                raise errors.NotReady(f"{name} was deleted concurrently")
            incarnation, complete = listed.one()
            try:
                found = await self._stored_incarnation(name, deadline)
                if not found or (found != incarnation and complete == _CREATING):
                    await self._build(name, incarnation, (), 0, deadline)
            finally:
                self._close_unlisted(name)

    async def _build(
        self, name: str, incarnation: str, patches: Sequence[Patch], lowest: int, deadline: float
    ) -> tuple[Patch, ...]:
        """Clear what a deleted database of this name left, and apply the patches. Return those that must wait."""
        database = self.unlisted(name)
        while True:
            found, done = await database.run(_inspect, read_only=True, deadline_seconds=retry.left(deadline))
            if found not in ("", incarnation):
                if await self._incarnation(name, deadline) != incarnation:
                    raise errors.NotReady(f"{name} was deleted and recreated concurrently")
                await self._clear(name, found, deadline)
                continue
            part, foreign_keys = next(schema.parts(patches, done))

            async def build(
                tx: Transaction, found: str = found, part: Sequence[Patch] = part
            ) -> tuple[Patch, ...] | None:
                if await _fence(tx) not in (found, incarnation):
                    return None  # Another caller has changed the incarnation: look again.
                await tx.execute(CREATE_FENCE)
                await tx.execute(f"INSERT INTO {FENCE} VALUES (?) ON CONFLICT DO NOTHING", (incarnation,))
                return await schema.apply(tx, part, own_version=self._version, lowest_version=lowest)

            waiting = await _idempotent(database, build, deadline, foreign_keys=foreign_keys)
            if waiting or (waiting is not None and len(part) == len(patches)):
                return (*waiting, *patches[len(part) :])

    def _complete(self, patches: Sequence[Patch]) -> str:
        """Return the hash that `namespace_list.complete` holds once all these patches have run in a database.

        The hash includes the epoch, so that a restore, which begins a new epoch, invalidates it. This is necessary
        because a restored database may lack patches that its row reports as applied.
        """
        return hashlib.sha256("\n".join([str(self._epoch()), *(p.digest for p in patches)]).encode()).hexdigest()

    async def delete(self, name: str, *, deadline_seconds: float = 30) -> None:
        """Delete the database: its row, then its content, then its pages. Idempotent. Raises Refused for "controller".

        If this process is killed or the deadline passes, the next call completes the deletion.
        """
        check_name(name)
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        async with self._alone(name, deadline):
            if incarnation := await self._incarnation(name, deadline):
                stored = await self._mark_content(name, incarnation, deadline)
                remove = "DELETE FROM namespace_list WHERE namespace = ? AND incarnation = ?"
                row = (name, incarnation)
                await _idempotent(self.unlisted(CONTROLLER), lambda tx: tx.execute(remove, row), deadline)
                for each in dict.fromkeys((stored, incarnation)):
                    await self._clear(name, each, deadline)
            elif left := await self._left_behind(name, deadline):
                await self._clear(name, left, deadline)
            self.forget(name)
            await self._free_pages(name, deadline)

    async def _free_pages(self, name: str, deadline: float) -> None:
        if not await shrinking.shrink(self.connector, name, deadline_seconds=retry.left(deadline) / 2):
            await _idempotent(self.unlisted(CONTROLLER), lambda tx: shrinking.postpone(tx, name), deadline)

    async def _mark_content(self, name: str, incarnation: str, deadline: float) -> str:
        """Return the incarnation of the content that is to be deleted together with the row of `incarnation`.

        After an interrupted creation, the content has an earlier incarnation, or none. In the second case it gets the
        row's, because content without an incarnation would be kept by the next `create`.
        """

        async def mark(tx: Transaction) -> None:
            if not await _fence(tx):
                await tx.execute(CREATE_FENCE)
                await tx.execute(f"INSERT INTO {FENCE} VALUES (?)", (incarnation,))

        found = await self._stored_incarnation(name, deadline)
        # If the row has changed since, the content may belong to a database that another caller has created.
        if found == incarnation or await self._incarnation(name, deadline) != incarnation:
            return incarnation
        if not found:
            await _idempotent(self.unlisted(name), mark, deadline)
        return found or incarnation

    async def _stored_incarnation(self, name: str, deadline: float) -> str:
        return await self.unlisted(name).run(_fence, read_only=True, deadline_seconds=retry.left(deadline))

    async def _left_behind(self, name: str, deadline: float) -> str:
        """Return the incarnation of a database that has content but no row in `namespace_list`, or else "".

        `create` writes the row before the content. So if content has no row, a deletion was interrupted.
        """
        found = await self._stored_incarnation(name, deadline)
        return found if found and await self._incarnation(name, deadline) is None else ""

    async def _clear(self, name: str, incarnation: str, deadline: float) -> None:
        """Delete the content of the database if the content still belongs to this incarnation."""

        async def clear(tx: Transaction) -> None:
            if await _fence(tx) == incarnation:
                await schema.empty(tx)

        await _idempotent(self.unlisted(name), clear, deadline, foreign_keys=False)

    async def _incarnation(self, name: str, deadline: float) -> str | None:
        asked = "SELECT incarnation FROM namespace_list WHERE namespace = ?"
        found = await self.unlisted(CONTROLLER).read(asked, (name,), deadline_seconds=retry.left(deadline))
        return str(found.rows[0][0]) if found.rows else None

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
            raise errors.NoDatabase(
                f"there is no database {name!r}: create it first, or wait if the cluster is still starting"
            )

    async def _look_up(self, name: str, deadline: float) -> str | None:
        """Return the hash of the patches that have run in the database: "" if unknown, None if there is no database.

        After a change of leader, hundreds of databases need new connections at once. So they share one query.
        """
        self._wanted[name] = max(deadline, self._wanted.get(name, deadline))
        async with retry.in_time(
            deadline, f"timed out waiting for a leader to confirm the existence of database {name!r}"
        ):
            return (await self._listed.answer()).get(name)

    async def _find_wanted(self) -> dict[str, str]:
        """Look up all names in `_wanted` with one query. Return the hash of each existing database's patches."""
        wanted = self._wanted
        self._wanted = {}
        asked = (self._version, json.dumps(list(wanted)))
        left = retry.left(max(wanted.values()))
        found = await self.unlisted(CONTROLLER).read(_LISTED, asked, deadline_seconds=left)
        return cast("dict[str, str]", json.loads(str(found.rows[0][0])))

    @contextlib.asynccontextmanager
    async def _alone(self, name: str, deadline: float) -> AsyncIterator[None]:
        """Let one caller at a time create or delete this database, because each call closes the shared handle."""
        lock = self._changing.setdefault(name, asyncio.Lock())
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


async def _fence(tx: Transaction) -> str:
    """Return the incarnation (the random id from `create`) stored in this database, or "" if it has none."""
    known = await schema.definition(tx, FENCE)
    if known is not None and not internal_tables.is_own(known):
        raise internal_tables.taken(FENCE)
    rows = (await tx.query(f"SELECT incarnation FROM {FENCE}")).rows if known else ()
    return str(rows[0][0]) if rows else ""


async def _inspect(tx: Transaction) -> tuple[str, frozenset[int]]:
    """Return the incarnation id stored in this database, and the numbers of the patches that have run."""
    incarnation = await _fence(tx)
    is_known = internal_tables.is_own(await schema.definition(tx, "schema_patch"))
    rows = (await tx.query("SELECT number FROM schema_patch")).rows if is_known else ()
    return incarnation, frozenset(row[0] for row in rows)


async def _idempotent(
    database: Database, fn: Callable[[Transaction], Awaitable[_T]], deadline: float, *, foreign_keys: bool = True
) -> _T:
    """Run `fn` in a transaction as `Database.run` does, but retry after Indefinite too. `fn` must be idempotent."""
    return await retry.run_idempotent(
        lambda: database.run(fn, foreign_keys=foreign_keys, deadline_seconds=retry.left(deadline)), deadline
    )
