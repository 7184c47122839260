"""Keeps a result with many columns, or with long column names, from damaging the node.

A connection's response buffer begins as one page of memory. The node clears the header of a row before it makes room
for it (`tuple_encoder__init`), and a row may begin in the page's last word. With more than 16 columns, the header is
longer than a word, and the node overwrites its heap. The buffer never shrinks, and rows begin only in its first page.
So before a connection's first wide result, the client requests a response that is larger than a page.

Each part of a result begins with the column names. If they fill its 4 KiB, the node repeats a part without rows
forever, and never releases the statement's locks. Only the node knows what `*` stands for. So before such a statement,
the client asks the node for the names, through an SQL function that our members add.

Both requests see the same schema (`dbaccessor.dqlite.protocol.pipeline`). Only a group commit asks before its
transaction, so a table that is widened in between escapes the check.

Versions: all
Test: tests/functional/dbaccessor/dbapi/test_limits.py
Remove when: the library makes room for a row's header first, and puts at least one row into each part of a result
"""

from __future__ import annotations

import bisect
import enum
from collections.abc import Iterable, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.sql.tokens import Token, split

# Takes a statement, and returns its column names with NUL between them. Returns NULL if the statement has an error.
FUNCTION: Final = "ha_controller_columns"
# Reading sqlite_schema makes SQLite notice what other connections have changed.
QUERY: Final = f"SELECT {FUNCTION}(?), (SELECT 1 FROM sqlite_schema)"
# With a second argument, the function returns the columns' declared types. The schema's version follows them.
TYPES_QUERY: Final = (
    f"SELECT {FUNCTION}(?, 1), schema_version, (SELECT 1 FROM sqlite_schema) FROM pragma_schema_version"
)
# The node's machine may have pages of up to 64 KiB.
ENLARGE: Final = "SELECT zeroblob(65536)"
# A row's header has four bits for each column, so this many fit into one word.
_MAX_NARROW_COLUMNS: Final = 16
# Each name takes at least 8 bytes. With the 16 bytes before them, they must be shorter than the smallest page.
MAX_COLUMNS: Final = 500
_MAX_NAMES_BYTES: Final = 8 * MAX_COLUMNS
_AFTER_COLUMNS: Final = ("FROM", "WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "UNION", "EXCEPT", "INTERSECT")


class Width(enum.Enum):
    """What a statement's text reveals about the number of its columns and the length of their names."""

    FITS = "fits"
    MANY = "many"  # The names fit, but the rows need ENLARGE. The next two need it as well.
    UNKNOWN = "unknown"
    EXCEEDS = "exceeds"


def estimate(sql: str, keyword: str, tokens: Sequence[Token]) -> Width:
    """Estimate the width of the result columns that follow `keyword`, which is SELECT, VALUES or RETURNING."""
    names = []
    is_known = True
    for column in filter(None, _result_columns(keyword, tokens)):
        if keyword == "VALUES":
            names.append("column0000")
        elif len(column) > 2 and column[-2].is_word("AS"):
            names.append(column[-1].text)
        else:
            # SQLite names an expression by its text, with any comment that follows it.
            after = bisect.bisect_left(tokens, column[-1].end, key=lambda token: token.start)
            names.append(sql[column[0].start : tokens[after].start if after < len(tokens) else None].rstrip())
            is_known = is_known and (column[-1].kind, column[-1].text) != ("other", "*")
            # A rowid gets the name of the table's INTEGER PRIMARY KEY.
            is_known = is_known and not any(token.text.upper() in ("ROWID", "_ROWID_", "OID") for token in column)
    if not _fit(names):
        return Width.EXCEEDS
    if not is_known:
        return Width.UNKNOWN
    return Width.FITS if len(names) <= _MAX_NARROW_COLUMNS else Width.MANY


def narrow(sql: str, described: bytes | None, *, is_query: bool) -> tuple[str, tuple[str, ...] | None]:
    """Return the statement to send. If its columns got short names, also return their real names. Raises Refused.

    `described` is the node's response to QUERY.
    """
    names = decode(described)
    if _fit(names):
        return sql, None
    if len(names) > MAX_COLUMNS:
        raise errors.Refused(f"the result has {len(names)} columns, but at most {MAX_COLUMNS} are supported")
    if not is_query:
        raise too_long()
    short_names = ", ".join(f"c{n}" for n in range(len(names)))
    return f"WITH wide_result({short_names}) AS ({sql[: split(sql)[-1].end]}) SELECT * FROM wide_result", names


def decode(described: bytes | None) -> tuple[str, ...]:
    """Return the names or types in a value of FUNCTION. A statement with an error has none."""
    return () if described is None else tuple(described.decode(errors="replace").split("\0"))


def too_long() -> errors.Refused:
    return errors.Refused(f"the column names total more than {_MAX_NAMES_BYTES} bytes; use AS to shorten them")


def _fit(names: Iterable[str]) -> bool:
    return sum(len(name.encode()) // 8 * 8 + 8 for name in names) <= _MAX_NAMES_BYTES


def _result_columns(keyword: str, tokens: Sequence[Token]) -> list[list[Token]]:
    """Return the tokens of each result column of the outermost SELECT, of RETURNING, or of the first row of VALUES."""
    begin = next((i for i, t in enumerate(tokens) if t.is_word(keyword) and t.depth == 0), len(tokens) - 1)
    depth = 1 if keyword == "VALUES" else 0
    columns: list[list[Token]] = [[]]
    before = tokens[begin]
    for token in tokens[begin + 1 :]:
        is_end = token.depth == 0 and token.is_word(*_AFTER_COLUMNS) and not before.is_word("DISTINCT")
        if token.depth < depth or is_end:
            break
        if token.text == "," and token.depth == depth and token.kind == "other":
            columns.append([])
        else:
            columns[-1].append(token)
        before = token
    return columns
