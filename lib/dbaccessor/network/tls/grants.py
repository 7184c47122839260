"""Defines `tls/applications.json`, which specifies the database that each application's credential opens.

Each credential has its own authority, whose key was discarded after signing one certificate. The authority therefore
identifies the application, and names in the certificate are ignored. These authorities are not in ca.pem, because a
version without grant support would treat their certificates as those of ordinary clients.

A unit's file changes only in its own hooks, so it can be outdated after a revocation or a restore. A credential must
therefore also be listed in `TABLE`, in the controller database, which is replicated and restored with the data that it
protects. The file alone decides only until the charm or a restore has created that table.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, ClassVar, Final

import msgspec

from dbaccessor.support import decoding

log = logging.getLogger(__name__)

FILE_NAME: Final = "applications.json"
# The application that owns each database, for reports only. It is a separate file because a Grant allows no new field.
OWNERS_FILE_NAME: Final = "application-names.json"
TABLE: Final = "controller_database_credential"
CREATE_TABLE: Final = f"CREATE TABLE IF NOT EXISTS {TABLE} (digest TEXT NOT NULL PRIMARY KEY)"
# The size limit for any database (`dbaccessor.dqlite.workarounds.size_limits`).
MAX_MIB: Final = 5120


class Grant(msgspec.Struct, frozen=True, rename="kebab", forbid_unknown_fields=True):
    """One application's access to a database. `authority` is PEM. `max_connections` applies to each member."""

    database: str
    authority: str
    max_mib: Annotated[int, msgspec.Meta(ge=1, le=MAX_MIB)]
    max_connections: int

    is_read_only: ClassVar[bool] = False


def digest(database: str, authority: str) -> str:
    """Return the row of `TABLE` that lets this authority's credential open this database."""
    return hashlib.sha256(f"{database}\n{authority}".encode()).hexdigest()


def render(grants: Iterable[Grant]) -> bytes:
    return msgspec.json.encode(list(grants))


def read_owners(directory: Path) -> dict[str, str]:
    """Return the applications' names by database, or nothing if the file is missing or unparsable."""
    try:
        return decoding.from_json((directory / OWNERS_FILE_NAME).read_bytes(), dict[str, str])
    except (OSError, msgspec.DecodeError):
        return {}


def read(directory: Path) -> tuple[Grant, ...]:
    """Return the grants in this directory. A missing or unparsable file grants nothing."""
    path = directory / FILE_NAME
    try:
        return decoding.from_json(path.read_bytes(), tuple[Grant, ...])
    except FileNotFoundError:
        return ()
    except (OSError, msgspec.DecodeError) as error:
        log.warning("no application can connect until the charm's next hook replaces %s: %s", path, error)
        return ()
