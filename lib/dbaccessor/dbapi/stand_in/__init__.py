"""The connection and the cursor of the option `like_sqlite3`, on which `dbaccessor.sqlite3` builds.

They override only what `dbaccessor.dbapi` does in another way than sqlite3. docs/reference/sqlite-differences.md lists
what still differs.
"""

from dbaccessor.dbapi.stand_in.connection import Connection
from dbaccessor.dbapi.stand_in.cursor import Cursor

__all__ = ["Connection", "Cursor"]
