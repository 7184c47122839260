"""Maps SQLite connections to clients, so that a statement can be interrupted when its client disconnects.

A client passes its random token to an SQL function (`dbaccessor.dqlite.workarounds.interrupts`), and `sqlite_hooks`
hands it to this module. All methods run on the node's threads.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: `abandoned_statements` and `client_connections` are removed
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from ctypes import CFUNCTYPE, c_int, c_uint, c_void_p
from typing import Final

from dbaccessor.unpatched import abandoned_statements, autocommit_flag
from dbaccessor.unpatched.client_connections import CONNECTIONS
from dbaccessor.unpatched.sqlite_api import SqliteApi

_TRACE_CLOSE: Final = 8


class ClientTokens:
    """The tokens of the open connections. A connection is identified by its address, `db`.

    `abandoned` holds the connections that are being interrupted and must no longer commit.
    """

    def __init__(self, sqlite: SqliteApi) -> None:
        self.abandoned: set[int] = set()
        self._sqlite = sqlite
        self._tokens: dict[int, int] = {}
        self._is_autocommit = autocommit_flag.find_reader(sqlite.library)
        self._on_close = CFUNCTYPE(c_int, c_uint, c_void_p, c_void_p, c_void_p)(self._remove)

    def add_reader(self, db: int, token: int) -> None:
        self._add(db, token, lambda: self._sqlite.interrupt(db), writes=False)

    def add_writer(self, db: int, token: int) -> None:
        repeats = itertools.count()

        def interrupt() -> None:
            if next(repeats) < abandoned_statements.WRITER_GRACE_REPEATS:
                return
            # The order matters. A COMMIT that has already passed the commit hook has set autocommit, which stays set
            # until its checkpoint is over. Any later COMMIT is rolled back, and so has no checkpoint.
            self.abandoned.add(db)
            if self._is_autocommit is not None and not self._is_autocommit(db):
                self._sqlite.interrupt(db)

        self._add(db, token, interrupt, writes=True)

    def _add(self, db: int, token: int, interrupt: Callable[[], None], *, writes: bool) -> None:
        if token and db not in self._tokens:
            self._sqlite.trace_v2(db, _TRACE_CLOSE, self._on_close, None)
            self._tokens[db] = token
            abandoned_statements.add(token, interrupt)
            CONNECTIONS.add(db, token, writes=writes)

    def _remove(self, _event: int, _context: int, db: int, _unused: int) -> int:
        """SQLite calls this when the connection closes."""
        abandoned_statements.remove(self._tokens.pop(db, 0))
        CONNECTIONS.remove(db)
        self.abandoned.discard(db)
        return 0
