"""The sqlite3 connection methods other than statements and transactions. Most need an in-process SQLite."""

from __future__ import annotations

import functools
import importlib
import logging
import math
from collections.abc import Callable, Iterator
from typing import Any, Final, NoReturn

from dbaccessor.dbapi import built_ins, exceptions, regexp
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
    """The part of `Connection` that handles limits, tracing and Python functions."""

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
    serialize = _unsupported("serialize", _EXPORT)
    deserialize = _unsupported("deserialize", "the database is not in this process; use `dbaccessor import`")
    blobopen = _unsupported("blobopen", f"{REMOTE}; use substr() and UPDATE")
    interrupt = _unsupported("interrupt", f"{REMOTE}; use statement_seconds")
    load_extension = _unsupported("load_extension", REMOTE)
    getconfig = _unsupported("getconfig", f"{REMOTE}; use a pragma")
    setconfig = _unsupported("setconfig", f"{REMOTE}; use a pragma")

    _rules: Rules
    _runner: Runner

    def iterdump(self, **options: Any) -> Iterator[str]:
        """Return the database as SQL text. sqlite3 does that in Python, with ordinary queries."""
        self._check_open(any_thread=True)
        lines: Iterator[str] = importlib.import_module("sqlite3.dump")._iterdump(self, **options)
        return lines

    def getlimit(self, category: int, /) -> int:
        self._check_open()
        return self._runner.preparer.limits.get(category)

    def setlimit(self, category: int, limit: int, /) -> int:
        """Set a limit and return its old value. Only the statement length and the parameter count can be lowered."""
        self._check_open()
        return self._runner.preparer.limits.set(category, limit)

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        self._check_open()
        self._rules.trace.callback = trace_callback

    def create_function(self, name: str, narg: int, func: Any, *, deterministic: bool = False) -> None:
        """Define a SQL function, which only local reads can call.

        Programs often define functions that they never use, so only a call that cannot run locally raises an error.
        Some framework functions are replaced by the member's, or rewritten as SQL. Raises NotSupportedError if this
        would override a built-in function that the schema uses.
        """
        self._define("create_function", name, func, narg, deterministic=deterministic)

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: object) -> None:
        self._define("create_aggregate", name, aggregate_class, n_arg)

    def create_window_function(self, name: str, num_params: int, aggregate_class: object, /) -> None:
        self._define("create_window_function", name, aggregate_class, num_params)

    def create_collation(self, name: str, callback: object, /) -> None:
        """Define a collation, which only local reads can use. It cannot replace a built-in one that a column uses."""
        self._refuse_if(callback is not None and str.upper(name) == "BINARY", "replacing the collation BINARY")
        self._define("create_collation", name, callback)

    def set_authorizer(self, authorizer_callback: object) -> None:
        self._refuse_if(authorizer_callback is not None, "an authorizer")

    def set_progress_handler(self, progress_handler: object, n: int) -> None:
        """Accept the handler but never call it. Writes are rejected while it is set, because it cannot cancel them."""
        self._check_open()
        self._runner.preparer.has_progress_handler = progress_handler is not None and n > 0
        if self._runner.preparer.has_progress_handler:
            _warn_of_progress_handler()

    def enable_load_extension(self, enable: bool, /) -> None:
        """Do nothing. `load_extension` itself raises NotSupportedError."""
        self._check_open()

    def _check_open(self, *, any_thread: bool = False) -> None:
        raise NotImplementedError

    def _query(self, sql: str, *values: str) -> Rows:
        raise NotImplementedError

    def _define(self, method: str, name: str, implementation: object, *count: int, **options: bool) -> None:
        self._check_open()
        key = str.upper(name)
        if method == "create_collation":
            replaces_built_in = implementation is not None and built_ins.is_collation(name)
        else:
            is_members = key == regexp.REGEXP and regexp.is_known(implementation)
            replaces_built_in = built_ins.is_overridden_by(name, implementation) and not is_members
        if replaces_built_in:
            built_ins.check_schema(self._query, {key})
        self._runner.functions.define(method, name, implementation, *count, **options)
        # SQLAlchemy defines this `floor` on every connection. Its values equal SQLite's, so it needs no further checks.
        if replaces_built_in and (key, implementation) != ("FLOOR", math.floor):
            self._rules.transactions.replaced_built_ins.add(key)
        self._rules.transactions.replaced_built_ins &= self._runner.functions.names

    def _refuse_if(self, condition: bool, feature: str) -> None:
        self._check_open()
        if condition:
            raise exceptions.NotSupportedError(f"{feature} is not supported: {REMOTE}")


@functools.cache
def _warn_of_progress_handler() -> None:
    log.warning(
        "the progress handler will never be called, because %s: set statement_seconds to interrupt long statements",
        REMOTE,
    )
