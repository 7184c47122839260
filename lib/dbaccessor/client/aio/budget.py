"""Limits the connections that the many databases of one process have to the leader.

A connection serves only one database, and the leader accepts only 384 clients (`dbaccessor.member.proxy.proxy`). If
hundreds of databases are used within a few seconds, their idle connections would take all these places. And if they all
dialled at once, most of their TLS handshakes would end after the timeout.

The databases `controller` and `leases` are not in this budget, so their connections never wait for other databases.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dbaccessor.client import retry
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.connection import Connection

DIALS_AT_ONCE = 8
# The controllers that do not lead share this many idle connections. The leader's other places are for those in use.
MAX_IDLE = 256


class ConnectionBudget:
    """Shared by the pools of all databases that can be deleted. `controllers` returns how many the cluster has."""

    def __init__(self, controllers: Callable[[], int] = lambda: 1) -> None:
        self._controllers = controllers
        self._dials = asyncio.Semaphore(DIALS_AT_ONCE)
        # The idle connections, oldest first, each with the function that makes its pool close it.
        self._idle: dict[Connection, Callable[[], None]] = {}

    async def dial(self, connector: Connector, deadline: float) -> Connection:
        """Return a new connection to the leader, once few others are dialling. Raises NotReady."""
        async with retry.in_time(deadline, "no leader could be reached in time: other databases wait for one too"):
            await self._dials.acquire()
        try:
            return await connector.to_leader(deadline=deadline)
        finally:
            self._dials.release()

    def add_idle(self, connection: Connection, close: Callable[[], None]) -> None:
        """Count this connection as idle. If that makes too many, close the one that has been idle longest."""
        self._idle[connection] = close
        if len(self._idle) > MAX_IDLE // max(1, self._controllers() - 1):
            self._idle.pop(next(iter(self._idle)))()

    def remove_idle(self, connection: Connection) -> None:
        self._idle.pop(connection, None)
