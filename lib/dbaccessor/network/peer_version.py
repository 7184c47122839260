"""Recognizes a running member that this version must not work with, because it is too old. Pure."""

from __future__ import annotations

from dbaccessor.network.handshake import Answer
from dbaccessor.support import compatible_versions


def find_problem(answer: Answer) -> str | None:
    """Return why the responding member's node must not be used, worded to follow the member's name, or None."""
    if not answer.running or compatible_versions.is_supported(answer.version):
        return None
    return compatible_versions.too_old(answer.version)
