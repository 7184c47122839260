"""The methods of sqlite3's connection beyond statements and transactions. Most need SQLite in the caller's process."""

from __future__ import annotations

import functools
import logging
import operator
import sqlite3
from collections.abc import Callable
from typing import Any, Final, NoReturn

from dbaccessor.dbapi import declared_types, exceptions, peewee_dates, regexp_proof, rewriting, substitutes, time_zones
from dbaccessor.dbapi.transactions import LocalQueries
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import parameters, statements, wide_rows
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

log = logging.getLogger(__name__)

_LIMITS: Final = {
    sqlite3.SQLITE_LIMIT_LENGTH: 64 << 20,
    sqlite3.SQLITE_LIMIT_SQL_LENGTH: statements.MAX_SQL_BYTES,
    sqlite3.SQLITE_LIMIT_COLUMN: wide_rows.MAX_COLUMNS,
    sqlite3.SQLITE_LIMIT_EXPR_DEPTH: 1000,
    sqlite3.SQLITE_LIMIT_COMPOUND_SELECT: 500,
    sqlite3.SQLITE_LIMIT_VDBE_OP: 250_000_000,
    sqlite3.SQLITE_LIMIT_FUNCTION_ARG: 127,
    sqlite3.SQLITE_LIMIT_ATTACHED: 0,
    sqlite3.SQLITE_LIMIT_LIKE_PATTERN_LENGTH: 50_000,
    sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER: parameters.MAX_PARAMETERS,
    sqlite3.SQLITE_LIMIT_TRIGGER_DEPTH: 1000,
    sqlite3.SQLITE_LIMIT_WORKER_THREADS: 0,
}
_REMOTE: Final = "the leader runs every statement, in another process"
_EXPORT: Final = "the database is not in this process; use `dbaccessor export`"


def _unsupported(name: str, reason: str) -> Callable[..., NoReturn]:
    def refuse(self: Extensions, *_: object, **__: object) -> NoReturn:
        self._check_open(any_thread=name == "interrupt")
        raise exceptions.NotSupportedError(f"{name}() is not possible: {reason}")

    refuse.__doc__ = "Raises NotSupportedError."
    return refuse


