"""Controllers that record their agents' presence in real rows. A test moves the agents and advances time."""

from __future__ import annotations

import asyncio
import contextlib

from controller import schema
from controller.domain.presence import tables
from controller.domain.presence.expiry import PresenceExpiry
from controller.domain.presence.reporter import PresenceReporter
from controller.domain.presence.tables import Agent, Sightings
from dbaccessor import errors
from fakes.sqlite_database import CONTROLLER, SqliteDatabase

AGENT = Agent("web-uuid", "machine-0")


def controller_database() -> SqliteDatabase:
    """Return the `controller` database of three members that run this version."""
    database = SqliteDatabase(*CONTROLLER)
    database.sqlite.execute(f"ALTER TABLE controller_node ADD COLUMN application DEFAULT {schema.VERSION}")
    for n in "012":
        database.sqlite.execute("INSERT INTO controller_node VALUES (?, ?, ?, '', 1, ?)", (n, n, n, schema.VERSION))
    return database


class World:
    """`agents` has each controller's connected agents. A controller that is not in `reporters` is dead or frozen."""

    def __init__(self) -> None:
        self.database = controller_database()
        self.agents: dict[str, set[Agent]] = {}
        self.reporters: dict[str, PresenceReporter] = {}
        self.handed_over: list[tuple[int, str]] = []
        self.has_quorum = True
        self._expiry = PresenceExpiry(self.database)
        self._seconds = 0
        for n in "012":
            self.start(n)

    def start(self, n: str) -> None:
        self.agents[n] = set()
        self.reporters[n] = PresenceReporter(
            self.database, n, lambda: self.agents[n], lambda *move: self.handed_over.append(move)
        )

    def wait(self, seconds: int) -> list[str]:
        """Let time pass, and return the presence of AGENT after each second."""

        async def play() -> list[str]:
            return [await self._second() for _ in range(seconds)]

        return asyncio.run(play())

    def sightings(self) -> Sightings:
        return asyncio.run(tables.sightings(self.database))

    async def _second(self) -> str:
        self._seconds += 1
        for worker in (self._expiry, *self.reporters.values()):
            if self._seconds % worker.poll_seconds == 0:
                self.database.trouble = None if self.has_quorum else errors.NotReady("no leader")
                with contextlib.suppress(errors.NotReady, errors.Indefinite):
                    await worker.poll()
        return (await tables.sightings(self.database, AGENT.model_uuid)).presence(AGENT)
