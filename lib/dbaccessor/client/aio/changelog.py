"""The table in which triggers record changes for `dbaccessor.client.aio.watch`, and the SQL of these triggers. No I/O.

SQLite fires a table's newest trigger first. Ours must be the newest, because another one can change the row again
before ours has run, or skip ours with RAISE(IGNORE). A new object of the schema gets the highest rowid in
`sqlite_schema`. So an empty index on the log, the *mark*, is created after our triggers. A trigger behind the mark is
either newer than ours, or is one of ours that a migration has dropped and created again.

Version 0.3.0 has only the AFTER triggers, and reads the same log during an upgrade. So their names and the form of a
key must stay.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from dbaccessor.sql.tokens import quoted

LOG: Final = "schema_change"
KEPT: Final = 100_000
OPERATIONS: Final = ("insert", "update", "delete")
# An entry that says: the triggers were made now, so earlier changes to this table may be missing.
BEGAN: Final = "began"
# An entry that says: the next change to the table in `key` may be missing or out of order. Its `name` is LOG, so that
# a watch of version 0.3.0, which cannot renew the triggers, passes over it.
DOUBT: Final = "doubt"

# `tag` tells an entry from another one with the same number, as after a restore.
CREATE: Final = (
    f"CREATE TABLE {LOG} (seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT (hex(randomblob(6))),"
    " name TEXT NOT NULL, operation TEXT NOT NULL, key TEXT)"
)
APPEND: Final = f"INSERT INTO {LOG} (name, operation, key)"


class Triggers(enum.Enum):
    """What a table's triggers are worth."""

    CURRENT = "current"
    OUTDATED = "outdated"  # The log is sound so far, but they must be made anew.
    BROKEN = "broken"  # Changes may be missing from the log.


def mark(table: str) -> str:
    return f"{LOG}_mark_{table}"


def trigger_names(table: str) -> list[str]:
    """Return the names of the AFTER triggers, and then those of the BEFORE triggers."""
    return [f"{LOG}_{time}{operation}_{table}" for time in ("", "before_") for operation in OPERATIONS]


def objects(table: str) -> str:
    """Return the FROM and WHERE clauses that find the table's mark and all of its triggers."""
    is_trigger = f"type = 'trigger' AND tbl_name = {_literal(table)} COLLATE NOCASE"
    return f"FROM sqlite_schema WHERE ({is_trigger}) OR (type = 'index' AND name = {_literal(mark(table))})"


def judge(table: str, rowids: Mapping[str, int]) -> Triggers:
    """`rowids` has the rowid of each of the table's `objects`, by name."""
    order = sorted(rowids, key=rowids.__getitem__)
    ours = trigger_names(table)
    if mark(table) not in order:
        is_released_form = order[-3:] == ours[:3] and ours[3] not in order
        return Triggers.OUTDATED if is_released_form else Triggers.BROKEN
    if not set(ours) <= set(order[: order.index(mark(table))]):
        return Triggers.BROKEN
    return Triggers.CURRENT if order[-1] == mark(table) else Triggers.OUTDATED


def renewal(table: str, key: Mapping[str, str]) -> Iterator[str]:
    """Yield the statements that make the table's triggers and mark anew. `key` has each column's collation."""
    bodies = [_after(table, operation, key) for operation in OPERATIONS]
    bodies += [_before(table, operation) for operation in OPERATIONS]
    yield f"DROP INDEX IF EXISTS {quoted(mark(table))}"
    for name, body in zip(trigger_names(table), bodies, strict=True):
        yield f"DROP TRIGGER IF EXISTS {quoted(name)}"
        yield f"CREATE TRIGGER {quoted(name)} {body}"
    yield f"CREATE INDEX {quoted(mark(table))} ON {LOG} (seq) WHERE 0"


def decode(key: str | bytes) -> tuple[Any, ...] | None:
    """Return the values of a logged key. Return None if version 0.3.0 has logged one of them inexactly."""

    def exact(number: str) -> float:
        if "E" not in number:
            raise ValueError("only 15 digits")
        return float(number)

    try:
        flat = json.loads(key if isinstance(key, str) else key.decode(errors="surrogateescape"), parse_float=exact)
    except ValueError:
        return None
    if any(isinstance(value, list | dict) for value in flat):
        return None
    pairs = zip(flat[::2], flat[1::2], strict=True)
    return tuple(bytes.fromhex(value) if is_blob else value for is_blob, value in pairs)


def _encode(values: Sequence[str]) -> str:
    """Return the SQL for a key as a JSON array. JSON has no blobs, so a flag before each value says if it is one."""
    # SQLite's JSON functions round a real to 15 digits. They also embed the result of another one unquoted, unless an
    # operator has been applied to it.
    pairs = (
        f"""CASE typeof({value}) WHEN 'blob' THEN '1,"' || hex({value}) || '"'"""
        f" WHEN 'real' THEN '0,' || replace(printf('%!.20E', {value}), 'Inf', '9E999')"
        f" WHEN 'text' THEN '0,' || json_quote({value} || '') ELSE '0,' || json_quote({value}) END"
        for value in values
    )
    return "'[' || " + " || ',' || ".join(pairs) + " || ']'"


def _before(table: str, operation: str) -> str:
    """Return a trigger that logs a doubt while another trigger is newer, even if that one is soon dropped again."""
    newest = f"(SELECT name {objects(table)} ORDER BY rowid DESC LIMIT 1)"
    when = f"{newest} IS NOT {_literal(mark(table))}"
    return f"BEFORE {operation.upper()} ON {quoted(table)} WHEN {when} BEGIN {_doubt(table, '1')} {_trim()} END"


def _after(table: str, operation: str, key: Mapping[str, str]) -> str:
    """Return a trigger that logs the change. An update of the key is logged as a delete and an insert."""
    columns = {quoted(name): quoted(collation) for name, collation in key.items()}
    same_key = " AND ".join(f"old.{column} IS new.{column} COLLATE BINARY" for column in columns)

    def exists(row: str, equals: str) -> str:
        # The key's own collation lets SQLite use the index.
        terms = (f"t.{c} {equals} {row}.{c} COLLATE {each}" for c in columns for each in (columns[c], "BINARY"))
        return f"EXISTS (SELECT 1 FROM {quoted(table)} AS t WHERE {' AND '.join(terms)})"

    def log(what: str, row: str, condition: str = "1") -> str:
        # Foreign keys act before any AFTER trigger, and the triggers of their rows can undo this change. Several rows
        # may have the key NULL, so a remaining one says nothing about a deleted one.
        undone = exists(row, "=") if what == "delete" else f"NOT {exists(row, 'IS')}"
        entry = f"{_literal(table)}, '{what}', {_encode([f'{row}.{column}' for column in columns])}"
        return f"{_doubt(table, f'{condition} AND {undone}')} {APPEND} SELECT {entry} WHERE {condition};"

    if operation == "update":
        moved = f"NOT ({same_key})"
        body = log("update", "new", same_key) + log("delete", "old", moved) + log("insert", "new", moved)
    else:
        body = log(operation, "new" if operation == "insert" else "old")
    return f"AFTER {operation.upper()} ON {quoted(table)} BEGIN {body} {_trim()} END"


def _doubt(table: str, condition: str) -> str:
    return f"{APPEND} SELECT '{LOG}', '{DOUBT}', {_literal(table)} WHERE {condition};"


def _trim() -> str:
    # The oldest entry that stays is the position of a watch that is KEPT changes behind.
    return f"DELETE FROM {LOG} WHERE seq < (SELECT max(seq) FROM {LOG}) - {KEPT};"


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
