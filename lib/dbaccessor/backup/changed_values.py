"""Finds stored values that would change if a member inserted their rows again, for `dbaccessor.backup.sql_dump`.

An INSERT computes each stored generated column, and converts each value to its column's affinity. The first differs if
another SQLite wrote the file, and the second if a program has changed a column's type with `writable_schema`.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from typing import Final

from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import quoted

_TABLES: Final = "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND rootpage AND name NOT GLOB 'sqlite_*'"
_STORED: Final = 3  # A value of `hidden` in `PRAGMA table_xinfo`.
# Matches the declared types whose affinity does not turn 1.0 into 1.
_KEEPS_REALS: Final = re.compile(r"(?!.*INT)(.*(CHAR|CLOB|TEXT|BLOB|REAL|FLOA|DOUB)|(ANY)?$)", re.I | re.DOTALL)


def find(database: EngineSqlite) -> str | None:
    """Describe the first column with such a value, or return None. Raises sqlite3.Error."""
    for table, sql in database.query(_TABLES):
        checks = list(_checks(database, table, sql))
        cases = " ".join(f"WHEN {condition} THEN {number}" for number, (condition, _) in enumerate(checks))
        query = f"SELECT CASE {cases} END FROM {quoted(table)} NOT INDEXED WHERE CASE {cases} END NOTNULL LIMIT 1"
        if rows := database.query(query):
            return checks[int(rows[0][0])][1]
    return None


def _checks(database: EngineSqlite, table: str, sql: str) -> Iterator[tuple[str, str]]:
    """Yield each SQL condition under which a row changes, with a description."""
    expressions = _generating_expressions(sql)
    for _, name, declared_type, *_, hidden in database.query(f"PRAGMA table_xinfo({quoted(table)})"):
        column = quoted(name)
        if hidden == _STORED:
            expression = next(expressions)
            yield (
                f"{column} COLLATE BINARY IS NOT iif(typeof({column}) = 'real', {expression} + 0.0, {expression})",
                f"the members' SQLite computes other values for the generated column {table}.{name}",
            )
        elif hidden:
            next(expressions)
        else:
            problem = f"the column {table}.{name} has values that its type, {declared_type}, would convert"
            # Numbers sort before all text. A comparison applies the column's affinity first, unless + removes it.
            yield f"({column} < '' COLLATE BINARY) != (+{column} < '' COLLATE BINARY)", problem
            if not _KEEPS_REALS.match(declared_type):
                is_whole = f"{column} COLLATE BINARY = CAST({column} AS INTEGER) AND {column} != -9223372036854775808"
                yield f"typeof({column}) = 'real' AND {is_whole}", problem


def _generating_expressions(sql: str) -> Iterator[str]:
    """Yield the expression of each generated column in a CREATE TABLE statement, in parentheses."""
    for keyword, closing in itertools.pairwise(token for token in tokens.split(sql) if token.depth == 1):
        if keyword.is_word("AS"):
            yield sql[keyword.end : closing.end]
