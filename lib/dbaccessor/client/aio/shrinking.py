"""Runs VACUUM on a deleted database, so that every member frees the memory that its pages used.

If that fails, the database's name is kept in a table in the controller database, where the leader picks it up later
(`dbaccessor.member.deleted_databases`).
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import closing
from typing import Final

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio import tombstones
from dbaccessor.client.aio.transaction import Transaction
from dbaccessor.client.connectors import Connector
from dbaccessor.client.core import vacuum
from dbaccessor.dqlite.protocol import wire

log = logging.getLogger(__name__)

POSTPONED: Final = "namespace_to_shrink"
_MAX_SECONDS: Final = 5.0
# The name may have been reused, and then the database must not be locked and rewritten.
_IS_NEEDED: Final = (
    "SELECT freelist_count > 0 AND (NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*')"
    f" OR {tombstones.IS_SEALED}) FROM pragma_freelist_count"
)


async def shrink(connector: Connector, name: str, *, deadline_seconds: float = _MAX_SECONDS) -> bool:
    """Make one attempt to release the free pages of an empty database. Return False if it must be tried again."""
    deadline = asyncio.get_running_loop().time() + min(deadline_seconds, _MAX_SECONDS)
    try:
        with closing(await connector.to_leader(deadline=deadline)) as connection:
            await connection.prepare(name, writes=True, deadline_seconds=retry.left(deadline))
            if not (await connection.query(_IS_NEEDED, deadline_seconds=retry.left(deadline))).scalar():
                return True
            await connection.ask(vacuum.REQUEST, wire.Result, retry.left(deadline), changes=True)
    except (errors.DbAccessorError, OSError) as error:
        log.info("the memory of deleted database %s will be freed later: %s", name, error)
        return False
    return True


async def postpone(tx: Transaction, name: str) -> None:
    """Queue the database for the leader to shrink. The token distinguishes deletions of the same name."""
    await tx.execute(f"CREATE TABLE IF NOT EXISTS {POSTPONED} (namespace TEXT NOT NULL PRIMARY KEY, token INTEGER)")
    await tx.execute(f"INSERT OR REPLACE INTO {POSTPONED} VALUES (?, random())", (name,))
