"""DB-API 2.0 (PEP 249) for the replicated database: `dbaccessor.dbapi.connect(…)`. See docs/reference/dbapi.md."""

from __future__ import annotations

import datetime
import importlib
import sqlite3
from typing import TYPE_CHECKING

from dbaccessor.dbapi.connection import LEGACY_TRANSACTION_CONTROL, Connection
from dbaccessor.dbapi.cursor import Cursor
from dbaccessor.dbapi.exceptions import (
    CommitInDoubt,
    DatabaseError,
    DataError,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Unavailable,
    Warning,  # noqa: A004
)
from dbaccessor.sql.rows import Row

if TYPE_CHECKING:
    from dbaccessor.dbapi.connecting import connect

__all__ = [
    "BINARY",
    "DATETIME",
    "LEGACY_TRANSACTION_CONTROL",
    "NUMBER",
    "ROWID",
    "STRING",
    "Binary",
    "CommitInDoubt",
    "Connection",
    "Cursor",
    "DataError",
    "DatabaseError",
    "Date",
    "DateFromTicks",
    "Error",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "NotSupportedError",
    "OperationalError",
    "ProgrammingError",
    "Row",
    "Time",
    "TimeFromTicks",
    "Timestamp",
    "TimestampFromTicks",
    "Unavailable",
    "Warning",
    "apilevel",
    "connect",
    "paramstyle",
    "threadsafety",
]

apilevel = "2.0"
threadsafety = 2
paramstyle = "qmark"
# This process's SQLite, for frameworks that ask before they connect. The leader's is in `SELECT sqlite_version()`.
sqlite_version = sqlite3.sqlite_version
sqlite_version_info = sqlite3.sqlite_version_info

Binary = bytes
Date = datetime.date
Time = datetime.time
Timestamp = datetime.datetime
DateFromTicks = datetime.date.fromtimestamp
TimestampFromTicks = datetime.datetime.fromtimestamp
# SQLite values have types, but result columns do not, so these never appear in `Cursor.description`.
STRING = str
BINARY = bytes
NUMBER = float
DATETIME = datetime.datetime
ROWID = int
# These names, and the PARSE_… and SQLITE_… constants, come from sqlite3, so adapters and converters apply to both.
_SHARED = (
    "PrepareProtocol",
    "adapt",
    "adapters",
    "complete_statement",
    "converters",
    "register_adapter",
    "register_converter",
)


def TimeFromTicks(ticks: float) -> datetime.time:
    return TimestampFromTicks(ticks).time()


def __getattr__(name: str) -> object:
    """Load `connect` on its first use, so that connections and exceptions need only the standard library."""
    if name in _SHARED or name.startswith(("PARSE_", "SQLITE_")):
        return getattr(sqlite3, name)
    if name != "connect":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return importlib.import_module("dbaccessor.dbapi.connecting").connect
