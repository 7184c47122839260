"""The methods of sqlite3's connection beyond statements and transactions. Most need SQLite in the caller's process."""

from __future__ import annotations

import contextlib
import functools
import logging
from collections.abc import Callable
from typing import Any, Final, NoReturn

from dbaccessor.dbapi import exceptions, regexp, regexp_samples, rewriting
from dbaccessor.dbapi.exceptions import REMOTE
from dbaccessor.dbapi.rules import Rules
from dbaccessor.dbapi.runner import Runner
from dbaccessor.sql.rows import Rows

log = logging.getLogger(__name__)

_EXPORT: Final = "the database is not in this process; use `dbaccessor export`"


def _unsupported(name: str, reason: str) -> Callable[..., NoReturn]:
    def refuse(self: Extensions, *_: object, **__: object) -> NoReturn:
        self._check_open(any_thread=name == "interrupt")
        raise exceptions.NotSupportedError(f"{name}() is not supported: {reason}")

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
    blobopen = _unsupported("blobopen", f"{REMOTE}; use substr() and UPDATE")
    interrupt = _unsupported("interrupt", f"{REMOTE}; use statement_seconds")
    load_extension = _unsupported("load_extension", REMOTE)
    getconfig = _unsupported("getconfig", f"{REMOTE}; use a pragma")
    setconfig = _unsupported("setconfig", f"{REMOTE}; use a pragma")

    _rules: Rules
    _runner: Runner

    def getlimit(self, category: int, /) -> int:
        self._check_open()
        return self._runner.preparer.limits.get(category)

    def setlimit(self, category: int, limit: int, /) -> int:
        """Only the length of a statement and the number of its parameters can be lowered."""
        self._check_open()
        return self._runner.preparer.limits.set(category, limit)

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        self._check_open()
        self._rules.trace.callback = trace_callback

    def create_function(self, name: str, narg: int, func: Any, *, deterministic: bool = False) -> None:
        """Only a local read can call the function. Programs define functions by habit, so only a call raises.

        Elsewhere, the member's `regexp` stands in for one that behaves like it, and SQL for some of a framework's.
        """
        self._check_open()
        if (name.upper(), narg) == (regexp.REGEXP, 2):
            self._define_regexp(func, deterministic=deterministic)
        else:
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

    def _is_absent_from_schema(self, name: str) -> bool:
        raise NotImplementedError

    def _refuse_if_in_schema(self, name: str) -> None:
        """Refuse to replace a built-in that a statement may use without naming it, as through a column or a trigger."""
        if user := self._user_in_schema(name):
            raise exceptions.NotSupportedError(
                f"{user} would keep using SQLite's built-in {name}, because {REMOTE}: give yours a different name"
            )

    def _user_in_schema(self, name: str) -> str | None:
        """Return the name of a table, index, view or trigger that uses this function or collation."""
        found = self._query("SELECT name, sql FROM sqlite_schema WHERE instr(upper(sql), ?)", name.upper())
        return next((user for user, sql in found if rewriting.called(sql, {name.upper()})), None)

    def _define_regexp(self, function: regexp_samples.Function | None, *, deterministic: bool) -> None:
        definition = None if function is None else regexp_samples.Definition(function, deterministic=deterministic)
        if definition is not None and (user := self._find_regexp_conflict(definition)):
            if definition.sample() is None:
                raise exceptions.NotSupportedError(
                    f"{regexp.DIFFERS}; {user} would keep using the member's: give yours a different name"
                )
            regexp.warn_of_stand_in()
        self._runner.functions.define_regexp(definition)

    def _find_regexp_conflict(self, definition: regexp_samples.Definition) -> str | None:
        """Return the name of a schema object that uses the member's `regexp`, if this one gives other answers."""
        # Checking the schema first avoids sampling. A framework's function has no side effects, so skip that query.
        with contextlib.suppress(exceptions.Error):
            if not regexp.is_of_framework(definition.function) and self._is_absent_from_schema(regexp.REGEXP):
                return None
        return self._user_in_schema(regexp.REGEXP) if definition.differs() else None

    def _define(self, method: str, name: str, implementation: object, *count: int, **options: bool) -> None:
        self._check_open()
        self._runner.functions.define(method, name, implementation, *count, **options)

    def _refuse_if(self, is_wanted: bool, what: str) -> None:
        self._check_open()
        if is_wanted:
            raise exceptions.NotSupportedError(f"{what} is not supported: {REMOTE}")


@functools.cache
def _warn_of_progress_handler() -> None:
    log.warning(
        "the progress handler will never be called, because %s: set statement_seconds to interrupt long statements",
        REMOTE,
    )
