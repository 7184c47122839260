"""The oldest release that may run at the same time as this one, and the messages that refuse an older one."""

from __future__ import annotations

import re
from typing import Final

OLDEST: Final = "0.11.0"
FIRST_WITH_PARTS: Final = "0.12.0"
REMEDY: Final = "stop all members, upgrade them, and start them again"


def is_supported(version: str, oldest: str = OLDEST) -> bool:
    """Return whether a process that reports this version may work with this one. An old one may report ""."""
    return _numbers(version) >= _numbers(oldest)


def reads_parts(version: str) -> bool:
    """Return whether this version can read a raft log in which a transaction consists of several entries."""
    return is_supported(version, FIRST_WITH_PARTS)


def lacks_parts(version: str) -> str:
    """Return the problem with a version that can't, worded to follow the name of whatever runs it."""
    return f"runs {version}, but the cluster has stored a large transaction that needs {FIRST_WITH_PARTS} or later"


def too_old(version: str) -> str:
    """Return the problem with this unsupported version, worded to follow the name of whatever runs it."""
    return f"runs {version or 'an old version'}, but a rolling upgrade needs {OLDEST} or later"


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3])
