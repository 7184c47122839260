"""Applies the backup settings during a hook."""

from __future__ import annotations

import logging

import ops
from charmlibs import systemd

from backup import last_backup, s3_relation, schedule
from options import Options

logger = logging.getLogger(__name__)


def sync(charm: ops.CharmBase, s3_library: object, options: Options) -> str | None:
    """Update the S3 credentials and the backup schedule. Return any problems as a status note. Raises OSError."""
    notes = [s3_relation.sync(charm, s3_library)]
    try:
        schedule.apply(options.backups, charm.charm_dir, charm.unit.name)
    except systemd.SystemdError as error:
        logger.error("%s", error)
        notes.append(f"backups are not scheduled: see `systemctl status {schedule.TIMER}`")
    return "; ".join(note for note in (*notes, last_backup.failure_note()) if note)
