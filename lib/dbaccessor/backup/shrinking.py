"""Gives the pages of an emptied database back, so that every member frees their memory.

The engine permits a VACUUM only if the database has hardly any content (engine/src/confinement.c). A VACUUM changes no
row, so it is safe at any time, and may be repeated.
"""

from __future__ import annotations

import asyncio
from typing import Final

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import encode_query

_PERMIT: Final = "ha_controller_permit_vacuum"
_VACUUM: Final = wire.Request(wire.RequestType.EXEC_SQL, (0, "VACUUM"))


async def shrink(connector: Connector, name: str, *, deadline_seconds: float) -> None:
    """Cut the free pages off a database whose tables were dropped. Raises DbAccessorError."""
    deadline = asyncio.get_running_loop().time() + deadline_seconds

    async def attempt() -> None:
        async with await connector.to_leader(deadline=deadline) as connection:
            await connection.prepare(name, writes=True, deadline_seconds=retry.left(deadline))
            try:
                await connection.ask_rows(encode_query(f"SELECT {_PERMIT}()", ()), retry.left(deadline))
            except errors.Refused as error:
                if _PERMIT in str(error):
                    raise errors.Refused("the leader's version cannot free a database: finish the refresh") from error
                raise
            await connection.ask(_VACUUM, wire.Result, retry.left(deadline), changes=True)

    await retry.run_idempotent(lambda: retry.Retries(deadline).run(attempt), deadline)
