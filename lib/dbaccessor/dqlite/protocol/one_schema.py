"""The requests that give a statement the newest schema, and a result's names, types and rows the same one.

Each connection of the node compiles statements with its cached schema. SQLite notices another connection's migration
only when a statement opens a table. That is too late in three cases:

- libdqlite has already taken the column names, so the rows of `SELECT *` get the names of the old table.
- The statement does not compile with the old schema, for example an INSERT with a value for a new column.
- The statement opens no table, like most pragmas, or the query of a view of constants.

So REFRESH goes before a statement, in the same round trip. Within a transaction, the schema then stays as it is.
A write transaction refreshes it in the request that takes the write lock, which saves a response.
Outside a transaction, a query whose columns depend on the schema runs between HOLD and RELEASE.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.dqlite.protocol import wire

Requests = tuple[bytes, ...]


def _requests(*statements: str) -> Requests:
    """Each statement gets its own request. In a request with several, libdqlite would wait for an open writer."""
    return tuple(wire.encode(wire.Request(wire.RequestType.EXEC_SQL, (0, sql))) for sql in statements)


REFRESH_SQL: Final = "SELECT 1 FROM sqlite_schema LIMIT 0"
REFRESH: Final = _requests(REFRESH_SQL)
LOCK_SQL: Final = f"BEGIN IMMEDIATE; {REFRESH_SQL}"
LOCK: Final = wire.encode(wire.Request(wire.RequestType.EXEC_SQL, (0, LOCK_SQL), mark=wire.LOCKS))
# Unlike BEGIN, a savepoint also works within a transaction.
HOLD: Final = _requests("SAVEPOINT one_schema", REFRESH_SQL)
RELEASE: Final = _requests("RELEASE one_schema")[0]