class Extensions:
    """The part of `Connection` with its limits, its trace, and its functions in Python."""

    Warning = exceptions.Warning
    Error = exceptions.Error
    InterfaceError = exceptions.InterfaceError
    DatabaseError = exceptions.DatabaseError
    DataError = exceptions.DataError
    OperationalError = exceptions.OperationalError
    IntegrityError = exceptions.IntegrityError
    InternalError = exceptions.InternalError
    ProgrammingError = exceptions.ProgrammingError
    NotSupportedError = exceptions.NotSupportedError

    backup = _unsupported("backup", _EXPORT)
    iterdump = _unsupported("iterdump", _EXPORT)
    serialize = _unsupported("serialize", _EXPORT)
    deserialize = _unsupported("deserialize", "the database is not in this process; use `dbaccessor import`")
    blobopen = _unsupported("blobopen", f"{_REMOTE}; use substr() and UPDATE")
    interrupt = _unsupported("interrupt", f"{_REMOTE}; use statement_seconds")
    load_extension = _unsupported("load_extension", _REMOTE)
    getconfig = _unsupported("getconfig", f"{_REMOTE}; use a pragma")
    setconfig = _unsupported("setconfig", f"{_REMOTE}; use a pragma")

    def __init__(self) -> None:
        self._limits = dict(_LIMITS)
        self._callables: set[str] = set()
        self._local: LocalQueries | None = None
        self._defined: dict[tuple[str, str, tuple[int, ...]], Callable[[sqlite3.Connection], object]] = {}
        self._peewee_dates: set[str] = set()
        self._regexp: regexp_proof.Search | None = None
        self._tracer: Callable[[str], object] | None = None

    def getlimit(self, category: int, /) -> int:
        self._check_open()
        if category not in _LIMITS:
            raise exceptions.ProgrammingError("'category' is out of bounds")
        return self._limits[category]

    def setlimit(self, category: int, limit: int, /) -> int:
        """Only the length of a statement and the number of its parameters can be lowered."""
        before = self.getlimit(category)
        wanted = min(limit, _LIMITS[category])
        if limit >= 0 and wanted != before:
            if category not in (sqlite3.SQLITE_LIMIT_SQL_LENGTH, sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER):
                raise exceptions.NotSupportedError(f"this limit cannot be changed: {_REMOTE}")
            self._limits[category] = wanted
        return before

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        self._check_open()
        self._tracer = trace_callback

    def create_function(self, name: str, narg: int, func: Any, *, deterministic: bool = False) -> None:
        """Only a local read can call the function. Programs define functions by habit, so only a call raises.

        The member's own `regexp` stands in for one that only calls `re.search`, and SQL for peewee's date functions.
        """
        if (name.upper(), narg) == (substitutes.REGEXP, 2):
            search = regexp_proof.prove(func)
            if func is not None and (search is None or any(search)):
                self._refuse_if_in_schema(name)
            self._regexp = search
            func = None if search else func
        self._peewee_dates.discard(name.upper())
        if peewee_dates.is_original(name, func):
            self._peewee_dates.add(name.upper())
        self._define("create_function", name, func, narg, deterministic=deterministic)

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: object) -> None:
        self._define("create_aggregate", name, aggregate_class, n_arg)

    def create_window_function(self, name: str, num_params: int, aggregate_class: object, /) -> None:
        self._define("create_window_function", name, aggregate_class, num_params)

    def create_collation(self, name: str, callback: object, /) -> None:
        """Only a local read can use the collation. So it cannot replace a built-in one that a column has."""
        if callback is not None and str.upper(name) in ("BINARY", "NOCASE", "RTRIM"):
            self._refuse_if(name.upper() == "BINARY", "replacing the collation BINARY")
            self._refuse_if_in_schema(name)
        self._define("create_collation", name, callback)

    def set_authorizer(self, authorizer_callback: object) -> None:
        self._refuse_if(authorizer_callback is not None, "an authorizer")

    def set_progress_handler(self, progress_handler: object, n: int) -> None:
        """Never call the handler. Programs set one to bound a query, which `statement_seconds` does too."""
        self._check_open()
        if progress_handler is not None:
            _warn_of_progress_handler()

    def enable_load_extension(self, enable: bool, /) -> None:
        """Do nothing. `load_extension` itself is refused."""
        self._check_open()

    def _check_open(self, *, any_thread: bool = False) -> None:
        raise NotImplementedError

    def _query(self, sql: str, *values: str) -> Rows:
        raise NotImplementedError

    def _run_own(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        raise NotImplementedError

    def _refuse_if_in_schema(self, name: str) -> None:
        """Refuse to replace a built-in that a statement may use without naming it, as through a column or a trigger."""
        for user, sql in self._query("SELECT name, sql FROM sqlite_schema WHERE instr(upper(sql), ?)", name.upper()):
            if rewriting.called(sql, {name.upper()}):
                raise exceptions.NotSupportedError(
                    f"{user} would keep using SQLite's own {name}, because {_REMOTE}: give yours another name"
                )

    def _check_length(self, sql: str) -> None:
        if not isinstance(sql, str):
            raise TypeError(f"the statement must be str, not {type(sql).__name__}")
        limit = self._limits[sqlite3.SQLITE_LIMIT_SQL_LENGTH]
        if limit < statements.MAX_SQL_BYTES and len(sql.encode(errors="replace")) > limit:
            raise exceptions.DataError("query string is too large")

    def _check_statement(self, statement: Statement) -> None:
        if len(statement.parameters) > self._limits[sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER]:
            raise exceptions.OperationalError("too many SQL variables")
        if (name := self._python_callee(statement)) and (self._local is None or statement.kind is not Kind.READ):
            raise exceptions.NotSupportedError(f"{name} is defined in Python, but {_REMOTE}: compute it in the program")

    def _python_callee(self, statement: Statement) -> str | None:
        return rewriting.called(statement.sql, self._callables) if self._callables else None

    def _run_with_python(self, name: str, statement: Statement, values: tuple[Value, ...], *, is_alone: bool) -> Result:
        """Run a query that calls `name`. `is_alone` is false if it belongs to a transaction."""
        local = self._local
        assert local is not None

        def run(statement: Statement) -> Result:
            definitions = tuple(self._defined.values())
            outcome = local.run_here(statement, values, definitions) if is_alone else "this is a transaction"
            if isinstance(outcome, str):
                raise exceptions.NotSupportedError(
                    f"{name} is defined in Python, and needs a local read, but {outcome}"
                )
            return outcome

        if statement.wants_types and is_alone:
            return declared_types.run_with_types(statement, self._callables, run, self._run_own)
        return run(statement)

    def _run_in_own_time_zone(self, statement: Statement, values: tuple[Value, ...], *, is_alone: bool) -> Result:
        if self._local is not None and is_alone and statement.kind is Kind.READ:
            outcome = self._local.run_here(statement, values, (_define_nothing,))
            if isinstance(outcome, Result):
                return outcome
        raise exceptions.NotSupportedError(time_zones.MISMATCH)

    def _trace(self, sql: str) -> None:
        if self._tracer is not None:
            try:
                self._tracer(sql)
            except Exception as error:  # noqa: BLE001  # As in sqlite3, the callback's own errors are ignored.
                interruptions.pass_on(error)

    def _define(self, method: str, name: str, implementation: object, *count: int, **options: bool) -> None:
        self._check_open()
        name = str.__str__(name)  # A subclass may have its own `upper`.
        key = (method, name.upper(), count)
        self._defined.pop(key, None)
        if implementation is None:
            self._callables.discard(name.upper())
        else:
            self._callables.add(name.upper())
            self._defined[key] = operator.methodcaller(method, name, *count, implementation, **options)
            if self._local is None and name.upper() not in self._peewee_dates:
                _warn_once(name)

    def _refuse_if(self, is_wanted: bool, what: str) -> None:
        self._check_open()
        if is_wanted:
            raise exceptions.NotSupportedError(f"{what} is not possible: {_REMOTE}")


def _define_nothing(connection: object) -> None:
    """With any definition, a local read raises its errors itself, instead of leaving the query to the leader."""


@functools.cache
def _warn_of_progress_handler() -> None:
    log.warning(
        "a progress handler is never called, because %s: to end long statements, set statement_seconds", _REMOTE
    )


@functools.lru_cache(256)
def _warn_once(name: str) -> None:
    log.warning(
        "%s is defined in Python, but %s: a statement that names it raises NotSupportedError, and a view, trigger or"
        " index cannot use it",
        name,
        _REMOTE,
    )
