"""The PEP 249 exceptions and their translation from `dbaccessor.errors`. Each subclasses its sqlite3 counterpart."""

from __future__ import annotations

import sqlite3

from dbaccessor import errors
from dbaccessor.support.node_names import without_node_ids

# The reason given in most NotSupportedErrors.
REMOTE = "every statement must be able to run on the leader, in another process"

_TOO_BIG = 18
_MISMATCH = 20
# sqlite3 lists SQLite's primary result codes first, and the extended codes after other constants with small values.
_NAMES = {code: name for name, code in reversed(vars(sqlite3).items()) if name.startswith("SQLITE_")}


class Warning(sqlite3.Warning):  # noqa: A001
    """Never raised. PEP 249 requires it."""


class Error(sqlite3.Error):
    """The base class for PEP 249 errors.

    `sqlite_errorcode` is the extended SQLite or Dqlite result code, or 0 if there is none.
    """

    sqlite_errorcode = 0
    sqlite_errorname = "SQLITE_UNKNOWN"


class InterfaceError(Error, sqlite3.InterfaceError):
    """Never raised. PEP 249 requires it."""


class DatabaseError(Error, sqlite3.DatabaseError):
    """The base class for errors related to the database."""


class DataError(DatabaseError, sqlite3.DataError):
    """A value is too large."""


class OperationalError(DatabaseError, sqlite3.OperationalError):
    """The operation had no effect. As in sqlite3, this includes invalid SQL and missing tables."""


class Unavailable(OperationalError):
    """No leader or write lock was available in time. Nothing was committed, and retrying the transaction may work."""


class CommitInDoubt(DatabaseError):
    """No leader reported in time whether the transaction was committed. Check the data before you retry it.

    This is not an OperationalError, because programs commonly retry after those.
    """


class IntegrityError(DatabaseError, sqlite3.IntegrityError):
    """A row would violate a constraint."""


class InternalError(DatabaseError, sqlite3.InternalError):
    """Never raised. PEP 249 requires it."""


class ProgrammingError(DatabaseError, sqlite3.ProgrammingError):
    """The call is invalid, or the statement is not allowed here. It was not sent."""


class NotSupportedError(DatabaseError, sqlite3.NotSupportedError):
    """A sqlite3 feature that requires the database to be in the caller's own process."""


def translate(error: errors.DbAccessorError) -> DatabaseError:
    # Any other error may quote the program's SQL, which must stay as it is.
    is_cluster_error = isinstance(error, errors.NotReady | errors.NotLeader | errors.Indefinite)
    translated = _class_of(error)(without_node_ids(str(error), "member") if is_cluster_error else str(error))
    translated.sqlite_errorcode = error.code
    if error.code in _NAMES and error.code:
        translated.sqlite_errorname = _NAMES[error.code]
    return translated


def _class_of(error: errors.DbAccessorError) -> type[DatabaseError]:
    if isinstance(error, errors.Indefinite):
        return CommitInDoubt
    if isinstance(error, errors.LATER):
        return Unavailable
    if isinstance(error, errors.ConstraintFailed) or error.code == _MISMATCH:
        return IntegrityError
    if error.code == _TOO_BIG:
        return DataError
    return ProgrammingError if type(error) is errors.Refused and not error.code else OperationalError
