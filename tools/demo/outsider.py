"""A client outside the cluster that appends numbered rows, records each outcome, and reports the leader.

It runs in the deployment's network, knows the controllers' addresses, and finds the leader like any other client. It
reads commands from stdin as JSON lines, and exits when stdin is closed. It writes events to stdout, also as JSON lines,
flushing each one before it attempts the next row. `demo.history` reads these events.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import sys
import time
from pathlib import Path
from typing import Any

from dbaccessor import errors
from dbaccessor.client.aio.database import Database, Transaction, allow_unlisted
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network.tls import tls_contexts
from dbaccessor.state.identity import controller_of
from demo import history

DATABASE = "demo"

_CREATE = "CREATE TABLE IF NOT EXISTS entry (number INTEGER NOT NULL PRIMARY KEY, times INTEGER NOT NULL)"
# If a number is applied twice, the demo must notice it. Each number has one row, which counts how often it was applied.
_APPEND = "INSERT INTO entry (number, times) VALUES (?, 1) ON CONFLICT (number) DO UPDATE SET times = times + 1"

_ROW_SECONDS = 2.0  # Timeout for one row. After that, it counts as refused.
_PAUSE_SECONDS = 0.02  # The pause between rows. It also limits the precision of the measured failover time.
_WATCH_SECONDS = 0.1
_READ_SECONDS = 90.0


class Outsider:
    """Writes rows and watches the leader, for one demo."""

    def __init__(self) -> None:
        self._addresses: dict[str, str] = {}
        # It has no certificate of its own, so it uses that of a unit, as a program on that unit would.
        self._keyring = tls_contexts.Keyring(Path())
        self._connector = OutsideConnector(lambda: self._addresses, keyring=self._keyring)
        self._database = Database(self._connector, DATABASE, gate=allow_unlisted)
        self._writing = asyncio.Event()
        self._number = 0
        self._has_table = False

    async def run(self, commands: asyncio.StreamReader) -> None:
        """Execute commands until their stream is closed."""
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._write()), group.create_task(self._watch())]
            while command := await commands.readline():
                await self._execute(json.loads(command))
            for task in tasks:
                task.cancel()

    async def _execute(self, command: dict[str, Any]) -> None:
        match command["do"]:
            case "addresses":
                self._addresses = command["map"]
                self._keyring.directory = Path(command["certificates"])
            case "write":
                self._writing.set()
            case "rest":
                self._writing.clear()
            case "read":
                _emit("rows", **await self._read())
            case other:
                raise ValueError(f"unknown command {other!r}")

    async def _write(self) -> None:
        while True:
            if not self._writing.is_set():
                _emit("resting", at=time.monotonic())
                await self._writing.wait()
            if not self._has_table:
                await self._create_table()
            else:
                await self._append()
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _create_table(self) -> None:
        # The statement is idempotent, so it is safe to retry after Indefinite.
        with contextlib.suppress(errors.DbAccessorError):
            await self._database.run(lambda tx: tx.execute(_CREATE), deadline_seconds=_ROW_SECONDS)
            self._has_table = True

    async def _append(self) -> None:
        self._number += 1
        number = self._number  # A number is never reused, whatever the outcome.

        async def append(tx: Transaction) -> None:
            await tx.execute(_APPEND, [number])

        outcome: history.Outcome = "acknowledged"
        reason = ""
        sent = time.monotonic()
        try:
            await self._database.run(append, deadline_seconds=_ROW_SECONDS)
        except errors.Indefinite as error:
            outcome, reason = "indefinite", str(error)
        except errors.DbAccessorError as error:
            outcome, reason = "refused", str(error)
        _emit("write", number=number, outcome=outcome, sent=sent, done=time.monotonic(), reason=reason)

    async def _read(self) -> dict[str, Any]:
        deadline = time.monotonic() + _READ_SECONDS
        while True:
            try:
                rows = await self._database.read("SELECT number, times FROM entry ORDER BY number")
                return {"rows": [list(row) for row in rows.rows]}
            except errors.DbAccessorError as error:
                if time.monotonic() > deadline:
                    return {"error": str(error)}
                await asyncio.sleep(_WATCH_SECONDS)

    async def _watch(self) -> None:
        previous: dict[str, Any] = {}
        connection: Connection | None = None
        while True:
            try:
                if connection is None:
                    deadline = asyncio.get_running_loop().time() + 1.0
                    connection = await self._connector.to_leader(deadline=deadline)
                current = await _poll(connection)
            except errors.DbAccessorError:
                current = {"leader": None, "roles": previous.get("roles", {})}
            if current["leader"] is None and connection is not None:
                connection.close()
                connection = None
            if current != previous:
                previous = current
                _emit("members", at=time.monotonic(), **current)
            await asyncio.sleep(_WATCH_SECONDS)


async def _poll(connection: Connection) -> dict[str, Any]:
    leader = await connection.leader()
    roles = {controller_of(m.name): str(m.role) for m in await connection.cluster()}
    return {"leader": controller_of(leader[1]) if leader else None, "roles": dict(sorted(roles.items()))}


def _emit(event: str, **facts: Any) -> None:
    os.write(1, history.line(event, **facts))


async def _main() -> None:
    commands = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    await Outsider().run(commands)


if __name__ == "__main__":
    # A unit that has just joined has no certificate yet. Until it has one, the keyring keeps the previous certificate.
    logging.getLogger("dbaccessor.network.tls").setLevel(logging.ERROR)
    asyncio.run(_main())
