"""Prevents one caller's `last_insert_rowid()` and `changes()` from leaking to the next on a pooled connection.

Once a client has called FUNCTION on a connection, the node sets its rowid to 0 at the end of each transaction, and
before each write of a shared commit. That costs no request, and also covers triggers, and the rowid that the node
reports after an insert into a WITHOUT ROWID table.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Final

from dbaccessor.sql.internal_tables import MARKS
from dbaccessor.sql.tokens import Token

ROWID: Final = "LAST_INSERT_ROWID"
CHANGES: Final = "CHANGES"
TOTAL_CHANGES: Final = "TOTAL_CHANGES"
# Sets the connection's last_insert_rowid() to its argument.
FUNCTION: Final = "ha_controller_set_rowid"
SET_ROWID: Final = f"SELECT {FUNCTION}(?) WHERE last_insert_rowid() = 0"
# Sets it to 0, unless a trigger, view or default may read it. Returns the value if it was kept, or NULL if cleared.
CLEAR_UNREAD_ROWID: Final = (
    "SELECT CASE WHEN last_insert_rowid() = 0 OR EXISTS (SELECT 1 FROM (SELECT sql FROM main.sqlite_schema UNION ALL"
    " SELECT sql FROM temp.sqlite_schema) WHERE sql LIKE '%last_insert_rowid%')"
    f" THEN last_insert_rowid() ELSE {FUNCTION}(0) END AS kept"
)
CLEAR_ROWID: Final = f"SELECT {FUNCTION}(0)"
READ_ROWID: Final = "SELECT last_insert_rowid()"
CLEAR_CHANGES: Final = f"DELETE FROM {MARKS} WHERE 0"
# This counts other callers' changes too, so only the difference between two results in one transaction is meaningful.
READ_POOLED_TOTAL: Final = "SELECT total_changes() AS of_pooled_connection"
# Why a task cannot read a counter that it shares with other tasks.
UNSET_REASONS: Final = {
    ROWID: "no insert in this transaction has set it: insert the row in the same transaction, or use RETURNING",
    CHANGES: "no write in this transaction has set it: run the write in the same transaction, or use rows_affected",
    TOTAL_CHANGES: "tasks share their connections: add up rows_affected instead",
}


def called_by(tokens: Sequence[Token]) -> frozenset[str]:
    """Return the counters that the statement's own text reads when it runs."""
    return frozenset() if _is_stored(tokens) else frozenset(name.text.upper() for name, _ in calls(tokens))


def calls(tokens: Sequence[Token]) -> Iterator[tuple[Token, Token]]:
    """Yield the name and the closing parenthesis of each call of a counter. The name may be quoted."""
    for at, (name, opening) in enumerate(itertools.pairwise(tokens)):
        if opening.text == "(" and name.text.upper() in UNSET_REASONS:
            # SQLite also accepts f(*), f(ALL) and f(DISTINCT) as calls without arguments.
            rest = [token for token in tokens[at + 2 : at + 4] if token.text not in ("*", "ALL", "DISTINCT")]
            if rest and (rest[0].kind, rest[0].text) == ("other", ")"):
                yield name, rest[0]


def describe_unavailable(counter: str, reason: str) -> str:
    return f"{counter.lower()}() is not available because {reason}"


def _is_stored(tokens: Sequence[Token]) -> bool:
    """Return whether the statement is a definition that runs none of its expressions, unlike CREATE TABLE AS."""
    is_table = any(token.is_word("TABLE") for token in tokens[1:3])
    has_query = is_table and any(token.is_word("AS") and not token.depth for token in tokens)
    return tokens[0].is_word("CREATE", "ALTER") and not has_query
