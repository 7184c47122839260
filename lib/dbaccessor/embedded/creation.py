"""Creates a member's database, once the cluster is safe enough for it."""

from __future__ import annotations

from dbaccessor import errors
from dbaccessor.database import retry
from dbaccessor.database.connectors import OutsideConnector
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.wire import Role
from dbaccessor.schema.namespaces import Databases

ATTEMPT_SECONDS = 2.0
# The errors after which another attempt may succeed.
PASSING = (*errors.LATER, errors.Indefinite)


async def attempt(connector: OutsideConnector, databases: Databases, name: str, members: int, deadline: float) -> None:
    """Create the database if it is missing. `members` is how many the cluster is to have. Raises PASSING or Refused."""
    try:
        if name in await databases.names(deadline_seconds=retry.left(deadline)):
            return
    except errors.Refused as error:
        raise errors.NotReady(f"the cluster is still being founded: {error}") from error
    # Until then, the loss of the founder's disk would lose acknowledged writes, and no other member would know.
    async with await connector.to_leader(deadline=deadline) as leader:
        voters = sum(member.role is Role.VOTER for member in await leader.cluster())
    if voters < (wanted := quorum.targets(members).voters):
        raise errors.NotReady(f"{voters} of {wanted} voters have joined")
    await databases.create(name, deadline_seconds=retry.left(deadline))
