"""Creates the databases of related applications for the charm, and records who owns each.

The record outlives the relation, and is in every backup. So an application that is related again gets its data back,
and never a database that a worker, a job or an import has created under the same name.
"""

from __future__ import annotations

from typing import Final

from controller.node import Databases
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

# The first application creates the table. A schema patch might wait behind one that needs all controllers refreshed.
_CREATE: Final = (
    "CREATE TABLE IF NOT EXISTS controller_database_owner (namespace TEXT NOT NULL PRIMARY KEY, owner TEXT NOT NULL)"
)
# A hook waits for these requests, and the next hook repeats them.
_DEADLINE_SECONDS: Final = 5.0


async def add(databases: Databases, name: str, owner: str) -> str:
    """Create the database for `owner` unless it exists. Return its owner, "" if that is no application. Idempotent."""

    async def record(tx: Transaction) -> None:
        if await _find_owner(tx, name) not in (None, owner):
            raise errors.NotReady(f"another caller has created {name} meanwhile")
        await tx.execute(_CREATE)
        await tx.execute("INSERT OR REPLACE INTO controller_database_owner VALUES (?, ?)", (name, owner))

    controller = databases.database(CONTROLLER)
    found = await controller.run(lambda tx: _find_owner(tx, name), read_only=True, deadline_seconds=_DEADLINE_SECONDS)
    if found is None:
        await databases.create(name, provided=record, deadline_seconds=_DEADLINE_SECONDS)
        return owner
    if found == owner:
        await databases.finish_creation(name, deadline_seconds=_DEADLINE_SECONDS)
    return found


async def _find_owner(tx: Transaction, name: str) -> str | None:
    """Return the owner, "" if the database is no application's, and None if there is no such database."""
    if not (await tx.query("SELECT 1 FROM namespace_list WHERE namespace = ?", (name,))).rows:
        return None
    if not (await tx.query("PRAGMA table_info(controller_database_owner)")).rows:
        return ""
    rows = (await tx.query("SELECT owner FROM controller_database_owner WHERE namespace = ?", (name,))).rows
    return str(rows[0][0]) if rows else ""
