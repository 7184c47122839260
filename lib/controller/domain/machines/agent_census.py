"""Counts each model's agents by presence, for the metrics and the status. Runs on the primary controller.

Only a model's own database lists the agents that should exist, and there may be a thousand models. The census therefore
caches each model's list. It rereads the list after an announced change and while machines are starting, but otherwise
only rarely.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from typing import Any, Final, NamedTuple

from controller import changes
from controller.domain.machines import tables
from controller.domain.models.listing import Entry, Watched
from controller.domain.models.model import ALIVE
from controller.domain.models.service import Models
from controller.domain.presence import tables as presence
from controller.domain.presence.tables import Agent, Presence, Sightings
from controller.poller import DEADLINE_SECONDS, Poller
from controller.transactor import Transactor
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction

log = logging.getLogger(__name__)

NAME: Final = "agent-census"

# A change to a model's machines is announced first, and is committed within this time.
_RECHECK_SECONDS: Final = 15.0
_IDLE_SECONDS: Final = 600.0
_MAX_MODELS_PER_POLL: Final = 20
# An agent whose controller has stopped finds another one within this time.
_RECONNECT_SECONDS: Final = 60.0


class _Expected(NamedTuple):
    """A model's expected agents, its change counter when they were read, and when to read them again."""

    tags: frozenset[str] = frozenset()
    machine_changes: int = 0
    due: float = -math.inf


class AgentCensus(Poller):
    """Counts agents, and deletes the presence rows of removed machines and models from `database`."""

    without = "cannot count agents"
    poll_seconds = 5.0

    def __init__(self, database: Transactor, models: Models) -> None:
        self._database = database
        self._models = models
        self._expected: dict[str, _Expected] = {}
        self._sightings = Sightings({})
        self._changes: int | None = None
        self._counts: dict[str, dict[str, int]] = {}
        self._lost_since: dict[Agent, float] = {}
        self.note: str | None = None

    async def poll(self) -> bool:
        self._changes, self._sightings = await self._database.run(self._read_sightings, read_only=True)
        alive = {uuid: entry for uuid, entry in (await self._models.watched()).items() if entry.model.life == ALIVE}
        await self._refresh(alive)
        self._counts = {alive[uuid].model.name: self._count(uuid) for uuid, e in self._expected.items() if e.tags}
        self.note = _describe_lost(self._count_long_lost(alive))
        lost = (agent for agent, controller in self._sightings.controllers.items() if not controller)
        if removed := [agent for agent in lost if self._is_removed(agent, alive)]:
            await self._database.run(lambda tx: presence.forget(tx, removed))
        return bool(removed)

    def report(self) -> dict[str, Any]:
        return {"agents": self._counts, "problem": self.problem}

    async def _read_sightings(self, tx: Transaction) -> tuple[int, Sightings]:
        count = await changes.count(tx.query, presence.SUBJECT)
        if count == self._changes:
            return count, self._sightings
        return count, await presence.sightings(tx)

    async def _refresh(self, alive: Watched) -> None:
        """Reread the lists that are due, most overdue first. A model that never announced a change has no machines."""
        now = asyncio.get_running_loop().time()
        expected = {
            uuid: self._expected.get(uuid, _Expected()) for uuid, entry in alive.items() if entry.machine_changes
        }
        self._expected = expected
        due = [uuid for uuid, e in expected.items() if e.due <= now or e.machine_changes != alive[uuid].machine_changes]
        for uuid in sorted(due, key=lambda uuid: expected[uuid].due)[:_MAX_MODELS_PER_POLL]:
            expected[uuid] = await self._read_expected(alive[uuid], expected[uuid])

    async def _read_expected(self, entry: Entry, before: _Expected) -> _Expected:
        now = asyncio.get_running_loop().time()

        async def read(tx: Transaction) -> _Expected:
            is_changing = entry.machine_changes != before.machine_changes or bool(await tables.to_do(tx))
            due = now + (_RECHECK_SECONDS if is_changing else _IDLE_SECONDS)
            return _Expected(await tables.expected_agents(tx), entry.machine_changes, due)

        try:
            return await self._models.database(entry.model).run(read, read_only=True, deadline_seconds=DEADLINE_SECONDS)
        except errors.Refused as error:  # One model's missing database must not hide the agents of the others.
            log.debug("model %s: cannot read its machines: %s", entry.model.name, error)
            return before._replace(due=now + _RECHECK_SECONDS)

    def _count(self, model_uuid: str) -> dict[str, int]:
        counts = Counter(self._sightings.presence(Agent(model_uuid, tag)) for tag in self._expected[model_uuid].tags)
        return {state.value: counts[state] for state in Presence}

    def _count_long_lost(self, alive: Watched) -> Counter[str]:
        """Count the agents that have failed to reconnect in time, by model name."""
        now = asyncio.get_running_loop().time()
        agents = (Agent(uuid, tag) for uuid, expected in self._expected.items() for tag in expected.tags)
        lost = (agent for agent in agents if self._sightings.presence(agent) is Presence.LOST)
        self._lost_since = {agent: self._lost_since.get(agent, now) for agent in lost}
        overdue = (agent for agent, since in self._lost_since.items() if now - since >= _RECONNECT_SECONDS)
        return Counter(alive[agent.model_uuid].model.name for agent in overdue)

    def _is_removed(self, agent: Agent, alive: Watched) -> bool:
        expected = self._expected.get(agent.model_uuid)
        if expected is None:
            return True
        return expected.machine_changes == alive[agent.model_uuid].machine_changes and agent.tag not in expected.tags


def _describe_lost(lost: Counter[str]) -> str | None:
    if not lost:
        return None
    agents = "1 agent is" if lost.total() == 1 else f"{lost.total()} agents are"
    where = "" if len(lost) == 1 else f" in {len(lost)} models"
    return f"{agents} lost{where}: run hactl machines --model {min(lost)}"
