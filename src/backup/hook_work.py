"""Applies the backup settings during a hook."""

from __future__ import annotations

import logging

import ops
from charmlibs import systemd

from backup import inventory, last_backup, s3_relation, schedule
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from options import Options

logger = logging.getLogger(__name__)


def sync(charm: ops.CharmBase, s3_library: object, options: Options) -> list[Problem | None]:
    """Update the S3 credentials, the schedule and the published list. Return any problems. Raises OSError."""
    detail = s3_relation.sync(charm, s3_library)
    notes = [Code.BACKUP_S3(detail=detail)] if detail else []
    try:
        schedule.apply(options.backups, charm.charm_dir, charm.unit.name)
    except systemd.SystemdError as error:
        logger.error("%s", error)
        notes.append(Code.BACKUPS_NOT_SCHEDULED(timer=schedule.TIMER))
    inventory.publish(charm)
    return [*notes, last_backup.failure_note()]
