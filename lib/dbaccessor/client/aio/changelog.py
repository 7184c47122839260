"""Generates the SQL for the change log that `dbaccessor.client.aio.watch` reads, and for its triggers. No I/O.

SQLite fires a table's newest trigger first. Ours must be the newest, because another trigger could change the row again
before ours runs, or skip ours with RAISE(IGNORE). A new schema object gets the highest rowid in `sqlite_schema`, so we
create an empty index on the log, the *mark*, right after our triggers. A trigger that comes after the mark is either
newer than ours, or one of ours that a migration has dropped and recreated.

In a stock SQLite, REPLACE deletes conflicting rows without firing a trigger. The engine's SQLite fires our delete
triggers, which it recognizes by their names and the mark's. On any other, such as that of a 0.11.0 leader, the triggers
log a doubt instead.

The triggers and the log are stored in the database, so their names and the key format must not change.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from dbaccessor.sql.tokens import quoted, string_literal

LOG: Final = "schema_change"
KEPT: Final = 100_000
OPERATIONS: Final = ("insert", "update", "delete")
# This entry records that the triggers were just created, so earlier changes to the table may be missing.
BEGAN: Final = "began"
# This entry records that the next change to the table in `key` may be missing or out of order. Its `name` is LOG.
DOUBT: Final = "doubt"
# Like DOUBT, but REPLACE may delete a row unseen. Stored triggers write this value.
REPLACE_DOUBT: Final = "replace doubt"

# `tag` distinguishes entries that have the same sequence number, as can happen after a restore.
CREATE: Final = (
    f"CREATE TABLE {LOG} (seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT (hex(randomblob(6))),"
    " name TEXT NOT NULL, operation TEXT NOT NULL, key TEXT)"
)
APPEND: Final = f"INSERT INTO {LOG} (name, operation, key)"
# For each changed row, a trigger scans the schema objects that are newer than the mark. Marks are not counted, because
# the watches of different tables would then keep overtaking each other.
_MAX_NEWER_OBJECTS: Final = 10
REPORTS_REPLACE: Final = "sqlite_compileoption_used('REPLACE_FIRES_WATCH')"
# Lists a table's columns, each with its position in the primary key, and its collation there.
COLUMNS: Final = (
    "SELECT c.name, c.pk, (SELECT term.coll FROM pragma_index_list(:table) AS i, pragma_index_xinfo(i.name) AS term"
    " WHERE i.origin = 'pk' AND term.key AND term.cid = c.cid) FROM pragma_table_xinfo(:table) AS c ORDER BY c.pk"
)


@dataclass(frozen=True)
class Table:
    """A watched table. `key` has the columns that identify a row, each with its collation, and may be empty."""

    name: str
    key: Mapping[str, str]

    @classmethod
    def parse(cls, name: str, columns: Sequence[Sequence[Any]]) -> Table:
        """Convert the rows of COLUMNS. Without a primary key, the key is a name for the rowid that no column hides."""
        key = {column: collation or "BINARY" for column, position, collation in columns if position}
        column_names = {column.lower() for column, *_ in columns}
        rowid_names = [alias for alias in ("rowid", "_rowid_", "oid") if alias not in column_names]
        return cls(name, key or dict.fromkeys(rowid_names[:1], "BINARY"))


class Triggers(enum.Enum):
    """The state of a table's change-log triggers."""

    CURRENT = "current"
    SLOW = "slow"  # The triggers are current, but the mark must move to the end of the schema.
    PREVIOUS = "previous"  # They are those of 0.11.0, which are slower, but also work while that version leads.
    OUTDATED = "outdated"  # The log is complete so far, but the triggers must be recreated.
    BROKEN = "broken"  # Changes may be missing from the log.


def mark(table: str) -> str:
    return f"{LOG}_mark_{table}"


def trigger_names(table: str) -> list[str]:
    """Return the names of the AFTER triggers, and then those of the BEFORE triggers."""
    return [f"{LOG}_{time}{operation}_{table}" for time in ("", "before_") for operation in OPERATIONS]


def objects(table: str) -> str:
    """Return the FROM and WHERE clauses that find the table's mark and its triggers."""
    return (
        f"FROM sqlite_schema WHERE (type = 'trigger' AND tbl_name = {string_literal(table)} COLLATE NOCASE)"
        f" OR (type = 'index' AND name = {string_literal(mark(table))})"
    )


def state_query(table: str) -> str:
    """Return the query whose only value `judge` takes."""
    newer = f"SELECT count(*) FROM sqlite_schema WHERE rowid > o.position AND tbl_name <> '{LOG}'"
    details = f"json(iif(tbl_name = '{LOG}', json_array(sql, ({newer})), NULL))"
    return (
        f"SELECT json_group_array(json_array(position, name, {details})) AS state"
        f" FROM (SELECT rowid AS position, name, tbl_name, sql {objects(table)}) AS o"
    )


