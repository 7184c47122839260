"""The create-backup and list-backups actions."""

from __future__ import annotations

import ops

from actions import results
from backup import archives, inventory
from controller.unit.failure import Failure


class BackupActions(ops.Object):
    """Handles the backup actions that don't modify the cluster's data. `UnitActions` handles restore-backup."""

    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "backup-actions")
        self._charm = charm
        self._unit = charm.unit.name

    def create_backup(self, event: ops.ActionEvent) -> None:
        try:
            backup = archives.create(self._unit, event.log)
        except Failure as error:
            event.fail(str(error))
            return
        inventory.publish(self._charm)
        event.set_results(
            {
                "file": str(backup.file),
                "size": str(backup.size),
                "databases": str(backup.databases),
                **({"s3": backup.copy} if backup.copy else {}),
                "to-restore": results.command(f"juju run {self._unit} restore-backup file={backup.file.name}"),
            }
        )

    def list_backups(self, event: ops.ActionEvent) -> None:
        backups, problem = archives.list_all(self._charm)
        listing = results.listing("backups", backups, lambda b: f"{b.file}  {b.size} bytes  {_format_locations(b)}")
        event.set_results(listing | ({"s3-problem": problem} if problem else {}))


def _format_locations(backup: archives.ListedBackup) -> str:
    return " and ".join([*backup.units, *(["S3"] if backup.s3 else [])])
