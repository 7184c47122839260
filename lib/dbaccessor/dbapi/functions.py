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
from dbaccessor.dbapi.regexp_samples import Definition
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
        self.unsampled_regexp: Definition | None = None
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
        if implementation is None:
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

    def define_regexp(self, definition: Definition | None) -> None:
        """Record a `regexp` definition. Until `sample_regexp` runs, the member's is assumed to be equivalent."""
        self.unsampled_regexp = definition
        self.regexp.search = None
        self.regexp.prefers_python_function = definition is not None and not regexp.is_of_framework(definition.function)
        self.define("create_function", "regexp", None, 2)
        if definition is not None and self.regexp.prefers_python_function and self._local is not None:
            # The member's is deterministic, so an index may use it. SQLite would then reject any other kind.
            self.define("create_function", "regexp", regexp.tolerant(definition), 2, deterministic=True)
            self.names.discard(regexp.REGEXP)

    def sample_regexp(self, sql: str) -> None:
        """Sample the program's `regexp` before the member's could run for `sql`. If it differs, add it to `names`."""
        if (definition := self.unsampled_regexp) is None or not rewriting.called(sql, {regexp.REGEXP}):
            return
        self.regexp.search = definition.sample()
        if self.regexp.search is None:
            self.define("create_function", "regexp", definition.function, 2, deterministic=definition.deterministic)
            self.regexp.prefers_python_function = False
        self.unsampled_regexp = None

    def tries_own_regexp(self, statement: Statement) -> bool:
        """Return whether a REGEXP in this statement goes to `run_with_own_regexp` first."""
        return self.regexp.prefers_python_function and statement.kind is Kind.READ and self._local is not None

    def run_with_own_regexp(
        self, statement: Statement, values: tuple[Value, ...], substitute: Statement
    ) -> Result | None:
        """Run the query in this process, or return None if impossible. `substitute` uses the member's `regexp`."""
        try:
            outcome = self._run_here(statement, values, substitute)
        except errors.Refused as error:
            if "user-defined function" in str(error):
                raise
            return None  # The leader will either run the query or report the same error.
        return None if isinstance(outcome, str) else outcome

    def check_python_call(self, statement: Statement) -> str | None:
        """Return the name of a definition that the statement uses. Rejects one that no local read could run."""
        name = rewriting.called(statement.sql, self.names)
        if name == "regexp" and (statement.kind is not Kind.READ or self._local is None):
            raise NotSupportedError(
                f"regexp is defined in Python, but this statement runs on the leader; {regexp.DIFFERS}: put flags such"
                " as (?i) in the pattern, or compute the result in your program"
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
        outcome = self._run_here(statement, values)
        if isinstance(outcome, str):
            raise _not_local(callee, outcome)
        if isinstance(outcome, TypedResult) and len(outcome.declared_types) != len(outcome.returned.columns):
            raise NotSupportedError(
                f"PARSE_DECLTYPES cannot determine the column types of a query that uses {callee}: use PARSE_COLNAMES"
            )
        return outcome

    def _run_here(
        self, statement: Statement, values: tuple[Value, ...], substitute: Statement | None = None
    ) -> Result | str:
        assert self._local is not None
        definitions = tuple(self._definitions.values())
        run = functools.partial(self._local.run_here, statement, values, definitions, substitute)
        # A function may use its connection while it runs, but not in the middle of the transaction's statement.
        return self._transactions.wait_for(run) if self._transactions.is_open else run()


def _not_local(callee: str, reason: str) -> NotSupportedError:
    return NotSupportedError(f"{callee} is defined in Python and needs a local read, but {reason}")


@functools.lru_cache(256)
def _warn_once(name: str) -> None:
    log.warning(
        "%s is defined in Python, but %s: statements that use it will raise NotSupportedError, and views, triggers and"
        " indexes cannot use it",
        name,
        REMOTE,
    )
