"""Recognizes a running member that this version must not work with, because it is too old. Pure."""

from __future__ import annotations

from dbaccessor.network.handshake import Answer
from dbaccessor.support import compatible_versions


def find_problem(answer: Answer, has_parts: bool = False) -> str | None:
    """Return why the responding member's node must not be used, worded to follow the member's name, or None.

    `has_parts` says whether the cluster has stored a transaction in parts.
    """
    if not answer.running:
        return None
    if not compatible_versions.is_supported(answer.version):
        return compatible_versions.too_old(answer.version)
    if has_parts and not compatible_versions.reads_parts(answer.version):
        return compatible_versions.lacks_parts(answer.version)
    return None
