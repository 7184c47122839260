"""The connection of the stand-in, which is also an instance of `sqlite3.Connection`."""

from __future__ import annotations

import contextlib
import functools
import importlib
import logging
import re
import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dbapi import conversion, exceptions, pragmas, rewriting
from dbaccessor.dbapi.counters import LastRowid
from dbaccessor.dbapi.sqlite3_rules import Sqlite3Rules
from dbaccessor.dbapi.stand_in import binding, catalog, failures, subclasses
from dbaccessor.dbapi.stand_in.cursor import Cursor, EmptyDatabase
from dbaccessor.dbapi.transactions import Session
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import internal_tables, tokens
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement

log = logging.getLogger(__name__)

# sqlite3 counts rows only for a statement that begins with one of these words, and so not after WITH.
_COUNTED: Final = re.compile(r"(?>\s+|--[^\n]*|/\*.*?\*/)*+(INSERT|UPDATE|DELETE|REPLACE)", re.IGNORECASE | re.DOTALL)
_LEADING_SEMICOLONS: Final = re.compile(r"(\s*+;)+")
_SPECIAL_WORD: Final = re.compile("vacuum|data_version|table_list|(page|freelist)_count", re.IGNORECASE)
_PRAGMAS_AS_QUERIES: Final = {
    # Each write transaction adds a mark.
    "PRAGMA DATA_VERSION": f"SELECT coalesce(max(mark_number), 0) AS data_version FROM {internal_tables.MARKS}",
    # A database never shrinks. A cache that evicts until it is small enough, as diskcache does, would stay empty.
    "PRAGMA PAGE_COUNT": (
        "SELECT page_count - freelist_count - (SELECT coalesce(sum(pageno), 0)"
        f" FROM ({internal_tables.NAMES}) CROSS JOIN dbstat('main', 1) USING (name))"
        " AS page_count FROM pragma_page_count, pragma_freelist_count"
    ),
    "PRAGMA FREELIST_COUNT": "SELECT 0 AS freelist_count",
    "PRAGMA TABLE_LIST": f"SELECT * FROM pragma_table_list WHERE name NOT IN ({internal_tables.NAMES})",
}


