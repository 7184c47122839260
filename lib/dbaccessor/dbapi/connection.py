"""The connection of PEP 249, with the shortcuts of sqlite3. docs/reference/database.md says where the two differ."""

from __future__ import annotations

import contextlib
import os
import re
import threading
from collections.abc import Iterable, Iterator
from typing import Final, Protocol

from dbaccessor import errors
from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.cursor import Cursor
from dbaccessor.dqlite import statements, tokens
from dbaccessor.dqlite.parameters import Parameters
from dbaccessor.dqlite.results import Result, Rows
from dbaccessor.dqlite.statements import Kind, Statement
from dbaccessor.dqlite.values import Value

_NOTHING: Final = Result(None, 0)
# This setting belongs to the connection, whose statements go over changing links. So the node never sees the pragma.
_FOREIGN_KEYS: Final = re.compile(
    r"""\s*PRAGMA\s+foreign_keys\s*(?:[=(]\s*['"]?(?:(?P<on>on|true|yes|1)|(?P<off>off|false|no|0))['"]?\s*\)?)?[\s;]*""",
    re.IGNORECASE,
)
_CHANGED_BY_DROP: Final = (
    "SELECT DISTINCT s.name FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS f WHERE s.type = 'table'"
    """ AND f."table" = ?1 COLLATE NOCASE AND s.name <> ?1 COLLATE NOCASE"""
    " AND f.on_delete NOT IN ('NO ACTION', 'RESTRICT')"
)


class Session(Protocol):
    """What a connection runs on. `dbaccessor.blocking.session.Session` describes the methods."""

    in_transaction: bool
    foreign_keys: bool

    def begin(self) -> None: ...
    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result: ...
    def commit(self) -> None: ...
    def roll_back(self) -> None: ...
    def abandon(self) -> None: ...


