"""Generates the SQL for the change log that `dbaccessor.client.aio.watch` reads, and for its triggers. No I/O.

SQLite fires a table's newest trigger first. Ours must be the newest, because another trigger could change the row again
before ours runs, or skip ours with RAISE(IGNORE). A new schema object gets the highest rowid in `sqlite_schema`, so we
create an empty index on the log, the *mark*, right after our triggers. A trigger that comes after the mark is either
newer than ours, or one of ours that a migration has dropped and recreated.

REPLACE deletes conflicting rows without firing a trigger. Our BEFORE trigger therefore notes the keys of those rows in
*pending* entries, and the AFTER trigger logs a delete for each row that is gone. Pending entries have negative sequence
numbers, so no watch reads them.

The triggers and the log are stored in the database, so their names and the key format must not change.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from dbaccessor.client.aio import conflicts
from dbaccessor.client.aio.conflicts import Table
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
_IS_TRIGGER: Final = "type = 'trigger'"
_IS_UNIQUE_INDEX: Final = "substr(sql, 1, 13) = 'CREATE UNIQUE'"


class Triggers(enum.Enum):
    """The state of a table's change-log triggers."""

    CURRENT = "current"
    SLOW = "slow"  # The triggers are current, but the mark must move to the end of the schema.
    OUTDATED = "outdated"  # The log is complete so far, but the triggers must be recreated.
    BROKEN = "broken"  # Changes may be missing from the log.


def mark(table: str) -> str:
    return f"{LOG}_mark_{table}"


def trigger_names(table: str) -> list[str]:
    """Return the names of the AFTER triggers, and then those of the BEFORE triggers."""
    return [f"{LOG}_{time}{operation}_{table}" for time in ("", "before_") for operation in OPERATIONS]


def objects(table: str, is_relevant: str = f"{_IS_TRIGGER} OR {_IS_UNIQUE_INDEX}") -> str:
    """Return the FROM and WHERE clauses that find the table's mark, its triggers and its explicit unique indexes."""
    return (
        f"FROM sqlite_schema WHERE (tbl_name = {string_literal(table)} COLLATE NOCASE AND ({is_relevant}))"
        f" OR (type = 'index' AND name = {string_literal(mark(table))})"
    )


def state_query(table: str) -> str:
    """Return the query whose only value `judge` takes."""
    newer = f"SELECT count(*) FROM sqlite_schema WHERE rowid > o.position AND tbl_name <> '{LOG}'"
    details = f"json(iif(tbl_name = '{LOG}', json_array(sql, ({newer})), NULL))"
    return (
        f"SELECT json_group_array(json_array(position, type, name, {details})) AS state"
        f" FROM (SELECT rowid AS position, type, name, tbl_name, sql {objects(table)}) AS o"
    )


def judge(table: str, state: str) -> Triggers:
    """Return the state of a table's triggers, given the result of `state_query`."""
    rows = sorted(json.loads(state))
    order = [name for _, kind, name, details in rows if kind == "trigger" or details]
    own_triggers = trigger_names(table)
    if mark(table) not in order:
        is_released_form = order[-3:] == own_triggers[:3] and own_triggers[3] not in order
        return Triggers.OUTDATED if is_released_form else Triggers.BROKEN
    if not set(own_triggers) <= set(order[: order.index(mark(table))]):
        return Triggers.BROKEN
    sql, newer_objects = rows[-1][3] or (None, 0)
    if sql != _create_mark(table, (rowid for rowid, kind, *_ in rows[:-1] if kind == "index")):
        return Triggers.OUTDATED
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
        yield f"DELETE {_pending(table)}"
    yield _create_mark(table.name, (index.rowid for index in table.indexes if index.sql and index.rowid))