class Connection(Sqlite3Rules, sqlite3.Connection):  # type: ignore[misc]
    """A connection to a replicated database that behaves like one of sqlite3.

    The part that is written in C is closed from the start. So its methods raise an error, and cannot open any file.
    """

    Warning = sqlite3.Warning  # type: ignore[assignment]
    Error = sqlite3.Error  # type: ignore[assignment]
    InterfaceError = sqlite3.InterfaceError  # type: ignore[assignment]
    DatabaseError = sqlite3.DatabaseError  # type: ignore[assignment]
    DataError = sqlite3.DataError  # type: ignore[assignment]
    OperationalError = sqlite3.OperationalError  # type: ignore[assignment]
    IntegrityError = sqlite3.IntegrityError  # type: ignore[assignment]
    InternalError = sqlite3.InternalError  # type: ignore[assignment]
    ProgrammingError = sqlite3.ProgrammingError  # type: ignore[assignment]
    NotSupportedError = sqlite3.NotSupportedError  # type: ignore[assignment]

    _bind = staticmethod(binding.bind)
    _translate = staticmethod(failures.translate)

    def __init__(self, session: Session, **options: Any) -> None:
        if options.get("isolation_level", ...) is ...:
            options["isolation_level"] = ""
        conversion.disable_c_part(self)
        self._empty_database = EmptyDatabase()
        super().__init__(session, **options)
        self.named_rows = False
        self._transactions.settings.repeats_tuning = True

    def cursor(self, factory: Callable[[Any], Any] = Cursor) -> Any:  # type: ignore[override]
        return super().cursor(subclasses.rebased(factory, sqlite3.Cursor, Cursor))

    def create_function(self, name: str, narg: int, func: Any, *, deterministic: bool = False) -> None:
        if func is not None and (str.lower(name),) in _built_in_functions():
            self._refuse_if_in_schema(name)
        super().create_function(name, narg, func, deterministic=deterministic)

    def iterdump(self, **options: Any) -> Iterator[str]:  # type: ignore[override]
        """Return the database as SQL text. sqlite3 does that in Python, with ordinary queries."""
        self._check_open(any_thread=True)
        lines: Iterator[str] = importlib.import_module("sqlite3.dump")._iterdump(self, **options)
        return lines

    def _run(self, sql: str, parameters: Parameters, *, in_script: bool = False) -> tuple[Result, bool]:
        self._check_length(sql)
        if semicolons := _LEADING_SEMICOLONS.match(sql):
            sql = sql[semicolons.end() :]
        result, counts_rows = super()._run(sql, parameters, in_script=in_script)
        if result.returned.columns and catalog.shows_types(sql):
            result = catalog.with_declared_types(result)
        return result, counts_rows and _COUNTED.match(sql) is not None

    def _run_many(self, sql: str, many: Iterable[Parameters]) -> int:
        count = super()._run_many(sql, many)
        return count if _COUNTED.match(sql) else -1

    def _refuse_many(self, statement: Statement) -> Exception:
        return exceptions.ProgrammingError("executemany() can only execute DML statements.")

    def _prepare(self, sql: str) -> tuple[Statement, list[rewriting.Edit]] | Result:
        try:
            return super()._prepare(sql)
        except errors.Refused as refusal:
            if refusal.code or type(refusal) is not errors.Refused:
                raise
            raise failures.of_refused_statement(sql, refusal) from None

    def _answer_here(self, sql: str) -> Result | None:
        if len(sql) < 200 and _SPECIAL_WORD.search(sql):
            words = " ".join(token.text.upper() for token in tokens.split(sql)).replace("MAIN . ", "")
            if words in ("VACUUM", "VACUUM MAIN"):
                self._trace(sql)
                return self._skip_vacuum()
            if query := _PRAGMAS_AS_QUERIES.get(words):
                self._trace(sql)
                self._session.transaction.wants_lock = False
                return Result(None, 0, self._transactions.query(query))
        return super()._answer_here(sql)

    def _skip_vacuum(self) -> Result:
        if self.in_transaction:
            raise errors.Refused("cannot VACUUM from within a transaction", code=errors.ERROR)
        _warn_of_vacuum()
        return Result(None, 0, pragmas.NO_ROWS)

    def _read(self, sql: str) -> tuple[Statement, list[rewriting.Edit]]:
        statement, edits = super()._read(sql)
        if statement.kind in (Kind.CONTROL, Kind.SAVEPOINT) and (problem := failures.syntax_problem(sql)):
            raise errors.Refused(problem, code=errors.ERROR)
        return statement, edits

    def _own_edits(self, sql: str) -> Iterable[rewriting.Edit]:
        return catalog.hide_internal_tables(sql) if catalog.MENTION.search(sql) else ()

    def _read_rowid(self, rowid: LastRowid) -> int:
        """Any thread may call this, as any thread may read sqlite3's `lastrowid`."""
        if rowid.tables_with_zero:
            with contextlib.suppress(exceptions.Error, errors.DbAccessorError):
                self._check_open(any_thread=True)
                with self._lock:
                    if not self._transactions.is_waiting:
                        return rowid.read(self._transactions.query_aside) or 0
        return rowid.nonzero.last_insert_id or 0  # Without an answer, a row 0 is the less likely case.

    def _define(self, method: str, name: str, implementation: object, *count: int, **options: bool) -> None:
        """Let sqlite3 judge the definition, so that a bad one fails now, and not in a query."""
        self._check_open()
        with contextlib.closing(sqlite3.Connection(":memory:")) as judge:
            getattr(judge, method)(name, *count, implementation, **options)
        super()._define(method, name, implementation, *count, **options)

    def _check_thread(self) -> None:
        if self._thread is not None and self._thread != threading.get_ident():
            raise exceptions.ProgrammingError(
                "SQLite objects created in a thread can only be used in that same thread. The object was created in"
                f" thread id {self._thread} and this is thread id {threading.get_ident()}."
            )


@functools.cache
def _built_in_functions() -> frozenset[tuple[str]]:
    return frozenset(EmptyDatabase().execute("SELECT name FROM pragma_function_list WHERE type = 's'"))


@functools.cache
def _warn_of_vacuum() -> None:
    log.warning("VACUUM does nothing on a cluster: free pages are used again, and restoring a backup removes them")
