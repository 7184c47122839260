"""The connection and cursor for the `like_sqlite3` option, on which `dbaccessor.sqlite3` is built.

They override only the behaviour in which `dbaccessor.dbapi` differs from sqlite3. docs/reference/sqlite-differences.md
lists the remaining differences.
"""

from dbaccessor.dbapi.stand_in.connection import Connection
from dbaccessor.dbapi.stand_in.cursor import Cursor

__all__ = ["Connection", "Cursor"]
