"""Prepares and runs a statement as sqlite3 does, where that differs from `dbaccessor.dbapi`."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi import exceptions, preparation, runner
from dbaccessor.dbapi.preparation import Prepared
from dbaccessor.dbapi.rewriting import Answer
from dbaccessor.dbapi.rules import CHANGES_ROWS, Rules, without_concurrent
from dbaccessor.dbapi.stand_in import binding, catalog, failures, file_statements
from dbaccessor.dbapi.stand_in.rules import Sqlite3Rules
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement

_LEADING_SEMICOLONS: Final = re.compile(r"(\s*+;)+")


class Preparer(preparation.Preparer):
    """A preparer that rejects statements with sqlite3's errors."""

    def prepare(self, sql: str) -> Prepared | Result:
        try:
            return super().prepare(sql)
        except errors.Refused as refusal:
            if refusal.code or type(refusal) is not errors.Refused:
                raise
            raise failures.of_refused_statement(sql, refusal) from None

    def _make_answers(self, rules: Rules) -> list[Answer]:
        return [file_statements.FileStatements(rules), *super()._make_answers(rules)]

    def _check(self, statement: Statement, sql: str) -> Statement:
        super()._check(statement, sql)
        is_unparsed = statement.kind in (Kind.CONTROL, Kind.SAVEPOINT)
        if is_unparsed and (problem := failures.syntax_problem(without_concurrent(sql))):
            raise errors.Refused(problem, code=errors.ERROR)
        return statement


class Runner(runner.Runner):
    """Binds values and counts rows as sqlite3 does, and shows the schema's types as they were declared."""

    _rules: Sqlite3Rules
    _preparer_class = Preparer
    _bind = staticmethod(binding.bind)

    def run(self, sql: str, parameters: Parameters, *, in_script: bool = False) -> tuple[Result, bool]:
        self.preparer.limits.check_length(sql)
        if semicolons := _LEADING_SEMICOLONS.match(sql):
            sql = sql[semicolons.end() :]
        run = functools.partial(super().run, sql, parameters, in_script=in_script)
        result, counts_rows = self._rules.run_call(sql, run, None if in_script else self.preparer.prepare)
        if result.returned.columns and catalog.shows_types(sql):
            result = catalog.with_declared_types(result)
        return result, counts_rows and (in_script or CHANGES_ROWS.match(sql) is not None)

    def run_many(
        self, sql: str, many: Iterable[Parameters], caller: runner.Caller, report: runner.Report | None = None
    ) -> int:
        self.preparer.limits.check_length(sql)
        run = functools.partial(super().run_many, sql, many, caller, report)
        count = self._rules.run_call(sql, run, self.preparer.prepare)
        return count if CHANGES_ROWS.match(sql) else -1

    def _refuse_many(self, statement: Statement) -> Exception:
        return exceptions.ProgrammingError("executemany() can only execute DML statements.")