class Connection:
    """Threads may share a connection, and then share its transaction, except for a `transaction` block.

    Without `autocommit`, the first write begins a transaction, which lasts until `commit` or `rollback`. With
    `serializable`, a query begins it too. With `named_rows`, cursors return `Row` objects, otherwise plain tuples.
    """

    def __init__(self, session: Session, *, autocommit: bool) -> None:
        self.autocommit = autocommit
        self.serializable = False
        self.named_rows = True
        self._session = session
        self._lock = threading.RLock()
        self._pid = os.getpid()
        self._closed = False

    @property
    def in_transaction(self) -> bool:
        return self._session.in_transaction

    def cursor(self) -> Cursor:
        self._check_open()
        return Cursor(self)

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        return Cursor(self).execute(sql, parameters)

    def executemany(self, sql: str, many: Iterable[Parameters]) -> Cursor:
        return Cursor(self).executemany(sql, many)

    def executescript(self, script: str) -> Cursor:
        return Cursor(self).executescript(script)

    def commit(self) -> None:
        """End the transaction. After any error except CommitInDoubt, it has been rolled back."""
        with self._using() as session:
            session.commit()

    def rollback(self) -> None:
        with self._using() as session:
            session.roll_back()

    @contextlib.contextmanager
    def transaction(self) -> Iterator[Connection]:
        """Commit when the block ends, and roll back when it raises. Within a transaction, this is a savepoint.

        Its reads run under the write lock too. Other threads that use this connection wait until the block has ended.
        """
        with self._lock:
            if not self.in_transaction:
                self.execute("BEGIN")
                try:
                    yield self
                except BaseException:
                    self.rollback()
                    raise
                self.commit()
                return
            self.execute("SAVEPOINT block")
            try:
                yield self
            except BaseException:
                with contextlib.suppress(exceptions.Unavailable):  # Then the whole transaction is rolled back.
                    self.execute("ROLLBACK TO block")
                    self.execute("RELEASE block")
                raise
            self.execute("RELEASE block")

    def close(self) -> None:
        """Roll back what is not committed. A member in this process keeps running."""
        with self._lock:
            if not self._closed and self._pid == os.getpid():
                self._session.roll_back()
            self._closed = True

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        """Commit, or roll back after an exception. As in sqlite3, the connection stays open."""
        (self.commit if kind is None else self.rollback)()

    def __del__(self) -> None:
        if self._pid == os.getpid():
            self._session.abandon()

    # The methods for `Cursor`.

    def _run(self, sql: str, parameters: Parameters) -> tuple[Result, bool]:
        """Return the statement's result, and whether this has a count of rows."""
        with self._using() as session:
            if pragma := _FOREIGN_KEYS.fullmatch(sql):
                return self._foreign_keys(pragma), False
            statement = statements.read(sql)
            values = statement.bind(parameters)
            if statement.kind is Kind.CONTROL:
                self._control(statement.verb, sql)
                return _NOTHING, False
            if statement.verb == "VACUUM":
                raise errors.Refused(statements.NO_VACUUM)
            if (statement.kind is not Kind.READ or self.serializable) and not session.in_transaction:
                if not self.autocommit:
                    session.begin()
                elif statement.kind is Kind.SAVEPOINT:
                    raise errors.Refused(f"{statement.verb} needs a transaction: send BEGIN first")
            if statement.verb == "DROP" and session.foreign_keys:
                self._protect_children(statements.dropped_table(sql))
            return session.run(statement, values), statement.counts_rows

    def _run_many(self, sql: str, many: Iterable[Parameters]) -> int:
        with self._using():
            if (statement := statements.read(sql)).kind is not Kind.WRITE:
                raise errors.Refused(f"executemany() can only run statements that write, not {statement.verb}")
            with self.transaction() if self.autocommit and not self.in_transaction else contextlib.nullcontext():
                return sum(self._run(sql, parameters)[0].rows_affected for parameters in many)

    def _run_script(self, script: str) -> None:
        with self._using() as session:
            session.commit()
            autocommit, self.autocommit = self.autocommit, True
            try:
                for sql in tokens.split_script(script):
                    self._run(sql, ())
            finally:
                self.autocommit = autocommit

    def _control(self, verb: str, sql: str) -> None:
        if verb == "BEGIN":
            self._session.begin()
            if any(token.is_word("IMMEDIATE", "EXCLUSIVE") for token in tokens.split(sql)):
                self._take_write_lock()
        elif verb == "ROLLBACK":
            self._session.roll_back()
        else:
            self._session.commit()

    def _take_write_lock(self) -> None:
        try:
            self._query("SELECT 1")
        except BaseException:
            self._session.roll_back()
            raise

    def _foreign_keys(self, pragma: re.Match[str]) -> Result:
        if pragma.lastgroup is None:
            return Result(None, 0, Rows(("foreign_keys",), ((int(self._session.foreign_keys),),)))
        if not self.in_transaction:  # SQLite too ignores the pragma within a transaction.
            self._session.foreign_keys = pragma.lastgroup == "on"
        return _NOTHING

    def _protect_children(self, table: str | None) -> None:
        """Refuse a DROP TABLE that would cascade. Migration tools drop a table in order to rebuild it."""
        for (child,) in self._query(_CHANGED_BY_DROP, table):
            if self._query(f"SELECT 1 FROM {tokens.quoted(child)} LIMIT 1"):
                raise errors.Refused(
                    f"dropping {table} would delete or change rows of {child}: send PRAGMA foreign_keys = OFF before"
                    f" the transaction, or empty {child} first"
                )

    def _query(self, sql: str, *values: str | None) -> Rows:
        return self._session.run(statements.read(sql), values).returned

    def _check_open(self) -> None:
        if self._closed:
            raise exceptions.ProgrammingError("Cannot operate on a closed database.")
        if self._pid != os.getpid():
            raise exceptions.ProgrammingError("Cannot operate on a closed database: connect again after a fork.")

    @contextlib.contextmanager
    def _using(self) -> Iterator[Session]:
        self._check_open()
        with self._lock:
            try:
                yield self._session
            except errors.DbAccessorError as error:
                raise exceptions.translate(error) from error
