"""Identifies a file's type from its first bytes, so that a command that rejects it can suggest the right one."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

_HEAD_BYTES: Final = 1024
_SQLITE: Final = b"SQLite format 3\0"
_TAR: Final = re.compile(rb".{257}ustar", re.DOTALL)
_COMPRESSED: Final = (b"\x1f\x8b", b"BZh", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd", b"PK\3\4")  # gzip, bzip2, xz, zstd, zip.
_SQL: Final = re.compile(rb"(\xef\xbb\xbf)?\s*(--|/\*|(PRAGMA|BEGIN|CREATE|INSERT|DROP)\b)", re.IGNORECASE)

# The marker file that `redirect` writes is a SQLite file. Its text may differ between versions, so it is identified by
# its application id.
MARKER_APPLICATION_ID: Final = b"dbAc"
_APPLICATION_ID_OFFSET: Final = 68

_MARKER: Final = (
    "is only a marker for a database on a cluster and contains no data: get the data with `dbaccessor export`"
)
_EMPTY: Final = "is empty: check the command that wrote or downloaded it"
_DUMP: Final = "is SQL text: convert it with `sqlite3 NEW_FILE < FILE`, then pass the new file to `dbaccessor import`"


def why_no_database(path: Path) -> str | None:
    """Return why the file is not a SQLite database, or None if it is one.

    The phrase is meant to follow the file's name. Raises OSError.
    """
    head = _read_head(path)
    if head.startswith(_SQLITE):
        return _MARKER if _is_marker(head) else None
    if _TAR.match(head):
        return "is a tar archive: if it is a backup, use `dbaccessor restore`"
    if head.startswith(_COMPRESSED):
        return "is compressed: decompress it first, or use `dbaccessor restore` if it is a backup"
    return _describe_empty_or_dump(head) or "is not a SQLite file, or is encrypted: check that it is the right file"


def why_no_backup(path: Path) -> str | None:
    """Return why the file is not a backup, or None if its type is not recognized.

    The phrase is meant to follow the file's name. Raises OSError.
    """
    head = _read_head(path)
    return "is a SQLite file: use `dbaccessor import`" if head.startswith(_SQLITE) else _describe_empty_or_dump(head)


def is_sqlite(path: Path) -> bool:
    """Return whether the file has a SQLite header. Raises OSError."""
    return _read_head(path).startswith(_SQLITE)


def is_marker(path: Path) -> bool:
    """Return whether the file is a marker that `redirect` wrote. Raises OSError."""
    return _is_marker(_read_head(path))


def _is_marker(head: bytes) -> bool:
    return head.startswith(MARKER_APPLICATION_ID, _APPLICATION_ID_OFFSET)


def _describe_empty_or_dump(head: bytes) -> str | None:
    if not head:
        return _EMPTY
    return _DUMP if _SQL.match(head) else None


def _read_head(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(_HEAD_BYTES)
