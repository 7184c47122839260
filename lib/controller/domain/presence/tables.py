"""Reads and writes the presence of agents in the `controller` database, inside the caller's transaction.

`controller_agent` has a row for each agent and the controller that serves it, so an agent that has just moved has two.
A lost agent's row is kept, to distinguish it from an agent that never connected. `controller_agent_heartbeat` has a row
for each controller that reports its agents. No row contains a timestamp, so clock skew doesn't matter.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec

from controller import changes
from dbaccessor.client.aio.database import Transaction
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.support import decoding

# The name of the change counter of `controller_agent`.
SUBJECT: Final = "agent-presence"
_IN_AGENT_LIST: Final = "(model, tag) IN (SELECT value->>0, value->>1 FROM json_each(?))"


class Presence(enum.StrEnum):
    CONNECTED = "connected"
    LOST = "lost"
    NOT_SEEN = "not-seen"


class Agent(NamedTuple):
    model_uuid: str
    tag: str


class Heartbeat(NamedTuple):
    """A controller's heartbeat. `token` is a new random value on each write. `agents` counts its connected agents."""

    token: str
    agents: int


@dataclass(frozen=True)
class Sightings:
    """The agent connections that the controllers have reported.

    `controllers` maps each agent to its controller's id, or to "" if it is lost.
    """

    controllers: Mapping[Agent, str]

    def presence(self, agent: Agent) -> Presence:
        if self.controllers.get(agent):
            return Presence.CONNECTED
        return Presence.LOST if agent in self.controllers else Presence.NOT_SEEN


async def sightings(tx: Transaction, model_uuid: str = "") -> Sightings:
    """Return what is known about the agents of one model, or of all models."""
    select = "SELECT json_group_array(json_array(connected, id, model, tag, controller_id)) FROM controller_agent"
    result = await (tx.query(f"{select} WHERE model = ?", (model_uuid,)) if model_uuid else tx.query(select))
    # If an agent has several rows, the last in this order wins, which is the newest connected one.
    rows = sorted(decoding.from_json(result.scalar(), list[tuple[int, int, str, str, str]]))
    controllers = {Agent(model, tag): controller if connected else "" for connected, _, model, tag, controller in rows}
    return Sightings(controllers)


async def heartbeats(query: Callable[[str], Awaitable[Rows]]) -> dict[str, Heartbeat]:
    """Return the heartbeats by controller id."""
    result = await query("SELECT controller_id, token, agents FROM controller_agent_heartbeat")
    return {controller_id: Heartbeat(token, agents) for controller_id, token, agents in result.rows}


async def connected_to(tx: Transaction, controller_id: str) -> set[Agent]:
    result = await tx.query(
        "SELECT json_group_array(json_array(model, tag)) FROM controller_agent WHERE controller_id = ? AND connected",
        (controller_id,),
    )
    return decoding.from_json(result.scalar(), set[Agent])


async def report(
    tx: Transaction, controller_id: str, heartbeat: Heartbeat, arrived: Collection[Agent], gone: Collection[Agent]
) -> None:
    """Write a controller's heartbeat, and the changes among its agents."""
    await tx.execute(
        "INSERT OR REPLACE INTO controller_agent_heartbeat (controller_id, token, agents) VALUES (?, ?, ?)",
        (controller_id, *heartbeat),
    )
    if arrived:
        await forget(tx, arrived)
        await tx.execute(
            "INSERT OR REPLACE INTO controller_agent (model, tag, controller_id, connected)"
            " SELECT value->>0, value->>1, ?, 1 FROM json_each(?)",
            (controller_id, _as_json(arrived)),
        )
    if gone:
        await tx.execute(
            f"UPDATE controller_agent SET connected = 0 WHERE controller_id = ? AND {_IN_AGENT_LIST}",
            (controller_id, _as_json(gone)),
        )
    if arrived or gone:
        await changes.bump(tx, SUBJECT)


async def expire(tx: Transaction, controller_id: str, heartbeat: Heartbeat) -> None:
    """Mark all of a controller's agents as disconnected, unless it has written a newer heartbeat than this one."""
    deleted = await tx.execute(
        "DELETE FROM controller_agent_heartbeat WHERE controller_id = ? AND token = ?", (controller_id, heartbeat.token)
    )
    if deleted.rows_affected:
        await tx.execute("UPDATE controller_agent SET connected = 0 WHERE controller_id = ?", (controller_id,))
        await changes.bump(tx, SUBJECT)


async def forget(tx: Transaction, agents: Collection[Agent]) -> None:
    """Delete the rows for these agents' closed connections."""
    deleted = await tx.execute(
        f"DELETE FROM controller_agent WHERE NOT connected AND {_IN_AGENT_LIST}", (_as_json(agents),)
    )
    if deleted.rows_affected:
        await changes.bump(tx, SUBJECT)


def _as_json(agents: Collection[Agent]) -> str:
    return msgspec.json.encode(list(agents)).decode()
