"""Runs a job's statements on a file with sqlite3, for tests and laptops. The checks before them are the cluster's."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from controller.jobs.connection import JobConnection, JobSession, Step
from dbaccessor import errors
from dbaccessor.dbapi import exceptions
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.values import Value

_LOCK_SECONDS = 10


class SqliteChannel:
    """A job's connection to a SQLite file."""

    def __init__(self, file: Path, *, foreign_keys: bool = True) -> None:
        self._file = file
        self._foreign_keys = foreign_keys
        self._connection: sqlite3.Connection | None = None

    def ask(self, step: Step, sql: str = "", values: tuple[Value, ...] = ()) -> Result:
        try:
            return self._ask(self._connection or self._connect(), step, sql, values)
        except sqlite3.Error as error:
            if step == "commit":
                self.close()
            code = getattr(error, "sqlite_errorcode", errors.ERROR)
            raise errors.from_failure(code, str(error), changes=False) from error

    def _ask(self, connection: sqlite3.Connection, step: Step, sql: str, values: tuple[Value, ...]) -> Result:
        if step in ("continue", "commit") and not connection.in_transaction:
            raise errors.NotReady("the transaction was rolled back, so call rollback() and repeat it")
        if step in ("commit", "rollback"):
            (connection.commit if step == "commit" else connection.rollback)()
            return Result(None, 0)
        if step == "begin":
            connection.execute("BEGIN IMMEDIATE")
        statement = statements.read(sql)
        cursor = connection.execute(sql, statement.as_given(values))
        rows = Rows(tuple(column[0] for column in cursor.description or ()), tuple(cursor))
        count = connection.execute("SELECT changes()").fetchone()[0] if statement.counts_rows else 0
        return Result(cursor.lastrowid if statement.verb in ("INSERT", "REPLACE") and count else None, count, rows)

    def _connect(self) -> sqlite3.Connection:
        self._connection = sqlite3.connect(
            self._file, timeout=_LOCK_SECONDS, isolation_level=None, check_same_thread=False
        )
        self._connection.executescript(f"PRAGMA foreign_keys = {self._foreign_keys:d}; PRAGMA journal_mode = WAL")
        return self._connection

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def apply_patches(file: Path, patches: tuple[tuple[str, str], ...]) -> None:
    """Run the patches that this file lacks, all or none. Raises ValueError with the name of the patch."""
    connection = JobConnection(JobSession(SqliteChannel(file, foreign_keys=False)), autocommit=True)
    name = str(file)
    try:
        with connection:
            connection.execute("CREATE TABLE IF NOT EXISTS fence (name TEXT)")  # The cluster needs these two names.
            connection.execute("CREATE TABLE IF NOT EXISTS job_patch (name TEXT PRIMARY KEY, text TEXT)")
            done = dict(connection.execute("SELECT name, text FROM job_patch").fetchall())
            for name, text in patches:
                if name not in done:
                    _run_patch(connection, text)
                    connection.execute("INSERT INTO job_patch VALUES (?, ?)", (name, text))
                elif done[name] != text:
                    raise ValueError(f"{name} has changed since it ran: add a new patch instead, or delete {file}")
    except (exceptions.Error, errors.Refused) as error:
        raise ValueError(f"{name}: {error}") from error
    finally:
        connection.close()


def _run_patch(connection: JobConnection, text: str) -> None:
    for sql in tokens.split_script(text):
        if (statement := statements.read(sql)).kind not in (statements.Kind.WRITE, statements.Kind.SAVEPOINT):
            raise errors.Refused(f"{statement.verb} is not possible in a patch")
        connection._session.run(statement, statement.bind(()))
