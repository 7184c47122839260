"""Runs VACUUM, the only write that cannot be part of a transaction.

The leader rewrites the database and replicates it as one commit. Rows, rowids and commit marks stay as they are, so
VACUUM needs no mark of its own, and can safely be repeated.
"""

from __future__ import annotations

from typing import Any, Final

from dbaccessor import errors
from dbaccessor.client.core.replay import NO_LOCK
from dbaccessor.client.core.route import Route
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import encode

# The leader accepts only this spelling (engine/src/confinement.c).
REQUEST: Final = wire.Request(wire.RequestType.EXEC_SQL, (0, "VACUUM"))


async def attempt(route: Route[Any], database: str, deadline: float) -> None:
    """Make one attempt. `deadline` limits the search for the leader. Raises Refused, NotReady or NotLeader."""
    connection: BaseConnection = await route.acquire(deadline)
    try:
        seconds = route.leader_check.seconds_left(route.statement_deadline())
        async with connection.conversation(seconds, changes=False, is_statement=True):
            connection.send(encode(REQUEST))
            connection.expect(await connection.receive(), wire.Result, changes=False)
    except errors.DbAccessorError as error:
        if error.code & 0xFF == errors.BUSY:
            raise route.lock_error(f"{NO_LOCK}: {error}", code=error.code) from error
        if connection.has_timed_out:
            raise errors.NotReady(f"VACUUM did not finish in time: {error}", code=errors.NOT_RESENT) from error
        if error.code == errors.TOO_LARGE:
            raise errors.Refused(_explain_size(database, error), code=error.code) from error
        if error.code == errors.AUTH:
            problem = "the leader's version does not support VACUUM: finish upgrading the members"
            raise errors.Refused(problem, code=error.code) from error
        raise
    finally:
        route.release(connection)


def _explain_size(database: str, error: errors.DbAccessorError) -> str:
    limit, has_cause, _ = str(error).removeprefix(errors.TOO_LARGE_TEXT).rpartition("; ")
    return (
        f"VACUUM changed nothing, because the live data of {database} is too large to replicate in one transaction"
        f"{f' ({limit})' if has_cause else ''}. To get the space back, stop its writers, and run"
        f" `dbaccessor export DIRECTORY FILE --database {database}` and"
        f" `dbaccessor import DIRECTORY FILE --database {database} --replace`, which also blocks its readers. Under the"
        " charm, copy an application's database with the restore-database action"
    )
