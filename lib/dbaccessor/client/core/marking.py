"""Writes and resolves commit marks, which reveal whether a transaction committed if its response is lost.

The SQL is in `dbaccessor.sql.marks`.
"""

from __future__ import annotations

import contextlib
import logging
import math
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core.route import Route
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Query
from dbaccessor.dqlite.protocol.wire import Request, RequestType
from dbaccessor.sql import marks
from dbaccessor.sql.marks import Anchor, Mark
from dbaccessor.sql.rows import Rows

log = logging.getLogger(__name__)

# The search for a mark begins at its anchor, so the anchor must be recent.
_ANCHOR_SECONDS = 0.5
# The leader adds this flag to the row count of a shared write that has stored nothing, not even its mark.
UNCHANGED: Final = 1 << 62


async def lock(route: Route[Any], connection: BaseConnection, deadline: float) -> None:
    """Read an anchor, and then take the write lock, so that no later statement finds the database busy."""
    seconds_left = route.leader_check.seconds_left
    await read_anchor(route, connection, deadline)
    await connection.execute("BEGIN IMMEDIATE", deadline_seconds=seconds_left(deadline))
    if connection.anchor is None:
        try:
            await commit_with(connection, marks.first(), seconds_left(deadline))
        except errors.Refused:  # For example, the database is full. Transactions then have no mark.
            with contextlib.suppress(errors.Refused):
                await connection.execute("ROLLBACK", deadline_seconds=seconds_left(deadline))
        await read_anchor(route, connection, deadline)
        await connection.execute("BEGIN IMMEDIATE", deadline_seconds=seconds_left(deadline))


async def read_anchor(route: Route[Any], connection: BaseConnection, deadline: float) -> None:
    """Set `connection.anchor`, to None if the database has no marks. Call this outside a transaction."""
    now = route.leader_check.now()
    if connection.anchor is None or now - connection.anchored_at > _ANCHOR_SECONDS:
        connection.anchor = None
        with contextlib.suppress(errors.Refused):  # There is no table yet.
            newest = await connection.query(marks.NEWEST, deadline_seconds=route.leader_check.seconds_left(deadline))
            _set_anchor(connection, newest, now)


async def read_confirmed_anchor(route: Route[Any], connection: BaseConnection, deadline: float) -> None:
    """Read a new anchor with a linearizable query, which fails unless the leader has a quorum."""
    check = route.leader_check
    now = check.now()
    connection.anchor = None
    outcome = await check.run(connection, Query(marks.NEWEST), deadline, check.seconds_left(deadline))
    if not isinstance(outcome, errors.Refused):
        _set_anchor(connection, outcome.returned, now)


def _set_anchor(connection: BaseConnection, newest: Rows, read_at: float) -> None:
    connection.anchored_at = read_at
    for row in newest.rows:
        connection.anchor = Anchor(*row) if all(type(value) is int for value in row) else None


async def commit_with(
    connection: BaseConnection, sql: str, deadline_seconds: float, values: wire.Parameters = ()
) -> None:
    """Run `sql`, and commit the open transaction unless that fails."""
    request = Request(RequestType.EXEC_SQL, (0, f"{sql}; COMMIT"), values, header_flag=wire.UNLOCKS)
    await connection.ask(request, wire.Result, deadline_seconds, changes=True)


async def commit_and_read_counts(
    connection: BaseConnection, request: Request, mark: Mark, deadline_seconds: float
) -> wire.Result:
    """Send a request that commits `mark`. Return the counts stored in it, or counts with the UNCHANGED flag."""
    counts, mark_rows = await connection.commit_and_query(request, marks.FIND, mark.key, deadline_seconds)
    if counts.rows_affected & UNCHANGED:
        return counts
    for mark_id, rows_affected, rowid in mark_rows.rows:
        if mark_id == mark.id:
            return wire.Result(rowid, rows_affected)
    raise errors.Indefinite("the statement's commit mark is missing")


async def commit_void_mark(route: Route[Any], deadline: float) -> None:
    """Make one attempt to commit a void mark. This changes no data, but lets the leader attempt a checkpoint."""
    connection = await route.acquire(deadline)
    try:
        await lock(route, connection, deadline)
        if connection.anchor is None:
            connection.close()
        else:
            await commit_with(
                connection, Mark(connection.anchor).insert(void=True), route.leader_check.seconds_left(deadline)
            )
    except errors.DbAccessorError:
        connection.close()
    route.release(connection)


async def resolve(
    route: Route[Any], mark: Mark, caller_identity: object, doubt: errors.Indefinite
) -> wire.Result | None:
    """Return the counts in a committed mark, or None if its transaction can never commit. Raises Indefinite.

    `caller_identity` comes from the connection on which the transaction ran.
    """
    deadline = route.statement_deadline()
    while True:
        failures: list[errors.DbAccessorError] = []
        retries = route.retries()
        retries.losses = retry.Losses(limit=math.inf)  # The caller's statement is not sent here.
        try:
            counts = await retries.run(_resolve_once, route, mark, caller_identity, retries.deadline, failures)
        except errors.DbAccessorError as error:
            # A large transaction may take much longer to commit than the usual wait, and this one is probably ours.
            is_committing = any(errors.BEING_REPLICATED in str(failure) for failure in failures)
            if is_committing and route.leader_check.now() < deadline:
                continue
            log.debug("in doubt: %s", error)
            raise errors.Indefinite(f"{doubt}; the outcome is unknown: {error}", code=doubt.code) from error
        log.debug("resolved: %s", "void" if counts is None else "committed")
        return counts


async def _resolve_once(
    route: Route[Any], mark: Mark, caller_identity: object, deadline: float, failures: list[errors.DbAccessorError]
) -> wire.Result | None:
    connection = await route.acquire(deadline)
    try:
        counts = await _find_mark(route, connection, mark, caller_identity, deadline)
    except BaseException as error:
        connection.close()
        route.release(connection)
        if isinstance(error, errors.DbAccessorError):
            failures.append(error)
        raise
    route.release(connection)
    return counts


async def _find_mark(
    route: Route[Any], connection: BaseConnection, mark: Mark, caller_identity: object, deadline: float
) -> wire.Result | None:
    result = await connection.query(marks.FIND, mark.key, deadline_seconds=route.leader_check.seconds_left(deadline))
    own_row = next((row for row in result.rows if row[0] == mark.id), None)
    if own_row is not None and own_row[1] is not None:
        return wire.Result(own_row[2], own_row[1])
    if connection.caller_identity != caller_identity:
        raise errors.Refused("a new epoch has begun, which may be missing commits from the previous one")
    if not result.rows:
        raise errors.Refused("the commit marks from that time have been deleted")
    if own_row is None:
        await _make_void(route, connection, mark, deadline)
    return None


async def _make_void(route: Route[Any], connection: BaseConnection, mark: Mark, deadline: float) -> None:
    """Commit a void mark to exclude its transaction, which may still be in flight or in another node's log."""
    try:
        await connection.execute("BEGIN IMMEDIATE", deadline_seconds=route.leader_check.seconds_left(deadline))
        await commit_with(connection, mark.insert(void=True), route.leader_check.seconds_left(deadline))
    except (errors.ConstraintFailed, errors.Indefinite) as error:  # Look for the mark again.
        raise errors.NotReady(str(error), code=error.code) from error
