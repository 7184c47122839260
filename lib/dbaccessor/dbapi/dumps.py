"""Translates the statements in sqlite3's `.dump` output that a node cannot run unchanged.

A dump enables `writable_schema` and then writes to `sqlite_schema`. On a node, a single mistake there could make the
database unreadable for all members, so the pragma is never sent, and these writes become ordinary statements.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.rewriting import NOTHING, Edit
from dbaccessor.dbapi.transactions import Transactions
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import shadow_tables, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token, quoted
from dbaccessor.sql.values import Value

_TEXT: Final = r"'((?:[^']++|'')*+)'"
_VIRTUAL_TABLE: Final = re.compile(
    r"INSERT INTO sqlite_(?:schema|master) \( type , name , tbl_name , rootpage , sql \)"
    rf" VALUES \( 'table' , {_TEXT} , {_TEXT} , 0 , (?='CREATE VIRTUAL TABLE ){_TEXT} \)(?: ;)?"
)
_SEQUENCE: Final = "CREATE TABLE IF NOT EXISTS sqlite_sequence ( name , seq )"
_TABLES: Final = "SELECT name FROM sqlite_schema WHERE type = 'table'"
# Matches ANALYZE samples. Few SQLite builds support them, and they only affect query planning.
_SAMPLES: Final = re.compile(r'\s*INSERT INTO "?sqlite_stat[34]"? VALUES')
# Shorter literals stay in the statement: 2,000 columns of them fit, even with four bytes for each character.
_MIN_BOUND_CHARACTERS: Final = 100
_INSERT: Final = re.compile(r"(?:\s|--[^\n]*+|/\*.*?\*/)*+(?:INSERT|REPLACE)\b", re.IGNORECASE | re.DOTALL)
_HEX: Final = re.compile("[0-9a-fA-F]*+")
_ESCAPE: Final = re.compile(r"\\(?:\\|u([0-9a-fA-F]{4}))")


class DumpLines(rewriting.Answer):
    """The lines of a dump that write to SQLite's own tables."""

    triggers = ("sqlite_",)

    def __init__(self, transactions: Transactions) -> None:
        self._transactions = transactions

    def result(self, sql: str) -> Result | None:
        transactions = self._transactions
        is_dump = transactions.settings.values["writable_schema"] and transactions.is_open
        return NOTHING if _SAMPLES.match(sql) or (is_dump and _load(sql, transactions.query)) else None


class Unistr(rewriting.Rewrite):
    """Replaces `unistr` calls with literals. SQLite 3.50 dumps control characters that way, but older ones lack it."""

    triggers = ("unistr('",)

    def applies_to(self, sql: str) -> bool:
        return "unistr('" in sql  # A dump writes it in lower case.

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        for name, opening, text, closing in zip(found, found[1:], found[2:], found[3:], strict=False):
            is_call = name.is_word("UNISTR") and (opening.text, sql[text.start], closing.text) == ("(", "'", ")")
            if is_call and "\\" not in _ESCAPE.sub("", text.text):
                decoded = _ESCAPE.sub(
                    lambda match: chr(int(match[1], 16)) if match[1] else "\\", text.text.replace("''", "'")
                )
                yield Edit(name.start, closing.end, rewriting.literal(decoded))


def without_unistr(sql: str) -> str:
    """Apply `Unistr` to a statement of any length. Raises Refused if `sql` is not a single statement."""
    unistr = Unistr()
    return (
        rewriting.apply(sql, list(unistr.edits(sql, _tokens_around_literals(sql)))) if unistr.applies_to(sql) else sql
    )


def bind_long_literals(sql: str) -> tuple[str, list[Value]]:
    """If an INSERT exceeds the length limit, replace its long literals with parameters. Return the SQL and values.

    Any other statement is returned unchanged. Raises Refused if `sql` is not a single statement, or cannot fit.
    """
    if len(sql.encode(errors="replace")) <= tokens.MAX_SQL_BYTES or not _INSERT.match(sql):
        return sql, []
    sql = without_unistr(sql)
    sql_tokens = _tokens_around_literals(sql)
    if any(token.kind in ("mark", "named") for token in sql_tokens):
        return sql, []
    edits = []
    values: list[Value] = []
    for previous, token in itertools.pairwise(
        itertools.dropwhile(lambda candidate: not candidate.is_word("VALUES"), sql_tokens)
    ):
        if sql[token.start] != "'" or len(token.text) < _MIN_BOUND_CHARACTERS:
            continue
        if not (previous.is_word("X") and previous.end == token.start):
            edits.append(Edit(token.start, token.end, " ? "))
            values.append(token.text.replace("''", "'"))
        elif _HEX.fullmatch(token.text) and len(token.text) % 2 == 0:
            edits.append(Edit(previous.start, token.end, " ? "))
            values.append(bytes.fromhex(token.text))
    return rewriting.apply(sql, edits), values


def _tokens_around_literals(sql: str) -> list[Token]:
    """Return the tokens. Raises Refused, without creating them, if the text outside its long strings is too long."""
    bindable = sum(length for length in tokens.string_lengths(sql) if length >= _MIN_BOUND_CHARACTERS)
    if len(sql) - bindable > tokens.MAX_SQL_BYTES:
        tokens.check_length(sql)
    return list(tokens.each(sql))


def _load(sql: str, run: Callable[[str], Rows]) -> bool:
    """If the statement needs `writable_schema`, run an equivalent and return True. `run` must be in a transaction."""
    if "sqlite_" not in sql[:100]:
        return False
    text = tokens.without_comments(sql)
    if text.removesuffix(" ;") == _SEQUENCE:
        run("CREATE TABLE schema_loading (id INTEGER PRIMARY KEY AUTOINCREMENT)")
        run("DROP TABLE schema_loading")
    elif match := _VIRTUAL_TABLE.fullmatch(text):
        _create_virtual_table(match[1].replace("''", "'"), match[3].replace("''", "'"), run)
    else:
        return False
    return True


def _create_virtual_table(name: str, create_sql: str, run: Callable[[str], Rows]) -> None:
    """Create the table, but leave its shadow tables to the dump, which fills them before or after this statement."""
    shadow_names = {f"{name}_{suffix}" for suffixes in shadow_tables.SUFFIXES.values() for suffix in suffixes}
    loaded_tables = shadow_names & {table for (table,) in run(_TABLES)}
    for table in loaded_tables:
        run(f"ALTER TABLE {quoted(table)} RENAME TO {quoted(f'{table} loading')}")
    run(create_sql)
    for table in shadow_names & {table for (table,) in run(_TABLES)}:
        run(f"{'DROP TABLE' if table in loaded_tables else 'DELETE FROM'} {quoted(table)}")
    for table in loaded_tables:
        run(f"ALTER TABLE {quoted(f'{table} loading')} RENAME TO {quoted(table)}")
    # The leader's connection has cached the empty table. A temporary table makes it close when the transaction ends.
    run("CREATE TEMP TABLE IF NOT EXISTS schema_loaded (unused)")
