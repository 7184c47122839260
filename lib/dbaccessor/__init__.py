"""An embedded, replicated SQLite that heals itself: one Dqlite node in this process, owned by one worker.

Programs import what they need from here; docs/how-to/embed-dbaccessor.md has a complete service.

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
    from dbaccessor.errors import (
        ConstraintFailed,
        DbAccessorError,
        Indefinite,
        NotLeader,
        NotReady,
        Overloaded,
        Refused,
    )
    from dbaccessor.tls.tlscontext import Keyring

__all__ = [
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
    "Transaction",
]

# The module that defines each exported name. Names that are missing here are in `dbaccessor.errors`.
_HOMES = {
    "Database": "dbaccessor.database.database",
    "DbAccessor": "dbaccessor.accessor",
    "Keyring": "dbaccessor.tls.tlscontext",
    "OutsideConnector": "dbaccessor.database.connectors",
    "Transaction": "dbaccessor.database.transaction",
}


def __getattr__(name: str) -> object:
    """Load each name on its first use, so that importing this package loads neither the C library nor asyncio."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_HOMES.get(name, "dbaccessor.errors")), name)