def _create_mark(table: str, index_rowids: Iterable[int]) -> str:
    """Return the mark's definition, which also records the unique indexes that the triggers know."""
    return f"CREATE INDEX {quoted(mark(table))} ON {LOG} (seq) WHERE 0 AND 'unique: {sorted(index_rowids)}'"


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
    """Return a trigger that notes conflicting rows, and logs a doubt if a newer trigger or unique index exists.

    It does so even for one that is dropped before any watch has seen it.
    """
    doubts = [_has_newer(table, objects(table.name))]
    kind = f"iif({_has_newer(table, objects(table.name, _IS_TRIGGER))}, '{DOUBT}', '{REPLACE_DOUBT}')"
    conditions = list(conflicts.conditions(table))
    sources = [_conflicting_row(table, operation, condition) for condition in conditions if operation != "delete"]
    body = ""
    if conditions and operation != "insert":  # The AFTER trigger logs the deletion of this key.
        is_deleted = "1" if operation == "delete" else f"NOT ({_has_same_key(table.key)})"
        body += f"DELETE {_pending(table)} AND {is_deleted} AND key = {_encode_key(table.key, 'old.')};"
    if sources:
        if has_unknown_values := conflicts.unknown_values(table):
            doubts.append(_droppable(table, f"SELECT {has_unknown_values}"))
        # Earlier entries remain after an upsert or an ignored row. Those of the other operation may still be needed,
        # because another trigger can update the table in the middle of an insert.
        body += f"DELETE {_pending(table)} AND operation = '{operation}' AND {_pending_row_exists(table)};"
    for source in sources:
        entry = f"(SELECT min(0, min(seq)) - 1 FROM {LOG}), {string_literal(table.name)}, '{operation}'"
        body += f"INSERT INTO {LOG} (seq, name, operation, key) SELECT {entry}, found {source};"
    has_work = [f"EXISTS (SELECT 1 {source})" for source in (*sources, _pending(table)) if conditions]
    return (
        f"BEFORE {operation.upper()} ON {quoted(table.name)} WHEN {' OR '.join(doubts + has_work)}"
        f" BEGIN {body} {_doubt(table.name, ' OR '.join(doubts), kind)} {_trim()} END"
    )


def _has_newer(table: Table, source: str) -> str:
    """Return a condition that holds unless the mark is the newest of these `objects`."""
    return f"(SELECT name {source} ORDER BY rowid DESC LIMIT 1) IS NOT {string_literal(mark(table.name))}"


def _conflicting_row(table: Table, operation: str, condition: str) -> str:
    """Return the FROM and WHERE clauses that yield, as `found`, the key of the other row that meets a condition."""
    own_row = "new" if operation == "insert" else "old"
    is_own_row = " AND ".join(f"{column} IS {own_row}.{column} COLLATE BINARY" for column in map(quoted, table.key))
    # A partial index may qualify its columns with the table's name, so the table has an alias only if it needs one.
    source = quoted(table.name) + (" AS t" if table.name in ("new", "old") else "")
    key = f"SELECT {_encode_key(table.key, '')} FROM {source} WHERE {condition} AND NOT ({is_own_row}) LIMIT 1"
    return f"FROM (SELECT {_droppable(table, key)} AS found) WHERE found IS NOT NULL"


def _droppable(table: Table, query: str) -> str:
    """Return the query as a scalar subquery that stays valid after DROP COLUMN, which SQLite would otherwise refuse.

    A name that no longer exists resolves to a placeholder in an outer query. That is 0, because `unknown_values` looks
    for NULL.
    """
    placeholders = ", ".join(f"0 AS {quoted(column.name)}" for column in conflicts.named_columns(table)) or "1"
    for alias in ("new", quoted(table.name)):
        query = f"SELECT ({query}) FROM (SELECT {placeholders}) AS {alias}"
    return f"({query})"


def _pending(table: Table) -> str:
    """Return the FROM and WHERE clauses that find the table's pending entries."""
    return f"FROM {LOG} WHERE seq < 0 AND name = {string_literal(table.name)}"


def _pending_row_exists(table: Table) -> str:
    def value(number: int) -> str:
        is_blob, item = (f"json_extract({LOG}.key, '$[{2 * number + offset}]')" for offset in (0, 1))
        return f"iif({is_blob}, unhex({item}), {item})"

    return _exists(table, "IS", [value(number) for number in range(len(table.key))])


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


def _encode_key(key: Mapping[str, str], prefix: str) -> str:
    return _encode([prefix + quoted(name) for name in key])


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
    if any(conflicts.conditions(table)):
        # A delete does this too, because a cascade from the replaced row can delete the one that is being updated.
        replaced = f"{_pending(table)} AND NOT {_pending_row_exists(table)}"
        body = f"{APPEND} SELECT name, 'delete', key {replaced} GROUP BY key; DELETE {replaced}; {body}"
    return f"AFTER {operation.upper()} ON {quoted(table.name)} BEGIN {body} {_trim()} END"


def _doubt(table: str, condition: str, kind: str = f"'{DOUBT}'") -> str:
    return f"{APPEND} SELECT '{LOG}', {kind}, {string_literal(table)} WHERE {condition};"


def _trim() -> str:
    # The oldest entry that is kept is the position of a watch that is KEPT changes behind.
    return f"DELETE FROM {LOG} WHERE seq > 0 AND seq < (SELECT max(seq) FROM {LOG}) - {KEPT};"
