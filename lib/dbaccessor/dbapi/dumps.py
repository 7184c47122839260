"""Loads the statements of sqlite3's `.dump` that a node cannot run as they are.

A dump switches `writable_schema` on, and then writes into `sqlite_schema`. On a node, one mistake in that could make
the database unreadable for all members. So the pragma is never sent, and these writes become ordinary statements.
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
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token, quoted
from dbaccessor.sql.values import Value

_TEXT: Final = r"'((?:[^']++|'')*+)'"
_VIRTUAL_TABLE: Final = re.compile(
    r"INSERT INTO sqlite_(?:schema|master) \( type , name , tbl_name , rootpage , sql \)"
    rf" VALUES \( 'table' , {_TEXT} , {_TEXT} , 0 , (?='CREATE VIRTUAL TABLE ){_TEXT} \)(?: ;)?"
)
_SEQUENCE: Final = "CREATE TABLE IF NOT EXISTS sqlite_sequence ( name , seq )"
# FTS3, FTS4, FTS5 and R*Tree store their rows in tables with these endings.
_SHADOWS: Final = (
    *("config", "content", "data", "docsize", "idx", "node", "parent", "rowid", "segdir", "segments", "stat"),
)
_TABLES: Final = "SELECT name FROM sqlite_schema WHERE type = 'table'"
# The samples of ANALYZE. Few builds of SQLite have them, and they only tune.
_SAMPLES: Final = re.compile(r'\s*INSERT INTO "?sqlite_stat[34]"? VALUES')
# Shorter literals stay in the statement: 2,000 columns of them fit, even with four bytes for each character.
_MIN_BOUND_CHARACTERS: Final = 100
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
    """Spells out the texts with control characters. SQLite 3.50 dumps them with a function that older ones lack."""

    triggers = ("unistr('",)

    def applies_to(self, sql: str) -> bool:
        return "unistr('" in sql  # A dump writes it in lower case.

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        for name, opening, text, closing in zip(found, found[1:], found[2:], found[3:], strict=False):
            is_call = name.is_word("UNISTR") and (opening.text, sql[text.start], closing.text) == ("(", "'", ")")
            if is_call and "\\" not in _ESCAPE.sub("", text.text):
                plain = _ESCAPE.sub(lambda it: chr(int(it[1], 16)) if it[1] else "\\", text.text.replace("''", "'"))
                yield Edit(name.start, closing.end, rewriting.literal(plain))


def bind_long_literals(sql: str) -> tuple[str, list[Value]]:
    """Return an INSERT that exceeds the length limit with its long literals as parameters, and their values.

    Any other statement is returned unchanged. Raises Refused if `sql` is not a single statement.
    """
    if len(sql.encode(errors="replace")) <= statements.MAX_SQL_BYTES:
        return sql, []
    found = tokens.split(sql)
    if not found or not found[0].is_word("INSERT", "REPLACE") or any(t.kind in ("mark", "named") for t in found):
        return sql, []
    if edits := list(Unistr().edits(sql, found)):
        sql = rewriting.apply(sql, edits)
        found = tokens.split(sql)
    edits = []
    values: list[Value] = []
    for previous, token in itertools.pairwise(itertools.dropwhile(lambda it: not it.is_word("VALUES"), found)):
        if sql[token.start] != "'" or len(token.text) < _MIN_BOUND_CHARACTERS:
            continue
        if not (previous.is_word("X") and previous.end == token.start):
            edits.append(Edit(token.start, token.end, " ? "))
            values.append(token.text.replace("''", "'"))
        elif _HEX.fullmatch(token.text) and len(token.text) % 2 == 0:
            edits.append(Edit(previous.start, token.end, " ? "))
            values.append(bytes.fromhex(token.text))
    return rewriting.apply(sql, edits), values


def _load(sql: str, run: Callable[[str], Rows]) -> bool:
    """If this statement needs `writable_schema`, run its equivalent, and return True. `run` is in a transaction."""
    if "sqlite_" not in sql[:100]:
        return False
    text = tokens.without_comments(sql)
    if text.removesuffix(" ;") == _SEQUENCE:
        run("CREATE TABLE schema_loading (id INTEGER PRIMARY KEY AUTOINCREMENT)")
        run("DROP TABLE schema_loading")
    elif found := _VIRTUAL_TABLE.fullmatch(text):
        _create_virtual_table(found[1].replace("''", "'"), found[3].replace("''", "'"), run)
    else:
        return False
    return True


def _create_virtual_table(name: str, create: str, run: Callable[[str], Rows]) -> None:
    """Create the table, but leave its storage to the dump, which has it before or after this statement."""
    shadows = {f"{name}_{ending}" for ending in _SHADOWS}
    loaded = shadows & {table for (table,) in run(_TABLES)}
    for table in loaded:
        run(f"ALTER TABLE {quoted(table)} RENAME TO {quoted(f'{table} loading')}")
    run(create)
    for table in shadows & {table for (table,) in run(_TABLES)}:
        run(f"{'DROP TABLE' if table in loaded else 'DELETE FROM'} {quoted(table)}")
    for table in loaded:
        run(f"ALTER TABLE {quoted(f'{table} loading')} RENAME TO {quoted(table)}")
    # The leader's connection remembers the empty table. With a temporary table, it is closed when the transaction ends.
    run("CREATE TEMP TABLE IF NOT EXISTS schema_loaded (unused)")
