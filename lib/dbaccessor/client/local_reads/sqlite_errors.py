"""Translates the errors of a local read, so that a program gets the same error as from the leader or from sqlite3."""

from __future__ import annotations

import sqlite3
from typing import Final

from dbaccessor import errors
from dbaccessor.support import interruptions

FUNCTION_FAILED: Final = "user-defined function raised exception"  # This is sqlite3's wording.


def from_code(code: int, message: str) -> sqlite3.Error | MemoryError:
    """Return the exception for one of SQLite's result codes."""
    if code == sqlite3.SQLITE_NOMEM:
        return MemoryError()
    error = sqlite3.OperationalError(message)
    error.sqlite_errorcode = code
    return error


def from_function(error: Exception, message: str) -> Exception:
    """Return the exception that ends a query, after an SQL function in Python has raised `error`.

    If `error` comes from a signal handler, it is raised unchanged.
    """
    interruptions.reraise_if_from_signal(error)
    if isinstance(error, errors.Refused):  # The function has hit one of our limits, which the leader has too.
        return errors.Refused(str(error), code=errors.ERROR)
    if isinstance(error, OverflowError):
        return from_code(sqlite3.SQLITE_TOOBIG, "string or blob too big")
    if isinstance(error, MemoryError):
        return MemoryError()
    return from_code(sqlite3.SQLITE_ERROR, message)


def to_client_error(error: sqlite3.Error) -> errors.DbAccessorError:
    """Return the error that the client would have raised if the query had failed in this way on the leader."""
    code = getattr(error, "sqlite_errorcode", errors.ERROR)
    if code == errors.FULL:
        message = f"{error} (code {code}); the query filled this machine's temporary directory"
        return errors.Refused(message, code=code)
    return errors.from_failure(code, str(error), changes=False)


def is_unreadable_schema(error: sqlite3.Error) -> bool:
    """Return whether SQLite cannot parse the database's schema, as happens if a newer SQLite has written it."""
    return str(error).startswith("malformed database schema")
