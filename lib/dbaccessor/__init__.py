"""An embedded, replicated SQLite that heals itself: one Dqlite node on each machine, owned by one worker.

Programs import what they need from here; docs/how-to/use-from-python.md begins with five lines.

To read the code, begin with `dbaccessor.member.policy.decide`: it decides what the node does, and
`dbaccessor.member.worker` does it. CONTRIBUTING.md says what each folder is about, and which others it may import.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dbaccessor.accessor import DbAccessor
    from dbaccessor.client.aio.database import Database
    from dbaccessor.client.aio.transaction import Transaction
    from dbaccessor.client.connectors import OutsideConnector
    from dbaccessor.client.local_reads.levels import one_proof, read_barrier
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
    "read_barrier",
]

# The module that defines each exported name. Names that are missing here are in `dbaccessor.errors`.
_HOMES = {
    "Database": "dbaccessor.client.aio.database",
    "DbAccessor": "dbaccessor.accessor",
    "Keyring": "dbaccessor.network.tls.tls_contexts",
    "OutsideConnector": "dbaccessor.client.connectors",
    "Result": "dbaccessor.dqlite.protocol.results",
    "Row": "dbaccessor.sql.rows",
    "Rows": "dbaccessor.sql.rows",
    "Transaction": "dbaccessor.client.aio.transaction",
    "close_all": "dbaccessor.standalone.program.clusters",
    "connect": "dbaccessor.dbapi.connecting",
    "connect_async": "dbaccessor.dbapi.connecting",
    "one_proof": "dbaccessor.client.local_reads.levels",
    "read_barrier": "dbaccessor.client.local_reads.levels",
}


def __getattr__(name: str) -> object:
    """Load each name on its first use, so that importing this package loads neither the C library nor asyncio."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_HOMES.get(name, "dbaccessor.errors")), name)
