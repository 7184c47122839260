"""An embedded, replicated, self-healing SQLite: one Dqlite node per machine, each owned by one worker.

The public API is `__all__`, plus that of `dbapi`, `sqlite3`, `schema`, `ownconf`, `process` and `testing`. See
docs/how-to/use-from-python.md to get started, and ARCHITECTURE.md for a tour of the code.

PYTEST_DONT_REWRITE keeps pytest from warning if this package, which has a plugin, was imported before it started.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dbaccessor.accessor import DbAccessor
    from dbaccessor.client.aio.batch_writer import Batch
    from dbaccessor.client.aio.database import Database
    from dbaccessor.client.aio.transaction import Transaction
    from dbaccessor.client.aio.watch import Change, Watch
    from dbaccessor.client.connectors import OutsideConnector
    from dbaccessor.client.local_reads.freshness import read_barrier
    from dbaccessor.dbapi.conflicts import retry_conflicts
    from dbaccessor.dbapi.connecting import connect, connect_async
    from dbaccessor.dqlite.protocol.results import Result
    from dbaccessor.errors import (
        ChangesMissed,
        ConstraintFailed,
        DbAccessorError,
        Indefinite,
        NotLeader,
        NotReady,
        Overloaded,
        Refused,
    )
    from dbaccessor.network.tls.tls_contexts import Keyring
    from dbaccessor.sql.rows import Row, Rows
    from dbaccessor.standalone.program.clusters import close_all
    from dbaccessor.standalone.settings import Options

__version__ = "0.12.0"

__all__ = [
    "Batch",
    "Change",
    "ChangesMissed",
    "ConstraintFailed",
    "Database",
    "DbAccessor",
    "DbAccessorError",
    "Indefinite",
    "Keyring",
    "NotLeader",
    "NotReady",
    "Options",
    "OutsideConnector",
    "Overloaded",
    "Refused",
    "Result",
    "Row",
    "Rows",
    "Transaction",
    "Watch",
    "close_all",
    "connect",
    "connect_async",
    "read_barrier",
    "retry_conflicts",
]

# The module that defines each exported name. Names that are not listed here are in `dbaccessor.errors`.
_DEFINING_MODULES = {
    "Batch": "dbaccessor.client.aio.batch_writer",
    "Change": "dbaccessor.client.aio.watch",
    "Database": "dbaccessor.client.aio.database",
    "DbAccessor": "dbaccessor.accessor",
    "Keyring": "dbaccessor.network.tls.tls_contexts",
    "Options": "dbaccessor.standalone.settings",
    "OutsideConnector": "dbaccessor.client.connectors",
    "Result": "dbaccessor.dqlite.protocol.results",
    "Row": "dbaccessor.sql.rows",
    "Rows": "dbaccessor.sql.rows",
    "Transaction": "dbaccessor.client.aio.transaction",
    "Watch": "dbaccessor.client.aio.watch",
    "close_all": "dbaccessor.standalone.program.clusters",
    "connect": "dbaccessor.dbapi.connecting",
    "connect_async": "dbaccessor.dbapi.connecting",
    "read_barrier": "dbaccessor.client.local_reads.freshness",
    "retry_conflicts": "dbaccessor.dbapi.conflicts",
}

# A program may use these documented modules after a plain `import dbaccessor`.
_MODULES = ("accessor", "authority", "conf", "dbapi", "errors", "ownconf", "process", "schema", "sqlite3")


def _load(name: str) -> object:
    """Load each name on its first use, so that importing this package loads neither the C library nor asyncio."""
    if name in _MODULES:
        return importlib.import_module(f"{__name__}.{name}")
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_DEFINING_MODULES.get(name, "dbaccessor.errors")), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # A type checker would accept any misspelt name.
    __getattr__ = _load
