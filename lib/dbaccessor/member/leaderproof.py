"""Makes a leader prove that the cluster does not need this node, before this node gives up its data or its id.

A node's word that it leads proves nothing: a leader that was paused and replaced says so too, with an old log. A commit
does. If it succeeds while this node is stopped, the leader has every committed entry, and so has a majority of the
voters without this node.
"""

from __future__ import annotations

import asyncio

from dbaccessor import errors
from dbaccessor.database import retry
from dbaccessor.database.connectors import Connector
from dbaccessor.schema.namespaces import CONTROLLER


async def require(connector: Connector, leader: str, limit_seconds: float) -> None:
    """Let the node `leader` commit a write that changes no row. Call this only while the local node is stopped.

    Raises NotReady unless the write was committed in time.
    """
    deadline = asyncio.get_running_loop().time() + limit_seconds

    async def commit() -> None:
        async with await connector.to_member(leader, deadline=deadline) as connection:
            await connection.open_database(CONTROLLER, deadline_seconds=retry.left(deadline))
            # SQLite writes the header's page even if the field has this value already.
            await connection.set_application_id(0, deadline_seconds=retry.left(deadline))

    try:
        await retry.until_done(commit, deadline, lambda: False)
    except (errors.DbAccessorError, OSError) as error:
        raise errors.NotReady(
            f"this node keeps its data, because {leader} has not committed a write without it: {error}"
        ) from error
