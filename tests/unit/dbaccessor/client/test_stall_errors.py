"""An error behind stalled commits gains the cause, and keeps everything that programs match."""

from types import SimpleNamespace

import pytest

from dbaccessor import errors
from dbaccessor.client import stalls
from dbaccessor.dbapi.stand_in import failures

STALLED = SimpleNamespace(stalled_seconds=23)


def test_stall_is_appended_once_and_sqlite3s_message_is_unchanged():
    error = errors.NotReady("database is locked (code 5)", code=errors.BUSY)

    stalls.annotate(error, STALLED)
    stalls.annotate(error, STALLED)

    assert str(error).startswith("database is locked (code 5)")
    assert str(error).count("23 s") == 1
    assert str(failures.translate(error)) == "database is locked"


def test_invalid_statement_is_not_blamed_on_the_stall():
    error = errors.Refused("no such table: t")

    stalls.annotate(error, STALLED)

    assert str(error) == "no such table: t"


def test_stall_is_not_repeated_in_an_error_that_quotes_another():
    cause = errors.NotReady("no response")
    stalls.annotate(cause, STALLED)
    error = errors.NotReady(f"nothing was committed: {cause}")
    error.__cause__ = cause

    stalls.annotate(error, STALLED)

    assert str(error).count("23 s") == 1


@pytest.mark.parametrize(
    ("message", "code", "hints"),
    [
        ("in other words", errors.BUSY, 1),
        (f"the wait timed out{stalls.FIND_HOLDER}", errors.BUSY, 1),
        ("database is locked", errors.BUSY_SNAPSHOT, 0),
        ("the write lock was not granted: not leader", errors.NOT_LEADER, 0),
    ],
)
def test_code_decides_whether_an_error_points_to_the_lock_holder(message: str, code: int, hints: int):
    error = errors.NotReady(message, code=code)

    for _ in range(2):
        stalls.annotate(error, SimpleNamespace(stalled_seconds=0))

    assert str(error).count(stalls.FIND_HOLDER) == hints
