"""Defines this package's exceptions, and translates libdqlite and SQLite error codes into them.

The name of an error tells the caller what to do.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class ConnectionLoss(NamedTuple):
    """When a connection that was lost during a statement last answered, and when it ended, in `time.monotonic`."""

    answered_at: float
    lost_at: float


class DbAccessorError(Exception):
    """Base class of all errors here. `code` is the error code of libdqlite or SQLite, 0 for none."""

    is_annotated = False  # See `dbaccessor.client.stalls`.
    connection_loss: ConnectionLoss | None = None

    def __init__(self, message: str, *, code: int = 0) -> None:
        super().__init__(message)
        self.code = code


class NotReady(DbAccessorError):
    """Nothing was done, and a retry may succeed: there is no leader yet, the database is busy, or a deadline passed."""


class NotLeader(DbAccessorError):
    """Nothing was done, because the node that received the request is not the leader. Send it to the leader."""


class Indefinite(DbAccessorError):
    """The request may or may not have taken effect, as leadership or the connection was lost. Check before retrying."""


class Refused(DbAccessorError):
    """Nothing was done, and a retry would not help: the request is wrong, or a rule of the database forbids it."""


class NoDatabase(Refused):
    """There is no database with this name."""


class ConstraintFailed(Refused):
    """Nothing was done: a row would violate a constraint, such as UNIQUE, NOT NULL, CHECK or a foreign key."""


class ChangesMissed(Refused):
    """A watch cannot deliver every change. Start a new watch, and then read the table again."""


class Overloaded(Refused):
    """Nothing was done: too many callers are already waiting for this one to be served in time. Try again later."""


class NotLocal(Refused):
    """A query that only the replica can run has no access to it, and waiting would not help."""


class LibraryTooOld(DbAccessorError):
    """The engine is missing, or another libdqlite is in its place. The message names the remedy."""


# The errors that mean nothing was done and a retry may succeed. Catch them before Refused.
LATER: Final = (NotReady, NotLeader, Overloaded)
_ALL: Final = (*LATER, Indefinite, Refused, NoDatabase, ConstraintFailed, ChangesMissed, LibraryTooOld)


def class_named(name: str, among: tuple[type[DbAccessorError], ...] = _ALL) -> type[DbAccessorError]:
    """Return the class of an error that another process reported by name. An unknown name maps to Refused."""
    return next((kind for kind in among if kind.__name__ == name), Refused)


def unwrap_group(error: BaseException) -> BaseException:
    """Unwrap an exception group that holds only one error, as from a TaskGroup. Return any other error unchanged."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


# SQLite's primary result codes (the low byte of an extended code), and those that Dqlite adds.
ERROR: Final = 1
BUSY: Final = 5
READONLY: Final = 8
INTERRUPT: Final = 9
IOERR: Final = 10
NOT_FOUND: Final = 12
FULL: Final = 13
TOO_BIG: Final = 18
CONSTRAINT: Final = 19
AUTH: Final = 23
RANGE: Final = 25
NEEDS_LOCK: Final = ERROR | 100 << 8  # Ours, see `client.core.concurrent`.
BUSY_SNAPSHOT: Final = BUSY | 2 << 8
FOREIGN_KEY: Final = CONSTRAINT | 3 << 8
CORRUPT_VTAB: Final = 11 | 1 << 8
CORRUPT_INDEX: Final = 11 | 3 << 8
TOO_LARGE: Final = CONSTRAINT | 2 << 8  # SQLITE_CONSTRAINT_COMMITHOOK, see `dqlite.workarounds.size_limits`.
NO_TEMPORARY_FOLDER: Final = IOERR | 25 << 8  # SQLITE_IOERR_GETTEMPPATH
RUNAWAY: Final = IOERR | 100 << 8  # Ours: TOO_LARGE before the COMMIT. It comes from the node's guards.
READER_ENDED: Final = IOERR | 101 << 8  # Ours, see `dqlite.workarounds.wal_watch`.
NOT_RESENT: Final = IOERR | 110 << 8  # Ours: the statement may bring down leaders. No retry loop may repeat it.
NOT_LEADER: Final = IOERR | 40 << 8
LEADERSHIP_LOST: Final = IOERR | 41 << 8

# libdqlite sends one of these messages if the node loses its leadership during a query. "nonempty statement tail" can
# also mean a query with several statements, but not here: `dbaccessor.sql.statements` never lets one through.
_LEADERSHIP_LOST_MESSAGES = frozenset({"nonempty statement tail", "barrier error"})


