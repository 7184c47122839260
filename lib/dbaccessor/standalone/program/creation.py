"""Creates a member's database once the cluster has enough voters."""

from __future__ import annotations

import asyncio
import logging

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.client.connectors import MemberRemoved, OutsideConnector
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.wire import Role

log = logging.getLogger(__name__)

_LEADER_SECONDS = 2.0  # Without a leader, an attempt ends quickly, so that the caller can report why it is waiting.
_CREATION_SECONDS = 30.0  # Each attempt starts over, and takes dozens of round trips, even on a slow network.
# The errors after which another attempt may succeed.
PASSING = (*errors.LATER, errors.Indefinite)


async def attempt(connector: OutsideConnector, databases: Databases, name: str, members: int, deadline: float) -> None:
    """Create the database or finish creating it. `members` is the target cluster size. Raises PASSING or Refused."""
    deadline = min(deadline, asyncio.get_running_loop().time() + _CREATION_SECONDS)
    try:
        listed = await databases.names(deadline_seconds=min(retry.left(deadline), _LEADER_SECONDS))
    except MemberRemoved:
        raise
    except errors.Refused as error:
        raise errors.NotReady(f"the cluster is still starting: {error}") from error
    if name in listed:
        if name != CONTROLLER:
            await _finish(databases, name, deadline)
        return
    await require_voters(connector, members, deadline)
    await databases.create(name, deadline_seconds=retry.left(deadline))


async def require_voters(connector: OutsideConnector, members: int, deadline: float) -> None:
    """Raise NotReady until the cluster has its voters.

    Until then, losing the first member's disk would lose acknowledged writes, and no other member would know.
    """
    async with await connector.to_leader(deadline=deadline) as leader:
        voters = sum(member.role is Role.VOTER for member in await leader.cluster())
    if voters < (required_voters := quorum.targets(members).voters):
        raise errors.NotReady(f"{voters} of {required_voters} voters have joined")


async def _finish(databases: Databases, name: str, deadline: float) -> None:
    try:
        await databases.finish_creation(name, deadline_seconds=retry.left(deadline))
    except errors.Refused as error:
        if isinstance(error, PASSING):
            raise
        # For example, the database is full. Only a program that can still open it can fix that.
        log.warning("cannot finish creating the database %s: %s", name, error)
