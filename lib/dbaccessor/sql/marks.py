"""The commit mark table, in which each write transaction records that it committed, and its SQL. No I/O.

A mark is a random id that the transaction inserts just before its COMMIT. It refers to an *anchor*: a committed mark
that the client has read earlier. The insert fails if the anchor is gone or the id already exists. Old marks are deleted
in order, so an id outlives its anchor and can only be committed once. See docs/contribute/client-internals.md.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from dbaccessor.sql.internal_tables import MARKS

# Returns 1 if the open transaction has anything to commit, and otherwise 0.
CHANGES_FUNCTION: Final = "ha_controller_has_changes"

KEPT = 10_000
# Delete old marks in batches of this size, because each deletion writes one more page.
_SURPLUS: Final = 500

# Without a rowid, an insert leaves last_insert_rowid() as it is. `changed` is NULL for a transaction that is void.
_CREATE: Final = (
    f"CREATE TABLE IF NOT EXISTS {MARKS} (mark_number INTEGER PRIMARY KEY, mark_id INTEGER NOT NULL, changed INTEGER,"
    " inserted INTEGER) WITHOUT ROWID"
)
NEWEST: Final = (
    f"SELECT mark_number, mark_id, (SELECT min(mark_number) FROM {MARKS}) FROM {MARKS} ORDER BY 1 DESC LIMIT 1"
)
LAST_COMMIT: Final = f"SELECT mark_id FROM {MARKS} WHERE changed IS NOT NULL ORDER BY mark_number DESC LIMIT 1"
# Returns the anchor's row and the mark's row, if they exist.
FIND: Final = (
    f"SELECT mark_id, changed, inserted FROM {MARKS} WHERE mark_number >= ?1"
    " AND (mark_id = ?3 OR mark_number = ?1 AND mark_id = ?2)"
)


class Anchor(NamedTuple):
    """A committed mark and the number of the oldest mark, as returned by NEWEST."""

    number: int
    id: int
    oldest: int


def _new_id() -> int:
    return int.from_bytes(os.urandom(8)) >> 1


def first() -> str:
    """Return the statements that create the table, and a mark that can be an anchor."""
    return f"{_CREATE}; INSERT OR IGNORE INTO {MARKS} VALUES (1, {_new_id()}, NULL, NULL)"


def unanchored() -> str:
    """Return the statements that mark a transaction whose outcome is never looked up, if it has changed anything.

    `PRAGMA data_version` and snapshots detect commits by their marks.
    """
    newest = f"(SELECT coalesce(max(mark_number), 0) FROM {MARKS})"
    has_surplus = f"(SELECT min(mark_number) FROM {MARKS}) < {newest} - {KEPT + _SURPLUS}"
    return (
        f"{_CREATE}; INSERT INTO {MARKS} SELECT {newest} + 1, {_new_id()}, 0, NULL WHERE {CHANGES_FUNCTION}();"
        f" DELETE FROM {MARKS} WHERE mark_number < iif({has_surplus}, {newest} - {KEPT}, 0)"
    )


@dataclass(frozen=True)
class Mark:
    """The unique row that a transaction inserts, so that its outcome can be looked up."""

    anchor: Anchor
    id: int = field(default_factory=_new_id)
    after: tuple[int, int, int] | None = None
    """The `key` of a mark that must be committed before this one, or in the same transaction."""

    @property
    def key(self) -> tuple[int, int, int]:
        """The values for FIND."""
        return self.anchor.number, self.anchor.id, self.id

    def insert(
        self,
        *,
        void: bool = False,
        changed: str = "changes()",
        inserted: str = "last_insert_rowid()",
        if_changed: bool = False,
    ) -> str:
        """Return the statements that insert the mark, with the counts of the statement before them.

        With `if_changed`, a transaction that has changed nothing gets no mark, because repeating it does no harm.
        """
        number, anchor_id, oldest = self.anchor
        is_anchored = f"max(mark_number = {number} AND mark_id = {anchor_id})"
        is_free = f"{is_anchored} AND NOT max(mark_id = {self.id})"
        if self.after is not None and not void:
            earlier = f"mark_number > {self.after[0]} AND mark_id = {self.after[2]} AND changed IS NOT NULL"
            is_free += f" AND EXISTS (SELECT 1 FROM {MARKS} WHERE {earlier})"
        both_marks = f"mark_number >= {number} AND mark_id IN ({anchor_id}, {self.id})"
        counts = "NULL, NULL" if void else f"{changed}, {inserted}"
        is_needed = f"{CHANGES_FUNCTION}()" if if_changed else "1"
        # INSERT … SELECT would open a savepoint. A full-text index then writes its pages, which overwrites changes().
        # So a mark that is not needed gets the number of the newest one, and that conflict skips it.
        sql = (
            f"INSERT INTO {MARKS} VALUES ((SELECT max(mark_number) + {is_needed} FROM {MARKS}),"
            f" (SELECT iif({is_free}, {self.id}, NULL) FROM {MARKS} WHERE {both_marks}), {counts})"
        )
        if if_changed:
            sql += " ON CONFLICT DO NOTHING"
        if number - oldest > KEPT + _SURPLUS:
            sql += f"; DELETE FROM {MARKS} WHERE mark_number < {number - KEPT} AND {is_needed}"
        return sql
