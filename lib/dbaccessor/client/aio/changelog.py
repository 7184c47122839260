"""Generates the SQL for the change log that `dbaccessor.client.aio.watch` reads, and for its triggers. No I/O.

SQLite fires a table's newest trigger first. Ours must be the newest, because another trigger could change the row again
before ours runs, or skip ours with RAISE(IGNORE). A new schema object gets the highest rowid in `sqlite_schema`, so we
create an empty index on the log, the *mark*, right after our triggers. A trigger that comes after the mark is either
newer than ours, or one of ours that a migration has dropped and recreated.

The triggers and the log are stored in the database, so their names and the key format must not change.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from dbaccessor.sql.tokens import quoted, string_literal

LOG: Final = "schema_change"
KEPT: Final = 100_000
OPERATIONS: Final = ("insert", "update", "delete")
# This entry records that the triggers were just created, so earlier changes to the table may be missing.
BEGAN: Final = "began"
# This entry records that the next change to the table in `key` may be missing or out of order. Its `name` is LOG.
DOUBT: Final = "doubt"

# `tag` distinguishes entries that have the same sequence number, as can happen after a restore.
CREATE: Final = (
    f"CREATE TABLE {LOG} (seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT (hex(randomblob(6))),"
    " name TEXT NOT NULL, operation TEXT NOT NULL, key TEXT)"
)
APPEND: Final = f"INSERT INTO {LOG} (name, operation, key)"


class Triggers(enum.Enum):
    """The state of a table's change-log triggers."""

    CURRENT = "current"
    OUTDATED = "outdated"  # The log is complete so far, but the triggers must be recreated.
    BROKEN = "broken"  # Changes may be missing from the log.


def mark(table: str) -> str:
    return f"{LOG}_mark_{table}"


def trigger_names(table: str) -> list[str]:
    """Return the names of the AFTER triggers, and then those of the BEFORE triggers."""
    return [f"{LOG}_{time}{operation}_{table}" for time in ("", "before_") for operation in OPERATIONS]


def objects(table: str) -> str:
    """Return the FROM and WHERE clauses that find the table's mark and all of its triggers."""
    is_trigger = f"type = 'trigger' AND tbl_name = {string_literal(table)} COLLATE NOCASE"
    return f"FROM sqlite_schema WHERE ({is_trigger}) OR (type = 'index' AND name = {string_literal(mark(table))})"


def judge(table: str, rowids: Mapping[str, int]) -> Triggers:
    """Return the state of a table's triggers. `rowids` maps the name of each of its `objects` to a rowid."""
    order = sorted(rowids, key=rowids.__getitem__)
    own_triggers = trigger_names(table)
    if mark(table) not in order:
        is_released_form = order[-3:] == own_triggers[:3] and own_triggers[3] not in order
        return Triggers.OUTDATED if is_released_form else Triggers.BROKEN
    if not set(own_triggers) <= set(order[: order.index(mark(table))]):
        return Triggers.BROKEN
    return Triggers.CURRENT if order[-1] == mark(table) else Triggers.OUTDATED


def renewal(table: str, key: Mapping[str, str]) -> Iterator[str]:
    """Yield the statements that recreate the table's triggers and mark. `key` maps its key columns to collations."""
    bodies = [_after(table, operation, key) for operation in OPERATIONS]
    bodies += [_before(table, operation) for operation in OPERATIONS]
    yield f"DROP INDEX IF EXISTS {quoted(mark(table))}"
    for name, body in zip(trigger_names(table), bodies, strict=True):
        yield f"DROP TRIGGER IF EXISTS {quoted(name)}"
        yield f"CREATE TRIGGER {quoted(name)} {body}"
    yield f"CREATE INDEX {quoted(mark(table))} ON {LOG} (seq) WHERE 0"


def decode(key: str | bytes) -> tuple[Any, ...] | None:
    """Return the values of a logged key, or None if version 0.3.0 logged one of them inexactly."""

    def parse_real(number: str) -> float:
        if "E" not in number:
            raise ValueError("only 15 digits")
        return float(number)

    try:
        items = json.loads(
            key if isinstance(key, str) else key.decode(errors="surrogateescape"), parse_float=parse_real
        )
    except ValueError:
        return None
    if any(isinstance(value, list | dict) for value in items):
        return None
    pairs = zip(items[::2], items[1::2], strict=True)
    return tuple(bytes.fromhex(value) if is_blob else value for is_blob, value in pairs)


def _encode(values: Sequence[str]) -> str:
    """Return SQL that encodes a key as a JSON array. JSON has no blobs, so each value is preceded by a blob flag."""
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
    """Return a trigger that logs a DOUBT entry whenever a newer trigger exists, even one that is dropped soon after."""
    newest = f"(SELECT name {objects(table)} ORDER BY rowid DESC LIMIT 1)"
    when = f"{newest} IS NOT {string_literal(mark(table))}"
    return f"BEFORE {operation.upper()} ON {quoted(table)} WHEN {when} BEGIN {_doubt(table, '1')} {_trim()} END"


def _after(table: str, operation: str, key: Mapping[str, str]) -> str:
    """Return a trigger that logs the change. An update of the key is logged as a delete and an insert."""
    columns = {quoted(name): quoted(collation) for name, collation in key.items()}
    same_key = " AND ".join(f"old.{column} IS new.{column} COLLATE BINARY" for column in columns)

    def exists(row: str, equals: str) -> str:
        # The key's own collation lets SQLite use the index.
        terms = (f"t.{c} {equals} {row}.{c} COLLATE {collate}" for c in columns for collate in (columns[c], "BINARY"))
        return f"EXISTS (SELECT 1 FROM {quoted(table)} AS t WHERE {' AND '.join(terms)})"

    def log(logged_operation: str, row: str, condition: str = "1") -> str:
        # Foreign key actions run before any AFTER trigger, and triggers on the affected rows can undo this change.
        # Several rows may have a NULL key, so finding one does not mean that a delete was undone.
        is_undone = exists(row, "=") if logged_operation == "delete" else f"NOT {exists(row, 'IS')}"
        entry = f"{string_literal(table)}, '{logged_operation}', {_encode([f'{row}.{column}' for column in columns])}"
        return f"{_doubt(table, f'{condition} AND {is_undone}')} {APPEND} SELECT {entry} WHERE {condition};"

    if operation == "update":
        key_changed = f"NOT ({same_key})"
        body = log("update", "new", same_key) + log("delete", "old", key_changed) + log("insert", "new", key_changed)
    else:
        body = log(operation, "new" if operation == "insert" else "old")
    return f"AFTER {operation.upper()} ON {quoted(table)} BEGIN {body} {_trim()} END"


def _doubt(table: str, condition: str) -> str:
    return f"{APPEND} SELECT '{LOG}', '{DOUBT}', {string_literal(table)} WHERE {condition};"


def _trim() -> str:
    # The oldest entry that is kept is the position of a watch that is KEPT changes behind.
    return f"DELETE FROM {LOG} WHERE seq < (SELECT max(seq) FROM {LOG}) - {KEPT};"
