"""Runs the writes of several callers in one round trip, within an open transaction. No I/O.

The node runs each request even if an earlier one has failed. Each write therefore gets a savepoint, and a failed write
is rolled back together with those that follow it. If a failure ends the transaction, the next savepoint begins a new
one, so the following write cannot autocommit.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final, NamedTuple

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.statements import Statement

# The node's function fails with VIOLATED while a deferred foreign key is violated, because a later write could hide the
# violation. It also resets `last_insert_rowid()` for the next caller.
CHECK_FUNCTION: Final = "ha_controller_check_deferred"
VIOLATED: Final = "FOREIGN KEY constraint failed"  # Other versions match this text, so never reword it.
_SQLITE_MISMATCH: Final = 20
# Errors that a write would also get in its own transaction. Others, such as exceeding a limit, may be due to the group.
_OWN_ERRORS: Final = (errors.ERROR, errors.CONSTRAINT, _SQLITE_MISMATCH)

# Each savepoint has a unique name, so that ROLLBACK TO fails if its transaction has ended.
_numbers = itertools.count()


class _Responses(NamedTuple):
    """The node's responses to the three requests that make up one write."""

    savepoint: wire.Response
    outcome: Result | errors.DbAccessorError
    check: wire.Response


def fits(statement: Statement) -> bool:
    """Return whether a statement that `counts_rows` can run in a group. OR ROLLBACK would undo the other writes."""
    return "rollback" not in statement.sql.lower()


async def run(connection: BaseConnection, calls: Sequence[Call], seconds: float) -> list[Result | errors.Refused]:
    """Run the writes and return their outcomes, up to and including the first error.

    The failed write and those after it have no effect. After any exception, the transaction must be rolled back. Only
    after Indefinite may one of these writes have been committed.
    """
    savepoints = [f"ha_controller_write_{next(_numbers)}" for _ in calls]
    check = wire.encode(_request(f"SELECT 1 WHERE {CHECK_FUNCTION}()"))
    requests = b"".join(
        wire.encode(_request(f"SAVEPOINT {savepoint}")) + call.request + check
        for savepoint, call in zip(savepoints, calls, strict=True)
    )
    async with connection.conversation(seconds, changes=False):
        connection.send(requests)
        all_responses = [await _read_responses(connection, call) for call in calls]
    _require_savepoints(all_responses)
    outcomes: list[Result | errors.Refused] = []
    for savepoint, responses in zip(savepoints, all_responses, strict=True):
        outcomes.append(_outcome_of(responses))
        if isinstance(outcomes[-1], errors.Refused):
            await connection.ask(_request(f"ROLLBACK TO {savepoint}"), wire.Result, seconds)
            break
    return outcomes


async def _read_responses(connection: BaseConnection, call: Call) -> _Responses:
    savepoint = await connection.receive()
    outcome: Result | errors.DbAccessorError
    try:
        outcome = await connection.read_result(call.statement)
    except errors.DbAccessorError as error:
        if not connection.usable:
            raise
        outcome = error
    return _Responses(savepoint, outcome, await connection.receive())


def _require_savepoints(all_responses: Sequence[_Responses]) -> None:
    for savepoint, outcome, _ in all_responses:
        if isinstance(savepoint, wire.Failure) and isinstance(outcome, Result):
            raise errors.Indefinite(f"a write may have run outside its transaction: {savepoint.message}")


def _outcome_of(responses: _Responses) -> Result | errors.Refused:
    """Return the outcome that the write would have had alone. Raises DbAccessorError if that is not certain."""
    _, outcome, check = responses
    if not isinstance(outcome, Result):
        if (
            isinstance(outcome, errors.Refused)
            and outcome.code & 0xFF in _OWN_ERRORS
            and outcome.code != errors.TOO_LARGE
        ):
            return outcome
        raise outcome
    if not isinstance(check, wire.Failure):
        return outcome
    if check.message != VIOLATED:
        raise errors.from_failure(check.code, check.message, changes=False)
    return errors.ConstraintFailed(f"{VIOLATED} (code {errors.FOREIGN_KEY})", code=errors.FOREIGN_KEY)


def _request(sql: str) -> wire.Request:
    return wire.Request(wire.RequestType.EXEC_SQL, (0, sql))
