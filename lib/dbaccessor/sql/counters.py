"""Prevents one caller's `last_insert_rowid()` and `changes()` from leaking to the next on a pooled connection.

Once a client has called FUNCTION on a connection, the node sets its rowid to 0 at the end of each transaction, and
before each write of a shared commit. That costs no request, and also covers triggers, and the rowid that the node
reports after an insert into a WITHOUT ROWID table.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

from dbaccessor.sql.internal_tables import MARKS
from dbaccessor.sql.tokens import Token

ROWID: Final = "LAST_INSERT_ROWID"
CHANGES: Final = "CHANGES"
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


def called_by(tokens: Sequence[Token]) -> frozenset[str]:
    """Return which of ROWID and CHANGES the statement calls."""
    names = frozenset(name.text.upper() for name, after in itertools.pairwise(tokens) if after.text == "(")
    return names & {ROWID, CHANGES}
