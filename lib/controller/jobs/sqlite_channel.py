"""Runs a job's statements on a local SQLite file instead of the cluster, for tests and package trials.

Only the channel differs from a real run, so a statement goes through the same checks as on the cluster.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path

from controller.jobs.connection import JobConnection, JobSession, Step
from dbaccessor import errors
from dbaccessor.dbapi import exceptions
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import NOTHING, Repeated, SeriesResult
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.values import Value

_LOCK_SECONDS = 10
_EMPTY_RESULT = Result(last_insert_id=None, rows_affected=0)


class SqliteChannel:
    """One connection from a job to a SQLite file. `connection.Channel` describes the methods."""

    def __init__(self, file: Path, *, foreign_keys: bool = True) -> None:
        self._file = file
        self._foreign_keys = foreign_keys
        self._connection: sqlite3.Connection | None = None

    def ask(self, step: Step, sql: str = "", values: tuple[Value, ...] = ()) -> Result:
        try:
            return _run_step(self._connection or self._connect(), step, sql, values)
        except sqlite3.Error as error:
            if step == "commit":  # SQLite keeps the transaction open after a failed commit, and the cluster does not.
                self.close()
            code = getattr(error, "sqlite_errorcode", errors.ERROR)
            raise errors.from_failure(code, str(error), changes=False) from error

    def repeat(self, series: Repeated) -> SeriesResult:
        return NOTHING  # On a file, one row at a time is fast enough.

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


def _run_step(connection: sqlite3.Connection, step: Step, sql: str, values: tuple[Value, ...]) -> Result:
    if step in ("continue", "commit") and not connection.in_transaction:
        raise errors.NotReady("the transaction was rolled back: call rollback() and retry it")
    if step == "commit":
        connection.commit()
        return _EMPTY_RESULT
    if step == "rollback":
        connection.rollback()
        return _EMPTY_RESULT
    if step == "begin":
        connection.execute("BEGIN IMMEDIATE")
    return _run_statement(connection, sql, values)


def _run_statement(connection: sqlite3.Connection, sql: str, values: tuple[Value, ...]) -> Result:
    statement = statements.read(sql)
    earlier_changes = connection.total_changes
    cursor = connection.execute(sql, statement.as_given(values))
    columns = tuple(column[0] for column in cursor.description or ())
    returned = Rows(columns=columns, rows=tuple(cursor))
    rows_affected = 0
    if statement.counts_rows:
        rows_affected = connection.execute("SELECT changes()").fetchone()[0]
    has_inserted = statement.verb in ("INSERT", "REPLACE") and rows_affected > 0
    last_insert_id = cursor.lastrowid if has_inserted else None
    indirect_changes = connection.total_changes - earlier_changes - rows_affected
    return Result(last_insert_id, rows_affected, returned, _indirect_changes=indirect_changes)


def apply_patches(file: Path, patches: tuple[tuple[str, str], ...]) -> None:
    """Apply the patches that this file lacks, in one transaction. Raises ValueError with the failing patch's name."""
    connection = JobConnection(JobSession(SqliteChannel(file, foreign_keys=False)), autocommit=True)
    name = str(file)  # An error's message names the file at first, and later the patch that is running.
    try:
        with connection:
            # The cluster has tables with these two names, so a patch that creates one must fail here too.
            connection.execute("CREATE TABLE IF NOT EXISTS fence (name TEXT)")
            connection.execute("CREATE TABLE IF NOT EXISTS job_patch (name TEXT PRIMARY KEY, text TEXT)")
            applied = dict(connection.execute("SELECT name, text FROM job_patch").fetchall())
            for name, text in patches:
                if name not in applied:
                    _run_patch(connection, text)
                    connection.execute("INSERT INTO job_patch VALUES (?, ?)", (name, text))
                elif applied[name] != text:
                    raise ValueError(f"{name} has changed since it ran: add a new patch instead, or delete {file}")
    except (exceptions.Error, errors.Refused) as error:
        raise ValueError(f"{name}: {error}") from error
    finally:
        connection.close()


def _run_patch(connection: JobConnection, text: str) -> None:
    for sql in tokens.split_script(text):
        statement = statements.read(sql)
        if statement.kind not in (statements.Kind.WRITE, statements.Kind.SAVEPOINT):
            raise errors.Refused(f"{statement.verb} is not allowed in a patch")
        connection._session.run(statement, statement.bind(()))
