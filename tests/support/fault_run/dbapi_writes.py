"""The DB-API writes of a fault run's client: statements that would be lost by a bare node, or would crash it."""

from __future__ import annotations

import contextlib
import time

from dbaccessor import dbapi, errors
from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.session import Limits, Session
from fault_run import batches

SCHEMA = "CREATE TABLE IF NOT EXISTS ballast (writer TEXT NOT NULL PRIMARY KEY, data BLOB NOT NULL)"
_APPEND = "INSERT INTO entry (writer, number, ticket) SELECT :writer, :number, coalesce(max(ticket), 0) + 1 FROM entry"
APPEND_RETURNING = f"{_APPEND} RETURNING ticket"
_TICKET = "SELECT ticket FROM entry WHERE writer = :writer AND number = :number"
# More than SQLite's cache holds.
_BALLAST = "INSERT INTO ballast VALUES (:writer, randomblob(3000000))"


class Writer:
    """Each method appends one row to `entry` and returns its ticket. Methods block, and raise `dbaccessor.errors`."""

    def __init__(self, client: Client, database: str, seconds: float) -> None:
        self._client, self._database = client, database
        session = Session(self._client, database, Limits(seconds, seconds, seconds), foreign_keys=False)
        self._db = dbapi.Connection(session, autocommit=True)

    def register(self) -> None:
        """Add the database to the cluster's list, because the DB-API only opens listed databases."""
        self._client.call(lambda: self._client.databases.create(self._database))

    def close(self) -> None:
        self._db.close()

    def set_concurrent(self, is_on: bool) -> None:
        self._db.concurrent = is_on

    def by_itself(self, row: dict[str, object]) -> int | None:
        """Commit one statement without a transaction. The ticket is None if it cannot be read afterwards."""
        with _untranslated():
            assert self._db.execute(_APPEND, row).rowcount == 1
        with contextlib.suppress(dbapi.Unavailable):
            return self._db.execute(_TICKET, row).fetchone()[0]
        return None

    def together(self, row: dict[str, object]) -> int:
        """Commit one statement that shares its commit with those of other threads."""
        with _untranslated():
            return self._db.execute(APPEND_RETURNING, row).scalar()

    def slowly(self, row: dict[str, object]) -> int:
        """Compute the ticket in the client, so that an unverified replay would duplicate it.

        Faults hit during the pause.
        """
        with _untranslated(), self._db.transaction():
            ticket = self._db.execute("SELECT coalesce(max(ticket), 0) FROM entry").scalar() + 1
            time.sleep(0.1)
            self._db.execute("INSERT INTO entry VALUES (:writer, :number, :ticket)", {**row, "ticket": ticket})
        return ticket

    def in_batches(self, row: dict[str, object]) -> int:
        """Commit the row with a batch of `fault_run.batches`."""
        with _untranslated():
            try:
                batches.write(self._db, batches.name_of(**row))
                ticket: int = self._db.execute(APPEND_RETURNING, row).scalar()
                self._db.commit()
            finally:
                self._db.rollback()
        return ticket

    def after_rollback(self, row: dict[str, object]) -> int:
        """Commit the row after a constraint error has rolled back several MB and a row that must never appear."""
        with _untranslated(), self._db.transaction():
            self._db.execute("DELETE FROM ballast WHERE writer = :writer", row)
            ticket = self._db.execute(APPEND_RETURNING, row).scalar()
            with contextlib.suppress(dbapi.IntegrityError), self._db.transaction():
                self._db.execute(_APPEND, {**row, "number": 0})
                self._db.execute(_BALLAST, row)
                self._db.execute(_BALLAST, row)
        return ticket

    def with_ballast(self, row: dict[str, object]) -> int:
        """Commit the row with several MB of data, continuing after a constraint error without a savepoint."""
        with _untranslated(), self._db.transaction():
            self._db.execute("DELETE FROM ballast WHERE writer = :writer", row)
            self._db.execute(_BALLAST, row)
            with contextlib.suppress(dbapi.IntegrityError):
                self._db.execute(_BALLAST, row)
            return self._db.execute(APPEND_RETURNING, row).scalar()


@contextlib.contextmanager
def _untranslated():
    """Classify errors by exception class, as a program would: only CommitInDoubt leaves the outcome unknown."""
    try:
        yield
    except dbapi.CommitInDoubt as error:
        raise errors.Indefinite(str(error)) from error
    except dbapi.Error as error:
        raise errors.Refused(f"{type(error).__name__}: {error}") from error