def judge(table: str, state: str) -> Triggers:
    """Return the state of a table's triggers, given the result of `state_query`."""
    rows = sorted(json.loads(state))
    order = [name for _, name, _ in rows]
    own_triggers = trigger_names(table)
    if mark(table) not in order:
        is_released_form = order[-3:] == own_triggers[:3] and own_triggers[3] not in order
        return Triggers.OUTDATED if is_released_form else Triggers.BROKEN
    if not set(own_triggers) <= set(order[: order.index(mark(table))]):
        return Triggers.BROKEN
    sql, newer_objects = rows[-1][2] or ("", 0)
    if sql != _create_mark(table):
        return Triggers.PREVIOUS if sql.endswith("]'") else Triggers.OUTDATED
    return Triggers.SLOW if newer_objects > _MAX_NEWER_OBJECTS else Triggers.CURRENT


def renewal(table: Table, state: Triggers) -> Iterator[str]:
    """Yield the statements that make the table's triggers and mark current."""
    yield f"DROP INDEX IF EXISTS {quoted(mark(table.name))}"
    if state is not Triggers.SLOW:
        bodies = [_after(table, operation) for operation in OPERATIONS]
        bodies += [_before(table, operation) for operation in OPERATIONS]
        for name, body in zip(trigger_names(table.name), bodies, strict=True):
            yield f"DROP TRIGGER IF EXISTS {quoted(name)}"
            yield f"CREATE TRIGGER {quoted(name)} {body}"
        # The triggers of 0.11.0 keep notes in entries with negative sequence numbers.
        yield f"DELETE FROM {LOG} WHERE seq < 0 AND name = {string_literal(table.name)}"
    yield _create_mark(table.name)


def _create_mark(table: str) -> str:
    """Return the mark's definition, which also identifies the form of the triggers. In 0.11.0, it ends with a list."""
    return f"CREATE INDEX {quoted(mark(table))} ON {LOG} (seq) WHERE 0 AND 'form 4'"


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


def _before(table: Table, operation: str) -> str:
    """Return a trigger that logs a doubt if a newer trigger exists, or if REPLACE could delete a row unseen.

    It does so even for a trigger that is dropped before any watch has seen it.
    """
    newest = f"SELECT name {objects(table.name)} ORDER BY rowid DESC LIMIT 1"
    has_newer_trigger = f"({newest}) IS NOT {string_literal(mark(table.name))}"
    may_miss_replace = "0" if operation == "delete" else f"NOT {REPORTS_REPLACE} AND {_may_replace_other_key(table)}"
    kind = f"iif({has_newer_trigger}, '{DOUBT}', '{REPLACE_DOUBT}')"
    return (
        f"BEFORE {operation.upper()} ON {quoted(table.name)} WHEN {has_newer_trigger} OR {may_miss_replace}"
        f" BEGIN {_doubt(table.name, '1', kind)} {_trim()} END"
    )


def _may_replace_other_key(table: Table) -> str:
    """Return a condition that holds unless a row can only conflict with one that has exactly the same key."""
    if any(collation.upper() != "BINARY" for collation in table.key.values()):
        return "1"
    return (
        f"EXISTS (SELECT 1 FROM sqlite_schema WHERE tbl_name = {string_literal(table.name)} COLLATE NOCASE"
        " AND type = 'index' AND (sql IS NULL OR substr(sql, 1, 13) = 'CREATE UNIQUE'))"
    )


def _exists(table: Table, equals: str, values: Sequence[str]) -> str:
    # The key's own collation lets SQLite use the index.
    terms = (
        f"t.{quoted(name)} {equals} {value} COLLATE {collate}"
        for (name, collation), value in zip(table.key.items(), values, strict=True)
        for collate in (quoted(collation), "BINARY")
    )
    return f"EXISTS (SELECT 1 FROM {quoted(table.name)} AS t WHERE {' AND '.join(terms)})"


def _has_same_key(key: Mapping[str, str]) -> str:
    return " AND ".join(f"old.{column} IS new.{column} COLLATE BINARY" for column in map(quoted, key))


def _after(table: Table, operation: str) -> str:
    """Return a trigger that logs the change. An update of the key is logged as a delete and an insert."""
    same_key = _has_same_key(table.key)

    def log(logged_operation: str, row: str, condition: str = "1") -> str:
        # Foreign key actions run before any AFTER trigger, and triggers on the affected rows can undo this change.
        # Several rows may have a NULL key, so finding one does not mean that a delete was undone.
        values = [f"{row}.{quoted(name)}" for name in table.key]
        is_undone = (
            _exists(table, "=", values) if logged_operation == "delete" else f"NOT {_exists(table, 'IS', values)}"
        )
        entry = f"{string_literal(table.name)}, '{logged_operation}', {_encode(values)}"
        return f"{_doubt(table.name, f'{condition} AND {is_undone}')} {APPEND} SELECT {entry} WHERE {condition};"

    if operation == "update":
        key_changed = f"NOT ({same_key})"
        body = log("update", "new", same_key) + log("delete", "old", key_changed) + log("insert", "new", key_changed)
    else:
        body = log(operation, "new" if operation == "insert" else "old")
    return f"AFTER {operation.upper()} ON {quoted(table.name)} BEGIN {body} {_trim()} END"


def _doubt(table: str, condition: str, kind: str = f"'{DOUBT}'") -> str:
    return f"{APPEND} SELECT '{LOG}', {kind}, {string_literal(table)} WHERE {condition};"


def _trim() -> str:
    # The oldest entry that is kept is the position of a watch that is KEPT changes behind.
    return f"DELETE FROM {LOG} WHERE seq > 0 AND seq < (SELECT max(seq) FROM {LOG}) - {KEPT};"
