"""Runs the writes of several callers in one round trip, within an open transaction. No I/O.

The node runs each request even if an earlier one has failed. So each write gets a savepoint, and a failed write is
taken back together with those behind it. If a failure ends the transaction, the next savepoint begins another one, so
the following write cannot commit by itself.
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
from dbaccessor.sql.wide_rows import Width

# The node's function fails with VIOLATED while a deferred foreign key is violated, which a later write could hide. It
# also resets `last_insert_rowid()` for the next caller.
CHECK_FUNCTION: Final = "ha_controller_check_deferred"
VIOLATED: Final = "FOREIGN KEY constraint failed"
_SQLITE_MISMATCH: Final = 20
# A write would get these errors in a transaction of its own too. Others, such as a limit, may be due to the group.
_OWN_ERRORS: Final = (errors.ERROR, errors.CONSTRAINT, _SQLITE_MISMATCH)

# Each savepoint has a name of its own, so that ROLLBACK TO fails if its transaction has ended.
_numbers = itertools.count()


class _Answers(NamedTuple):
    """The node's answers to the three requests for one write."""

    savepoint: wire.Response
    outcome: Result | errors.DbAccessorError
    check: wire.Response


def fits(statement: Statement) -> bool:
    """Return whether a statement that `counts_rows` can run in a group. OR ROLLBACK would undo the others."""
    return statement.width is Width.FITS and "rollback" not in statement.sql.lower()


async def run(connection: BaseConnection, calls: Sequence[Call], seconds: float) -> list[Result | errors.Refused]:
    """Return the outcomes up to the first error. That write and those behind it have changed nothing.

    After any exception, the transaction must be rolled back. Only after Indefinite may one of these writes be stored.
    """
    if not connection.earlier_rowid.can_clear:
        raise errors.Refused("a node older than 0.5.0 would report another caller's rowid")
    savepoints = [f"ha_controller_write_{next(_numbers)}" for _ in calls]
    check = wire.encode(_request(f"SELECT 1 WHERE {CHECK_FUNCTION}()"))
    requests = b"".join(
        wire.encode(_request(f"SAVEPOINT {savepoint}")) + call.request + check
        for savepoint, call in zip(savepoints, calls, strict=True)
    )
    async with connection.conversation(False, seconds):
        connection.queries_behind = True
        connection.send(requests)
        answers = [await _read_answers(connection, call) for call in calls]
        connection.queries_behind = False
    _require_savepoints(answers)
    outcomes: list[Result | errors.Refused] = []
    for savepoint, answer in zip(savepoints, answers, strict=True):
        outcomes.append(_outcome_of(answer))
        if isinstance(outcomes[-1], errors.Refused):
            await connection.ask(_request(f"ROLLBACK TO {savepoint}"), wire.Result, seconds)
            break
    return outcomes


async def _read_answers(connection: BaseConnection, call: Call) -> _Answers:
    savepoint = await connection.receive()
    outcome: Result | errors.DbAccessorError
    try:
        outcome = await connection.read_result(call.statement)
    except errors.DbAccessorError as error:
        if not connection.usable:
            raise
        outcome = error
    return _Answers(savepoint, outcome, await connection.receive())


def _require_savepoints(answers: Sequence[_Answers]) -> None:
    for savepoint, outcome, _ in answers:
        if isinstance(savepoint, wire.Failure) and isinstance(outcome, Result):
            raise errors.Indefinite(f"a write may have run outside its transaction: {savepoint.message}")


def _outcome_of(answers: _Answers) -> Result | errors.Refused:
    """Return the outcome that the write would have had alone. Raises DbAccessorError if that is not certain."""
    _, outcome, check = answers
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
