"""Loads the statements of sqlite3's `.dump` that a node cannot run as they are.

A dump switches `writable_schema` on, and then writes into `sqlite_schema`. On a node, one mistake in that could make
the database unreadable for all members. So the pragma is never sent, and these writes become ordinary statements.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.rewriting import NOTHING, Edit
from dbaccessor.dbapi.transactions import Transactions
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token, quoted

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
