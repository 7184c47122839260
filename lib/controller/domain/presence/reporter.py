"""Records which agents this controller serves, and hands some over if it has too many.

Pings don't cause writes. The reporter writes at most once a second when agents connect or disconnect, and otherwise
writes a heartbeat every five seconds. In a cluster without agents, it writes nothing.

Time is measured in successful polls. An agent's grace period is therefore suspended while this controller is frozen or
has no quorum, when the agent could not log in anyway.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable, Mapping
from typing import Final

from controller.domain.addresses import tables as addresses
from controller.domain.models import store
from controller.domain.models.model import CONTROLLER
from controller.domain.presence import tables
from controller.domain.presence.balancer import Balancer, Move
from controller.domain.presence.tables import Agent, Heartbeat
from controller.poller import DEADLINE_SECONDS, Poller
from dbaccessor.client.aio.database import Database, Transaction

log = logging.getLogger(__name__)

# A disconnected agent stays in the report this long, so that it can log in to another controller first.
_GRACE_POLLS: Final = 25
_HEARTBEAT_POLLS: Final = 5


class PresenceReporter(Poller):
    """Reports this controller's agents for as long as it serves the API.

    `connected` returns this controller's agents. `hand_over` asks a number of them to move to an address.
    """

    without = "cannot report this controller's agents"

    def __init__(
        self,
        database: Database,
        controller_id: str,
        connected: Callable[[], set[Agent]],
        hand_over: Callable[[int, str], None],
    ) -> None:
        self._database = database
        self._controller_id = controller_id
        self._connected = connected
        self._hand_over = hand_over
        self._balancer = Balancer(controller_id)
        self._own_model_uuid = ""
        self._polls = 0
        self._heartbeat: Heartbeat | None = None
        self._heartbeat_due = 0
        # The agents that the database has for this controller, each with the last poll at which it was connected.
        self._reported: dict[Agent, int] = {}

    async def poll(self) -> bool:
        heartbeats = await tables.heartbeats(lambda sql: self._database.read(sql, deadline_seconds=DEADLINE_SECONDS))
        if (stored := heartbeats.get(self._controller_id)) != self._heartbeat:
            await self._adopt(stored)
        written = await self._report(await self._list_agents(), heartbeats)
        self._polls += 1
        if (move := self._balancer.decide(heartbeats, self._polls)) is not None:
            await self._move(move)
        return written

    async def _adopt(self, stored: Heartbeat | None) -> None:
        """Resume from the stored rows after a restart, an expiry, or a write whose response was lost."""
        agents = await self._database.run(lambda tx: tables.connected_to(tx, self._controller_id), read_only=True)
        self._reported = {agent: self._reported.get(agent, self._polls) for agent in agents}
        self._heartbeat = stored

    async def _list_agents(self) -> set[Agent]:
        """Return the connected agents. An agent without a model belongs to the `controller` model."""
        agents = self._connected()
        if all(agent.model_uuid for agent in agents):
            return agents
        if not self._own_model_uuid:
            model = await self._database.run(lambda tx: store.find(tx, CONTROLLER), read_only=True)
            self._own_model_uuid = model.uuid if model is not None else ""
        return {Agent(agent.model_uuid or self._own_model_uuid, agent.tag) for agent in agents}

    async def _report(self, agents: set[Agent], heartbeats: Mapping[str, Heartbeat]) -> bool:
        """Write the changes since the last poll, or a heartbeat if one is due. Return whether anything was written."""
        arrived = [agent for agent in agents if self._reported.get(agent) != self._polls - 1]
        gone = [a for a in self._reported.keys() - agents if self._polls - self._reported[a] >= _GRACE_POLLS]
        heartbeat = Heartbeat(secrets.token_hex(8), len(agents))

        async def write(tx: Transaction) -> bool:
            if not await self._is_current(tx):
                return False
            await tables.report(tx, self._controller_id, heartbeat, arrived, gone)
            return True

        is_due = bool(arrived or gone) or self._needs_heartbeat(len(agents), heartbeats)
        if is_due:
            if not await self._database.run(write, deadline_seconds=DEADLINE_SECONDS):
                return False
            self._heartbeat = heartbeat
            self._heartbeat_due = self._polls + _HEARTBEAT_POLLS
        self._reported.update(dict.fromkeys(agents, self._polls))
        for agent in gone:
            del self._reported[agent]
        return is_due

    async def _is_current(self, tx: Transaction) -> bool:
        """Return whether the stored rows are still those in `_reported`. They may have expired during this poll."""
        return (await tables.heartbeats(tx.query)).get(self._controller_id) == self._heartbeat

    def _needs_heartbeat(self, agents: int, heartbeats: Mapping[str, Heartbeat]) -> bool:
        if self._heartbeat is not None and self._heartbeat.agents != agents:
            return True
        # A controller without agents also writes heartbeats, so that the others hand some of theirs over.
        has_agents = bool(self._reported) or any(heartbeat.agents for heartbeat in heartbeats.values())
        return has_agents and self._polls >= self._heartbeat_due

    async def _move(self, move: Move) -> None:
        published = await self._database.run(lambda tx: addresses.published(tx, addresses.AGENTS), read_only=True)
        if published is not None and (servers := published.servers.get(move.controller_id)):
            log.info("asking %d of this controller's agents to move to controller %s", move.agents, move.controller_id)
            self._hand_over(move.agents, str(servers[0]))
