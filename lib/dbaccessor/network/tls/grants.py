"""Defines `tls/applications.json`, which says which database each application's credential opens.

Each credential has an authority of its own, whose key was discarded after it had signed one certificate. So the
authority identifies the application, and no name in a certificate counts. The authorities are not in ca.pem, because
a version that knows no grants would take their certificates for those of ordinary clients.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Final

import msgspec

from dbaccessor.support import decoding

log = logging.getLogger(__name__)

FILE_NAME: Final = "applications.json"
# The limit of every database (`dbaccessor.dqlite.workarounds.size_limits`).
MAX_MIB: Final = 5120


class Grant(msgspec.Struct, frozen=True, rename="kebab", forbid_unknown_fields=True):
    """One application's right to a database. `authority` is PEM. `max_connections` applies to each member."""

    database: str
    authority: str
    max_mib: Annotated[int, msgspec.Meta(ge=1, le=MAX_MIB)]
    max_connections: int


def render(grants: Iterable[Grant]) -> bytes:
    return msgspec.json.encode(list(grants))


def read(directory: Path) -> tuple[Grant, ...]:
    """Return the grants in this folder. A file that is missing or not understood grants nothing."""
    path = directory / FILE_NAME
    try:
        return decoding.from_json(path.read_bytes(), tuple[Grant, ...])
    except FileNotFoundError:
        return ()
    except (OSError, msgspec.DecodeError) as error:
        log.warning("no application can connect until the charm's next hook replaces %s: %s", path, error)
        return ()
