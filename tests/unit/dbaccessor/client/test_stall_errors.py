"""An error behind stalled commits gains the cause, and keeps everything that programs match."""

from types import SimpleNamespace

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
