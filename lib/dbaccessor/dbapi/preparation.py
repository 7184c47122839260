"""Turns a program's SQL into the validated statement to send, or handles it without sending anything."""

from __future__ import annotations

import functools
import re
import sqlite3
from collections.abc import Callable, Sequence
from typing import Final

from dbaccessor.dbapi import case_sensitive_like, counters, dumps, exceptions, hidden_tables, pragma_answers, rewriting
from dbaccessor.dbapi.functions import Functions
from dbaccessor.dbapi.limits import Limits
from dbaccessor.dbapi.rewriting import NOTHING, Answer, Edit, Rewrite
from dbaccessor.dbapi.rules import Rules
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.statements import Kind, Statement

# The statement to send, and how its text differs from the program's.
type Prepared = tuple[Statement, Sequence[Edit]]

_VERB: Final = re.compile(r"\s*[A-Za-z]")


class Preparer:
    """Applies a connection's `Answer` and `Rewrite` objects. Most statements have no trigger word and skip them."""

    def __init__(self, rules: Rules, functions: Functions) -> None:
        self.limits = Limits()
        self.check_write: Callable[[Statement], None] | None = None
        """Called before each write is sent, and may reject it."""
        self.has_progress_handler = False
        self._functions = functions
        self._answers = self._make_answers(rules)
        self._rewrites = self._make_rewrites(rules)
        triggers = [answer.triggers for answer in self._answers] + [rewrite.triggers for rewrite in self._rewrites]
        self._triggers = frozenset().union(*triggers)

    def prepare(self, sql: str) -> Prepared | Result:
        """Return the same as `check_and_rewrite`, or the result of a statement that the connection handles itself."""
        self.limits.check_length(sql)
        find = _find_in_short if len(sql) <= statements.MAX_SHORT_CHARACTERS else _find
        words = find(self._triggers, sql)
        if not _VERB.match(sql) and not tokens.split(sql):
            return NOTHING
        if not words:
            return self._check(statements.read(sql), sql), ()
        for answer in self._answers:
            if not words.isdisjoint(answer.triggers) and (result := answer.result(sql)) is not None:
                return result
        return self._rewrite(sql, words)

    def check_and_rewrite(self, sql: str) -> Prepared:
        """Validate and rewrite a statement. Raises Refused or a PEP 249 exception."""
        return self._rewrite(sql, _find(self._triggers, sql))

    def _rewrite(self, sql: str, words: frozenset[str]) -> Prepared:
        statement = statements.read(sql)
        is_definition = statement.verb in ("CREATE", "ALTER")
        edits: list[Edit] = []
        for rewrite in self._rewrites:
            is_triggered = not words.isdisjoint(rewrite.triggers)
            if is_triggered and (rewrite.sees_definitions or not is_definition) and rewrite.applies_to(sql):
                edits += rewrite.edits(sql, tokens.split(sql))
        if edits:
            statement = statements.read(rewriting.apply(sql, edits))
        return self._check(statement, sql), edits

    def reserved_words(self) -> set[str]:
        """Return the names of the functions and tables whose writes `prepare` may change, answer or reject."""
        triggers = [answer.triggers for answer in self._answers]
        triggers += [rewrite.triggers for rewrite in self._rewrites if rewrite.is_active]
        return set(map(str.lower, self._functions.names)).union(*triggers)

    def _make_answers(self, rules: Rules) -> list[Answer]:
        pragmas = [pragma_answers.PragmaAnswers(rules), pragma_answers.PragmaQueries(rules)]
        return [*pragmas, dumps.DumpLines(rules.transactions)]

    def _make_rewrites(self, rules: Rules) -> list[Rewrite]:
        transactions = rules.transactions
        return [
            self._functions.regexp,
            counters.CounterCalls(transactions.read_counters, transactions.has_inserted),
            case_sensitive_like.CaseSensitiveLike(transactions.settings),
            dumps.Unistr(),
            pragma_answers.PragmaTables(),
            hidden_tables.HiddenTables(),
            *self._functions.substitutes,
        ]

    def _check(self, statement: Statement, sql: str) -> Statement:
        """Return the statement that was read from `sql`, unless this connection cannot run it."""
        if len(statement.parameters) > self.limits.values[sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER]:
            raise exceptions.OperationalError("too many SQL variables")
        if self._functions.names:
            self._functions.check_python_call(statement)
        if self.has_progress_handler and statement.kind is Kind.WRITE:
            raise exceptions.NotSupportedError(
                f"a progress handler cannot cancel a write, because {exceptions.REMOTE}: call"
                " set_progress_handler(None, 0) first, and set statement_seconds to limit the write's running time"
            )
        if self.check_write is not None and statement.kind is Kind.WRITE:
            self.check_write(statement)
        return statement


def _find(triggers: frozenset[str], sql: str) -> frozenset[str]:
    """Return the trigger words that `sql` contains."""
    return frozenset(filter(str.lower(sql).__contains__, triggers))


_find_in_short = functools.lru_cache(256)(_find)
