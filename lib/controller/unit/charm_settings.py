"""The file through which the charm passes job settings, secrets and proxy variables to controllerd."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.support import decoding

FILE_NAME: Final = "job-settings.json"


class CharmSettings(msgspec.Struct, frozen=True):
    """The job settings from the charm.

    `settings` is keyed by job, then by setting. `secrets` holds the keys of the Juju secret: `census-token` is the
    `token` of the `census` job. `proxy` holds environment variables, such as `https_proxy`.
    """

    settings: dict[str, dict[str, str]] = {}
    secrets: dict[str, str] = {}
    proxy: dict[str, str] = {}

    def __repr__(self) -> str:
        return "CharmSettings(…)"  # Keep the values out of logs.


def read(state_dir: Path) -> CharmSettings:
    """Return the settings, which are empty if the file does not exist. Raises OSError and msgspec.DecodeError."""
    try:
        return decoding.from_json((state_dir / FILE_NAME).read_bytes(), CharmSettings)
    except FileNotFoundError:
        return CharmSettings()
