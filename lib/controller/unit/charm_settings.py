"""The file in which the charm gives controllerd the settings, the secrets and the proxy of jobs."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.support import decoding

FILE_NAME: Final = "job-settings.json"


class CharmSettings(msgspec.Struct, frozen=True):
    """`settings` are by job, then by key. `secrets` has the keys of the Juju secret: `census-token` is `token` of the
    job `census`. `proxy` has environment variables, such as `https_proxy`.
    """

    settings: dict[str, dict[str, str]] = {}
    secrets: dict[str, str] = {}
    proxy: dict[str, str] = {}

    def __repr__(self) -> str:
        return "CharmSettings(…)"  # No value may reach a log.


def read(state_dir: Path) -> CharmSettings:
    """Return no values if there is no file. Raises OSError and msgspec.DecodeError."""
    try:
        return decoding.from_json((state_dir / FILE_NAME).read_bytes(), CharmSettings)
    except FileNotFoundError:
        return CharmSettings()
