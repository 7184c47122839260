"""The exceptions of PEP 249, and their translation from `dbaccessor.errors`. Each is also the one of sqlite3."""

from __future__ import annotations

import sqlite3

from dbaccessor import errors
from dbaccessor.support.node_names import without_node_ids

# The reason of most NotSupportedErrors.
REMOTE = "every statement must be able to run on the leader, in another process"

_TOO_BIG = 18
_MISMATCH = 20
# sqlite3 lists SQLite's result codes first, and its extended ones behind other constants with small numbers.
_NAMES = {code: name for name, code in reversed(vars(sqlite3).items()) if name.startswith("SQLITE_")}


class Warning(sqlite3.Warning):  # noqa: A001
    """Never raised. PEP 249 requires it."""


class Error(sqlite3.Error):
    """The base class of the errors of PEP 249.

    `sqlite_errorcode` is the extended code of SQLite or Dqlite, 0 for none.
    """

    sqlite_errorcode = 0
    sqlite_errorname = "SQLITE_UNKNOWN"


class InterfaceError(Error, sqlite3.InterfaceError):
    """Never raised. PEP 249 requires it."""


class DatabaseError(Error, sqlite3.DatabaseError):
    """The base class of the errors that concern the database."""


class DataError(DatabaseError, sqlite3.DataError):
    """A value is too large."""


class OperationalError(DatabaseError, sqlite3.OperationalError):
    """Nothing was done. As in sqlite3, this includes wrong SQL and missing tables."""


class Unavailable(OperationalError):
    """Nothing was committed, and repeating the whole transaction may succeed: no leader, or no write lock in time."""


class CommitInDoubt(DatabaseError):
    """No leader has told in time whether the transaction was committed. Look at the data before you repeat it.

    This is not an OperationalError, because programs commonly retry after those.
    """


class IntegrityError(DatabaseError, sqlite3.IntegrityError):
    """A row would break a constraint."""


class InternalError(DatabaseError, sqlite3.InternalError):
    """Never raised. PEP 249 requires it."""


class ProgrammingError(DatabaseError, sqlite3.ProgrammingError):
    """The call is wrong, or the statement is not possible here. It was not sent."""


class NotSupportedError(DatabaseError, sqlite3.NotSupportedError):
    """A feature of sqlite3 that needs the database in the caller's own process."""


def translate(error: errors.DbAccessorError) -> DatabaseError:
    # Any other error may quote the program's SQL, which must stay as it is.
    is_of_cluster = isinstance(error, errors.NotReady | errors.NotLeader | errors.Indefinite)
    translated = _class_of(error)(without_node_ids(str(error), "member") if is_of_cluster else str(error))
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