# The triggers of `dbaccessor.client.aio.tombstones` store this text, so never reword it.
DROPPED: Final = "this database was dropped"
# The leader's error for a database with the marker of `dbaccessor.backup.replacement` begins with this text. It has no
# code of its own, because clients of 0.11.0 must retry it.
BEING_REPLACED: Final = "the database is being replaced"
# The leader's error for a transaction that exceeds the limit begins with this text, followed by the limit's cause.
TOO_LARGE_TEXT: Final = "the transaction was rolled back because it is too large to replicate: "
# The leader's error for a writer that waits behind a transaction that it is sending in parts begins with this text.
BEING_REPLICATED: Final = "database is locked while a large transaction is replicated"
INCONSISTENT: Final = {
    CORRUPT_INDEX: "an index does not match its table; run REINDEX or drop the index",
    CORRUPT_VTAB: "a virtual table does not match its underlying tables, so rebuild it; to load one, use the output of"
    " sqlite3's .dump, or `dbaccessor import`",
}
_FULL = (
    "a database is limited to 5 GiB, or to the charm's application-database-mib if it belongs to a related"
    " application: delete rows, or move tables to another database; if it is below the limit, free up space in the"
    " leader's temporary directory"
)
_NO_TEMPORARY_FOLDER = (
    "the transaction was rolled back because SQLite has no directory for temporary files: set TMPDIR to a writable"
    " directory for all members and for this program"
)
# libdqlite uses this message for all raft I/O errors.
_RAFT_FAILURE = "leader exec failed"
_NOT_STORED = "the leader could not write its raft log, probably because its disk is full or faulty"
_TOO_BIG = (
    "the statement builds or reads a value or row that exceeds the size limit: check its joins and aggregates, or"
    " raise max-value-mib on all members (by default at least 128, at most 954)"
)
_READER_ENDED = (
    "the leader aborted this read because other clients wrote 125 MiB while it ran, and the write-ahead log cannot be"
    " emptied during a read: split it into shorter reads, or run it when there are fewer writes"
)

# These primary codes mean that SQLite did not execute the statement. After any other code, it may have been executed.
_NOT_EXECUTED_CODES = frozenset({0, 1, 2, 3, 4, 6, 7, 8, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26})
# Dqlite's own codes for a request that it could not read.
_PROTOCOL = range(1001, 1006)


def is_plain(code: int) -> bool:
    """Return whether the code means that the statement or request itself was invalid."""
    return code in _PROTOCOL or code == RUNAWAY or code & 0xFF in _NOT_EXECUTED_CODES


def is_being_replaced(error: DbAccessorError) -> bool:
    return error.code == INTERRUPT and BEING_REPLACED in str(error)


def spoils_connection(code: int) -> bool:
    """Return whether this failure may leave locks or a transaction on the connection, which must then be closed."""
    harmless = is_plain(code) or code & 0xFF == BUSY or code == NOT_LEADER
    return not harmless or code in (NOT_FOUND, INTERRUPT)


def from_failure(code: int, text: str, *, changes: bool) -> DbAccessorError:
    """Translate a failure that a node sent. `changes` says whether the request could have changed anything."""
    if code == IOERR and text == _RAFT_FAILURE:
        text = _NOT_STORED
    message = f"{text} (code {code})"
    if code == NOT_LEADER:
        return NotLeader(message, code=code)
    if code & 0xFF == BUSY or code in (NOT_FOUND, INTERRUPT):
        # NOT_FOUND: a change of leader closed the connection's database.
        # INTERRUPT: Dqlite cancelled the statement while it closed a connection. Even a BEGIN can get this error.
        return NotReady(message, code=code)
    if code == ERROR and text in _LEADERSHIP_LOST_MESSAGES and not changes:
        return NotReady(message, code=code)
    if code in (TOO_LARGE, RUNAWAY):
        has_cause = text.startswith(TOO_LARGE_TEXT)
        return Refused(text if has_cause else f"{TOO_LARGE_TEXT}split it into smaller transactions", code=TOO_LARGE)
    if code == TOO_BIG:
        return Refused(f"{message}; {_TOO_BIG}", code=code)
    if code == READER_ENDED:
        return Refused(_READER_ENDED, code=code)
    if code == FULL:
        return Refused(f"{message}; {_FULL}", code=code)
    if code == NO_TEMPORARY_FOLDER:
        return Refused(f"{message}; {_NO_TEMPORARY_FOLDER}", code=code)
    if code in INCONSISTENT:  # The statement ended before any commit, and the connection is closed.
        return Refused(f"{message}; the transaction was rolled back: {INCONSISTENT[code]}", code=code)
    if code & 0xFF == CONSTRAINT and text == DROPPED:
        return NoDatabase(f"{text}: to use its name again, run `dbaccessor create-database`")
    if code & 0xFF == CONSTRAINT:
        return ConstraintFailed(message, code=code)
    if is_plain(code):
        return Refused(message, code=code)
    return (Indefinite if changes else NotReady)(message, code=code)


_C_CODES = {1: "error", 2: "misuse of the library", 3: "out of memory"}


def from_library(operation: str, code: int, text: str, *, passes: bool = False) -> DbAccessorError:
    """Translate a return code of libdqlite. `text` is the message of dqlite_node_errmsg ("": none).

    Set `passes` if the cause may be transient, such as a full disk or an address in use.
    """
    reason = text or _C_CODES.get(code, "unknown error")
    message = f"{operation} failed: {reason} (code {code})"
    if "couldn't lock" in text:
        return NotReady(f"{message}; another process is using this directory", code=code)
    return (NotReady if passes else Refused)(message, code=code)
