"""Reserves the name of a database that `dbaccessor.backup.importing` is loading, so that no program creates it.

The table is in the controller database, and exists once an import has begun. A row has the name, and the incarnation
(`dbaccessor.client.aio.namespaces`) of the import that may load it. A name stays reserved for as long as it has an
import's partial content.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.client.aio import schema
from dbaccessor.client.aio.transaction import Transaction

TABLE: Final = "namespace_import"


async def holder(tx: Transaction, name: str) -> str | None:
    """Return the incarnation for which the name is reserved, or None."""
    if await schema.definition(tx, TABLE) is None:
        return None
    rows = (await tx.query(f"SELECT incarnation FROM {TABLE} WHERE namespace = ?", (name,))).rows
    return str(rows[0][0]) if rows else None


async def names(tx: Transaction) -> list[str]:
    """Return the names that have a reservation."""
    if await schema.definition(tx, TABLE) is None:
        return []
    return [str(name) for (name,) in await tx.query(f"SELECT namespace FROM {TABLE}")]


async def is_reserved(tx: Transaction, name: str) -> bool:
    """Return whether the name is reserved, and no database has it."""
    is_listed = "SELECT count(*) FROM namespace_list WHERE namespace = ?"
    return await holder(tx, name) is not None and not (await tx.query(is_listed, (name,))).scalar()


def unfinished(name: str) -> str:
    """Explain why a database whose name is reserved cannot be created."""
    return (
        f"the import of the database {name} has not finished: if it is no longer running, repeat `dbaccessor import`,"
        f" or give it up with `dbaccessor cancel-import --database {name}`"
    )


async def take(tx: Transaction, name: str, incarnation: str) -> None:
    """Reserve the name, replacing any earlier reservation."""
    await tx.execute(f"CREATE TABLE IF NOT EXISTS {TABLE} (namespace TEXT NOT NULL PRIMARY KEY, incarnation TEXT)")
    await tx.execute(f"INSERT OR REPLACE INTO {TABLE} VALUES (?, ?)", (name, incarnation))


async def release(tx: Transaction, name: str, incarnation: str) -> None:
    await tx.execute(f"DELETE FROM {TABLE} WHERE namespace = ? AND incarnation = ?", (name, incarnation))
