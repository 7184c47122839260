"""Recognizes a running member that this version must not work with, because it is too old or lacks the engine. Pure."""

from __future__ import annotations

from dbaccessor.network.handshake import Answer
from dbaccessor.support import compatible_versions


def find_problem(answer: Answer) -> str | None:
    """Return why the responding member's node must not be used, worded to follow the member's name, or None."""
    if not answer.running:
        return None
    if not answer.dqlite_id and not answer.version:
        # 0.10.0 tells an application neither its version nor its library. `BaseConnection.prepare` checks the latter.
        return None if answer.reports_stalls else compatible_versions.too_old("")
    if not compatible_versions.is_supported(answer.version):
        return compatible_versions.too_old(answer.version)
    return None if answer.can_shrink else compatible_versions.UNPATCHED
