"""Describes the writes of an `executemany` or a script, as far as their text decides how they can be combined."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from dbaccessor import errors
from dbaccessor.sql import shapes, statements, tokens
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.tokens import Token
from dbaccessor.sql.values import WORD, Value

_MAX_CACHED_SHAPES: Final = 256


class Form(NamedTuple):
    """What decides how a write can be combined with its neighbours. One result can stand for writes of equal form.

    - `text`: the statement, or only its verb if it is an INSERT that lists its rows, because those take similar time
    - `may_delete`, `may_update`: what it may do to existing rows, apart from its table's ON CONFLICT clauses
    - `inserts_one_row`: it inserts exactly one row or fails, unless the schema makes it skip that row
    """

    text: str
    schema: str
    table: str
    may_delete: bool
    may_update: bool
    inserts_one_row: bool
    may_end_transaction: bool


class Template:
    """A write for which `can_batch` is true. `sql` is its text without a final semicolon or comment.

    Writes with the same `workload` usually take similar time. All INSERTs that list their rows share one.
    """

    def __init__(self, statement: Statement) -> None:
        sql_tokens = tokens.split(statement.sql)
        self.statement = statement.with_rowid if statement.is_upsert else statement
        self.sql = statement.sql[sql_tokens[0].start : sql_tokens[-1].end]
        self.form = _form(statement, sql_tokens)
        self.workload = "" if self.form.text == statement.verb else self.form.text
        self.around_row = _around_row(statement, sql_tokens)

    def with_rows(self, count: int) -> str:
        """Return the INSERT for this many rows. Only for a template with `around_row`."""
        assert self.around_row is not None
        row = f"({','.join('?' * len(self.statement.parameters))})"
        return ",".join([row] * count).join(self.around_row)


class Write(NamedTuple):
    """One row of an `executemany`, or one statement of a script. `sql` may have other literals than the template."""

    template: Template
    sql: str
    values: tuple[Value, ...] = ()

    @property
    def size(self) -> int:
        """The approximate number of bytes that it adds to a request."""
        size = len(self.sql) + WORD * len(self.values)
        for value in self.values:
            if isinstance(value, (str, bytes)):
                size += len(value)
        return size


class ScriptReader:
    """Recognizes the statements of a script that can be batched. `read` checks one, and may raise Refused."""

    def __init__(self, read: Callable[[str], Statement | None]) -> None:
        self._read = read
        self._templates: dict[str, Template | None] = {}

    def read(self, sql: str) -> Write | None:
        """Return None if the statement must run alone, which also reports any error in it."""
        sql = sql.removesuffix(";")
        if (shape := shapes.of(sql)) is None:
            template = self._make_template(sql)
            return Write(template, template.sql) if template else None
        if shape not in self._templates:
            if len(self._templates) >= _MAX_CACHED_SHAPES:
                self.forget()
            self._templates[shape] = self._make_template(shape)
        template = self._templates[shape]
        return Write(template, sql) if template else None

    def forget(self) -> None:
        """Call this after a statement that may change what `read` returns."""
        self._templates.clear()

    def _make_template(self, sql: str) -> Template | None:
        try:
            if statement := self._read(sql):
                statement.check_values(())
        except errors.Refused:
            return None
        return Template(statement) if statement and can_batch(statement) and not statement.parameters else None


template_of = functools.lru_cache(32)(Template)


def read_script(text: str) -> list[Write | str]:
    """Check all statements of a script, and return them without the BEGIN and COMMIT around them. Raises Refused.

    Those that cannot be batched are returned as text.
    """
    reader = ScriptReader(statements.read)
    script: list[Write | str] = []
    verbs = []
    for number, sql in enumerate(tokens.split_script(text), 1):
        write = reader.read(sql)
        try:
            verbs.append((write.template.statement if write else statements.check(sql)).verb)
        except errors.Refused as error:
            raise errors.Refused(f"statement {number}: {error}") from error
        script.append(write or sql)
    return script[1:-1] if verbs[:1] == ["BEGIN"] and verbs[-1] in ("COMMIT", "END") else script


def can_batch(statement: Statement) -> bool:
    return statement.counts_rows and not statement.returning and not statement.called_counters


def _form(statement: Statement, sql_tokens: Sequence[Token]) -> Form:
    words = {token.text for token in sql_tokens if token.kind == "word"}
    lists_rows = statement.inserts and "SELECT" not in words and "VALUES" in words
    rows = itertools.dropwhile(lambda token: not token.is_word("VALUES"), sql_tokens)
    has_one_row = lists_rows and [token.text for token in rows if not token.depth] == ["VALUES", ")"]
    replaces = any(token.is_word("REPLACE") and not token.depth for token in sql_tokens)
    return Form(
        statement.verb if lists_rows else statement.sql,
        *tokens.target(statement.sql, statement.verb),
        may_delete=replaces or "DELETE" in words,
        may_update="UPDATE" in words,
        inserts_one_row=has_one_row and "IGNORE" not in words,
        may_end_transaction="ROLLBACK" in words,
    )


def _around_row(statement: Statement, sql_tokens: Sequence[Token]) -> tuple[str, str] | None:
    """Return the text before and after the row, if the statement inserts one row that has only its parameters."""
    count = len(statement.parameters)
    index = next((index for index, token in enumerate(sql_tokens) if token.is_word("VALUES")), len(sql_tokens))
    row = sql_tokens[index + 1 : index + 2 * count + 2]
    rest = sql_tokens[index + 2 * count + 2 :]
    is_plain = (
        count
        and sql_tokens[0].is_word("INSERT", "REPLACE")
        and not any(token.is_word("SELECT") for token in sql_tokens)
        and [token.text for token in row[::2]] == ["(", *[","] * (count - 1), ")"]
        and [(token.kind, token.text) for token in row[1::2]]
        == [("named", name) if name else ("mark", "?") for name in statement.parameters]
        and not any(token.kind in ("named", "mark") for token in rest)
        and (not rest or rest[0].is_word("ON"))
    )
    sql = statement.sql
    return (sql[sql_tokens[0].start : row[0].start], sql[row[-1].end : sql_tokens[-1].end]) if is_plain else None
