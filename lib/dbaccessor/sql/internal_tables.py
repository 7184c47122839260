"""Identifies the tables and triggers that this package adds to a database.

They are recognized by their definition, never by name alone, so that a user's table with the same name is never
dropped, hidden or changed by mistake.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.sql.tokens import Token

FENCE: Final = "schema_incarnation"
CREATE_FENCE: Final = f"CREATE TABLE IF NOT EXISTS {FENCE} (incarnation TEXT NOT NULL PRIMARY KEY)"
MARKS: Final = "schema_commit_mark"
WATCH_LOG: Final = "schema_change"
# Every database gets these tables at its first write. The watch log is created by the first watch, if its name is free.
RESERVED: Final = (FENCE, "schema_patch", "schema_needs", MARKS)
# Yields the name and the definition of everything that has one of our names.
QUERY: Final = (
    f"SELECT name, sql FROM sqlite_schema WHERE type != 'trigger' AND lower(name) IN {(*RESERVED, WATCH_LOG)}"
)

# How our definitions begin, in all releases.
_TABLE: Final = re.compile(
    r"CREATE TABLE (IF NOT EXISTS )?("
    r"schema_incarnation \(incarnation TEXT NOT NULL PRIMARY KEY\)"
    r"|[a-z]+_patch \(number INTEGER NOT NULL PRIMARY KEY, name TEXT NOT NULL(\)|, digest TEXT)"
    r"|[a-z]+_needs \(number INTEGER NOT NULL PRIMARY KEY, version INTEGER NOT NULL\)"
    r"|schema_commit_mark \(mark_number INTEGER PRIMARY KEY, mark_id INTEGER NOT NULL,"
    r"|schema_change \(seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT \(hex\(randomblob\(6\)\)\)"
    r")"
)
_TRIGGER: Final = re.compile(
    r'CREATE TRIGGER "schema_change_(before_)?(insert|update|delete)_.*\b(INTO|FROM|UPDATE) schema_change\b', re.DOTALL
)
# The same definitions as GLOB patterns.
_TABLE_GLOBS: Final = (
    "schema_incarnation (incarnation TEXT NOT NULL PRIMARY KEY)",
    "*_patch (number INTEGER NOT NULL PRIMARY KEY, name TEXT NOT NULL)",
    "*_patch (number INTEGER NOT NULL PRIMARY KEY, name TEXT NOT NULL, digest TEXT",
    "*_needs (number INTEGER NOT NULL PRIMARY KEY, version INTEGER NOT NULL)",
    "schema_commit_mark (mark_number INTEGER PRIMARY KEY, mark_id INTEGER NOT NULL,",
    "schema_change (seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT (hex(randomblob(6)))",
)
_TABLE_NAMES: Final = "SELECT name FROM main.sqlite_schema WHERE " + " OR ".join(
    f"sql GLOB 'CREATE TABLE {pattern}*'" for pattern in _TABLE_GLOBS
)
# Yields the names of our tables, of their indexes, and of the triggers of watches.
NAMES: Final = (
    f"WITH own AS ({_TABLE_NAMES}) SELECT name FROM main.sqlite_schema WHERE tbl_name IN own"
    f""" OR '{WATCH_LOG}' IN own AND sql GLOB 'CREATE TRIGGER "{WATCH_LOG}_* {WATCH_LOG}*'"""
)


def is_own(sql: str | None) -> bool:
    """Return whether this text from `sqlite_schema` defines one of our tables."""
    return _TABLE.match(sql or "") is not None


def is_internal_trigger(sql: str | None) -> bool:
    """Return whether this SQL defines a watch trigger. Only meaningful if the watch log is not a user's table."""
    return _TRIGGER.match(sql or "") is not None


def taken(name: str) -> errors.Refused:
    """Return the error for an attempt to use a reserved name."""
    return errors.Refused(f"the name {name} is reserved for one of dbaccessor's own tables: choose a different name")


def check_statement(sql: str, tokens: Sequence[Token], reserved: Collection[str] = RESERVED) -> None:
    """Raise Refused if the statement would give a reserved name to a user's table, view or index."""
    if (name := new_name(tokens)) is not None and name.text.lower() in reserved and not is_own(sql[tokens[0].start :]):
        raise taken(name.text.lower())


def new_name(tokens: Sequence[Token]) -> Token | None:
    """Return the name that this statement gives to a table, view or index."""
    if tokens[0].is_word("ALTER"):
        return tokens[-1] if len(tokens) > 3 and tokens[-3].is_word("RENAME") and tokens[-2].is_word("TO") else None
    rest = list(tokens[1:9]) if tokens[0].is_word("CREATE") else []
    while rest and rest[0].is_word("TEMP", "TEMPORARY", "UNIQUE", "VIRTUAL"):
        del rest[0]
    if not rest or not rest.pop(0).is_word("TABLE", "VIEW", "INDEX"):
        return None
    if len(rest) > 3 and rest[0].is_word("IF") and rest[1].is_word("NOT"):
        del rest[:3]
    if len(rest) > 2 and (rest[1].kind, rest[1].text) == ("other", "."):
        del rest[:2]
    return rest[0] if rest else None
