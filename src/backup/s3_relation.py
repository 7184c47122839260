"""Stores the settings from the s3-credentials relation in a root-only file, and tests them when they change.

A scheduled backup needs this file, because it runs without Juju.
"""

from __future__ import annotations

import logging
import os
import time
from typing import Any

import msgspec
import ops

import paths
from backup import s3_settings
from backup.s3_settings import Access
from controller.unit.failure import Failure
from dbaccessor.support import files

logger = logging.getLogger(__name__)

ENDPOINT = "s3-credentials"
# The minimum time before a failed bucket is tested again, because each attempt can delay a hook by seconds.
RETRY_SECONDS = 60.0


def requirer(charm: ops.CharmBase) -> Any:
    """Return s3-integrator's requirer, which observes the relation, or None if there is no relation. Call this once."""
    if not charm.model.relations[ENDPOINT]:
        return None
    from object_storage import S3Requirer

    class Requirer(S3Requirer):
        def _on_relation_changed_event(self, event: ops.RelationChangedEvent) -> None:
            try:
                super()._on_relation_changed_event(event)
            except (ValueError, RecursionError, ops.ModelError) as error:  # `sync` reports what is missing.
                logger.warning("%s contains an invalid value: %s", ENDPOINT, type(error).__name__)

        def _on_secret_changed_event(self, _: ops.SecretChangedEvent) -> None:
            """Do nothing, because `sync` reads the secret."""

    return Requirer(charm, ENDPOINT)


def sync(charm: ops.CharmBase, library: Any) -> str | None:
    """Update the settings file. Return a note for the unit status, or None if there is no problem."""
    relation = next(iter(charm.model.relations[ENDPOINT]), None)
    problem_file = paths.S3_ACCESS.with_name("s3-problem")
    if relation is None or library is None:
        forget()
        return None
    paths.S3_ACCESS.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    try:
        # Avoid `get_storage_connection_info`, which converts a key such as 1e5 into a number.
        access = s3_settings.parse(library.fetch_relation_data([relation.id])[relation.id], os.environ)
    except (ValueError, ops.ModelError) as error:
        access = Access(problem=f"{relation.app.name}: {error}")
    if files.replace(paths.S3_ACCESS, msgspec.json.encode(access)) or not problem_file.exists():
        files.replace(problem_file, _try_out(access, charm.unit.name).encode())
    elif problem_file.read_text() and not 0 <= time.time() - problem_file.stat().st_mtime < RETRY_SECONDS:
        problem_file.write_text(_try_out(access, charm.unit.name))
    return f"cannot back up to S3: {problem}" if (problem := problem_file.read_text()) else None


def forget() -> None:
    for path in (paths.S3_ACCESS, paths.S3_ACCESS.with_name("s3-problem")):
        path.unlink(missing_ok=True)


def _try_out(access: Access, unit: str) -> str:
    """Test access to the bucket. Return the error message, or "" on success."""
    if access.problem:
        return access.problem
    from backup import s3

    try:
        with s3.open_bucket(access, in_hook=True) as bucket:
            bucket.check_permissions(f".probe-{unit.replace('/', '-')}")
    except Failure as error:
        return str(error)
    return ""
