"""An embedded, replicated SQLite that heals itself: one Dqlite node on each machine, owned by one worker.

Programs import what they need from here; docs/how-to/use-from-python.md begins with five lines.

To read the code, begin with `dbaccessor.policy.decide`: it decides what the node does, and `dbaccessor.member.worker`
does it. CONTRIBUTING.md says what each folder is about, and which others it may import.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dbaccessor.accessor import DbAccessor
    from dbaccessor.database.connectors import OutsideConnector
    from dbaccessor.database.database import Database
    from dbaccessor.database.transaction import Transaction
    from dbaccessor.dbapi.connecting import connect, connect_async
    from dbaccessor.dqlite.results import Result
    from dbaccessor.dqlite.rows import Row, Rows
    from dbaccessor.embedded.clusters import close_all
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
    from dbaccessor.localreads.levels import one_proof
    from dbaccessor.tls.handshake import Keyring

__version__ = "0.5.0"

__all__ = [
    "ChangesMissed",
    "ConstraintFailed",
    "Database",
    "DbAccessor",
    "DbAccessorError",
    "Indefinite",
    "Keyring",
    "NotLeader",
    "NotReady",
    "OutsideConnector",
    "Overloaded",
    "Refused",
    "Result",
    "Row",
    "Rows",
    "Transaction",
    "close_all",
    "connect",
    "connect_async",
    "one_proof",
]

# The module that defines each exported name. Names that are missing here are in `dbaccessor.errors`.
_HOMES = {
    "Database": "dbaccessor.database.database",
    "DbAccessor": "dbaccessor.accessor",
    "Keyring": "dbaccessor.tls.handshake",
    "OutsideConnector": "dbaccessor.database.connectors",
    "Result": "dbaccessor.dqlite.results",
    "Row": "dbaccessor.dqlite.rows",
    "Rows": "dbaccessor.dqlite.rows",
    "Transaction": "dbaccessor.database.transaction",
    "close_all": "dbaccessor.embedded.clusters",
    "connect": "dbaccessor.dbapi.connecting",
    "connect_async": "dbaccessor.dbapi.connecting",
    "one_proof": "dbaccessor.localreads.levels",
}


def __getattr__(name: str) -> object:
    """Load each name on its first use, so that importing this package loads neither the C library nor asyncio."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_HOMES.get(name, "dbaccessor.errors")), name)
