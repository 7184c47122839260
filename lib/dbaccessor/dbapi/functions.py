"""Tracks the functions, aggregates and collations that a program defines in Python. Only local reads can use them."""

from __future__ import annotations

import functools
import logging
import operator
import sqlite3
from collections.abc import Callable

from dbaccessor import errors
from dbaccessor.dbapi import peewee_dates, regexp, rewriting
from dbaccessor.dbapi.exceptions import REMOTE, NotSupportedError
from dbaccessor.dbapi.transactions import LocalQueries, Transactions
from dbaccessor.dqlite.protocol.results import Result, TypedResult
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

log = logging.getLogger(__name__)


class Functions:
    """The definitions of one connection. `local` is None if it has no local reads."""

    def __init__(self, transactions: Transactions, local: LocalQueries | None) -> None:
        self.names: set[str] = set()
        """The upper-case names of the definitions that the leader lacks."""
        self.regexp = regexp.Regexp()
        self.substitutes: tuple[rewriting.Substitute, ...] = (peewee_dates.PeeweeDates(),)
        self._transactions = transactions
        self._local = local
        self._definitions: dict[tuple[str, str, tuple[int, ...]], Callable[[sqlite3.Connection], object]] = {}

    def define(self, method: str, name: str, implementation: object, *count: int, **options: bool) -> None:
        """Record a call to this sqlite3 connection method. An `implementation` of None removes the definition."""
        name = str.__str__(name)  # A subclass may have its own `upper`.
        key = (method, name.upper(), count)
        self._definitions.pop(key, None)
        is_replaced = [substitute.offer(name, implementation) for substitute in self.substitutes]
        is_regexp = key == ("create_function", regexp.REGEXP, (2,))
        if (is_regexp and self.regexp.offer(implementation)) or implementation is None:
            self.names.discard(name.upper())
            return
        self.names.add(name.upper())
        self._definitions[key] = operator.methodcaller(method, name, *count, implementation, **options)
        if any(is_replaced):
            return
        if self._local is None:
            _warn_once(name)
        else:
            self._local.has_definitions = True

    def check_python_call(self, statement: Statement) -> str | None:
        """Return the name of a definition that the statement uses. Rejects one that no local read could run."""
        name = rewriting.called(statement.sql, self.names)
        if name == "regexp" and (statement.kind is not Kind.READ or self._local is None):
            raise NotSupportedError(
                "regexp is defined in Python, but this statement runs on the leader: remove your definition to use the"
                " member's regexp, which is re.search without flags, or compute the result in your program"
            )
        if name and statement.kind is not Kind.READ:
            raise NotSupportedError(
                f"{name} is defined in Python, but all writes run on the leader: pass its result as a parameter instead"
            )
        if name and self._local is None:
            raise NotSupportedError(f"{name} is defined in Python, but {REMOTE}: compute the value in your program")
        return name

    def run(self, callee: str, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a query for which `check_python_call` has returned this name."""
        try:
            outcome = self._run_on_replica(statement, values)
        except errors.NotLocal as error:
            raise NotSupportedError(f"{callee} is defined in Python and needs a local read, but {error}") from None
        if isinstance(outcome, TypedResult) and len(outcome.declared_types) != len(outcome.returned.columns):
            raise NotSupportedError(
                f"PARSE_DECLTYPES cannot determine the column types of a query that uses {callee}: use PARSE_COLNAMES"
            )
        return outcome

    def _run_on_replica(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        assert self._local is not None
        self._transactions.check_temporary_names(statement)
        self._transactions.check_schema(statement)
        definitions = tuple(self._definitions.values())
        run = functools.partial(self._local.run_on_replica, statement, values, definitions)
        # A function may use its connection while it runs, but not in the middle of the transaction's statement.
        return self._transactions.wait_for(run) if self._transactions.is_open else run()


@functools.lru_cache(256)
def _warn_once(name: str) -> None:
    log.warning(
        "%s is defined in Python, but %s: statements that use it will raise NotSupportedError, and views, triggers and"
        " indexes cannot use it",
        name,
        REMOTE,
    )
