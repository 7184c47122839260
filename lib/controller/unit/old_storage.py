"""The directories under aside/ that hold an old storage volume's data, and whether the cluster was recovered from one.

The charm blocks a unit that has such a directory, until the operator moves it away or recovers from it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

PREFIX: Final = "storage-"
_RECOVERED: Final = "recovered"


def directories(state_dir: Path) -> list[Path]:
    return sorted((state_dir / "aside").glob(f"{PREFIX}*"))


def mark_recovered(state_dir: Path, source: Path) -> None:
    """Record that the cluster continues with the data in `source`, if that is in one of these directories."""
    for directory in directories(state_dir):
        if source.resolve().is_relative_to(directory.resolve()):
            (directory / _RECOVERED).touch(mode=0o600)


def is_recovered(directory: Path) -> bool:
    return (directory / _RECOVERED).exists()
