"""Executes a program's statement: prepares it, binds its values, and chooses where it runs."""

from __future__ import annotations

import contextlib
import dataclasses
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from dbaccessor import errors
from dbaccessor.client.core.batching import can_batch, reserve, run_script
from dbaccessor.client.core.blocking import run_blocking
from dbaccessor.dbapi import batching, built_ins, conversion, rewriting
from dbaccessor.dbapi.functions import Functions
from dbaccessor.dbapi.preparation import Preparer
from dbaccessor.dbapi.rewriting import NOTHING, Edit
from dbaccessor.dbapi.rules import Many, Rules
from dbaccessor.dbapi.transactions import LocalQueries
from dbaccessor.dqlite.protocol.results import Result, Rows
from dbaccessor.dqlite.protocol.series import Script
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

# Receives the result of one row of an `executemany`, or of a series of rows.
type Report = Callable[[Result], None]


class Caller(Protocol):
    """The part of a connection that `executemany` uses. The runner keeps no reference, so it can be freed promptly."""

    def transaction(self) -> contextlib.AbstractContextManager[object]: ...
    def _run(self, sql: str, parameters: Parameters) -> tuple[Result, bool]: ...
    def _check_open(self) -> None: ...


class Runner:
    """Runs one connection's statements according to its rules. Not thread-safe.

    It raises PEP 249 exceptions, and the errors of `dbaccessor.errors`, which the connection translates.
    """

    _preparer_class = Preparer
    _bind = staticmethod(conversion.bind)

    def __init__(self, rules: Rules, detect_types: int) -> None:
        self.local_read_session = rules.session if isinstance(rules.session, LocalQueries) else None
        self.functions = Functions(rules.transactions, self.local_read_session)
        self.preparer = self._preparer_class(rules, self.functions)
        self.batch: batching.Batch | None = None
        """The rows that `executemany` has taken from an iterator. Any other call must send these first."""
        self._rules = rules
        self._transactions = rules.transactions
        self._wants_types = bool(detect_types & sqlite3.PARSE_DECLTYPES)

    def run(self, sql: str, parameters: Parameters, *, in_script: bool = False) -> tuple[Result, bool]:
        """Return the statement's result, and whether that includes a row count."""
        prepared = self.preparer.prepare(sql)
        if isinstance(prepared, Result):
            return prepared, False
        statement, edits = prepared
        values = self._bind(statement, parameters)
        rules = self._rules
        if statement.verb == "VACUUM":
            rules.vacuum(statement)
            return NOTHING, False
        rules.begin_for(statement, in_script=in_script)
        if rules.trace.callback is not None:
            rules.trace.show(rewriting.expanded(sql, values))
        if statement.kind is Kind.CONTROL:
            rules.control(statement.verb, sql)
            return NOTHING, False
        if self._wants_types:
            statement = statement.with_types
        if self.functions.names and (callee := self.functions.check_python_call(statement)):
            result = self.functions.run(callee, statement, values)
        else:
            result = self._transactions.run(statement, values)
        rules.after_statement()
        if edits:
            result = _with_original_names(result, sql, edits)
        return result, statement.counts_rows

    def run_many(self, sql: str, many: Iterable[Parameters], caller: Caller, report: Report | None = None) -> int:
        """Run a write for each set of values, and return the number of rows that it has changed."""
        self.preparer.limits.check_length(sql)
        statement, edits = self.preparer.check_and_rewrite(sql)
        if statement.kind is not Kind.WRITE:
            raise self._refuse_many(statement)
        plan = self._rules.plan_many()
        is_traced = self._rules.trace.callback is not None
        with caller.transaction() if plan is Many.TOGETHER else contextlib.nullcontext():
            discards_rows = statement.returning and report is None  # They could be too large for one response.
            if plan is Many.ONE_BY_ONE or edits or is_traced or discards_rows or not can_batch(statement):
                return sum(_run_row(sql, parameters, caller, report) for parameters in many)
            # If an error rolls back all rows, the program has no use for the rest of its iterator.
            reads_ahead = plan is Many.TOGETHER or batching.can_read_ahead(many)
            return self._run_batches(statement, many, caller, report or (lambda _: None), reads_ahead=reads_ahead)

    def _refuse_many(self, statement: Statement) -> Exception:
        return errors.Refused(f"executemany() can only run statements that write, not {statement.verb}")

    def _run_batches(
        self, statement: Statement, many: Iterable[Parameters], caller: Caller, report: Report, *, reads_ahead: bool
    ) -> int:
        statement = statement.with_rowid if statement.is_upsert else statement
        statement = statement.with_types if self._wants_types else statement
        batch = batching.Batch(self._transactions, statement, caller._check_open, report)
        outer_batch = self.batch
        try:
            try:
                self.batch = batch
                for parameters in many:
                    batch.add(self._values_for_row(statement, parameters))
                    if not reads_ahead:
                        batch.flush()
            finally:
                self.batch = outer_batch
                batch.flush()
        except BaseException:
            self.batch = outer_batch  # The exception may have been raised inside the `finally`.
            raise
        return batch.rows_affected

    def run_script(self, script: str, run: Callable[[str], bool], report: Callable[[Sequence[int]], None]) -> None:
        """Pass each statement to `run`, except for the writes that a series can run. See `batching.run_script`."""

        async def run_alone(sql: str) -> bool:
            return run(sql)

        run_blocking(run_script(batching.Target(self._transactions), script, self._make_series, run_alone, report))

    def _make_series(self, text: str) -> Script | None:
        # SQLite's authorizer does not report collations, so the engine cannot stop before one that was replaced.
        if self._rules.trace.callback is not None or any(map(built_ins.is_collation, self.functions.names)):
            return None
        return self._transactions.make_script(text, reserve(text, self.preparer.reserved_words()))

    def _values_for_row(self, statement: Statement, parameters: Parameters) -> tuple[Value, ...]:
        values = self._bind(statement, parameters)
        self._rules.begin_for(statement)
        return values


def _run_row(sql: str, parameters: Parameters, caller: Caller, report: Report | None) -> int:
    result, _ = caller._run(sql, parameters)
    if report is not None:
        report(result)
    return result.rows_affected


def _with_original_names(result: Result, sql: str, edits: Sequence[Edit]) -> Result:
    columns = tuple(rewriting.original_name(name, sql, edits) for name in result.returned.columns)
    return dataclasses.replace(result, returned=Rows(columns, result.returned.rows))
