"""The actions create-backup and list-backups."""

from __future__ import annotations

import ops

from actions import results
from backup import archives
from controller.unit.failure import Failure


class BackupActions(ops.Object):
    """Handles the backup actions that change no data of the cluster. `UnitActions` handles restore-backup."""

    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "backup-actions")
        self._unit = charm.unit.name

    def create_backup(self, event: ops.ActionEvent) -> None:
        try:
            made = archives.make(self._unit, event.log)
        except Failure as error:
            event.fail(str(error))
            return
        event.set_results(
            {
                "file": str(made.file),
                "size": str(made.size),
                "databases": str(made.databases),
                **({"s3": made.copy} if made.copy else {}),
                "to-restore": f"juju run {self._unit} restore-backup file={made.file.name}",
            }
        )

    def list_backups(self, event: ops.ActionEvent) -> None:
        found, problem = archives.listed()
        shown = results.listing("backups", found, lambda b: f"{b.file}  {b.size} bytes  {_places(self._unit, b)}")
        event.set_results(shown | ({"s3-problem": problem} if problem else {}))


def _places(unit: str, backup: archives.ListedBackup) -> str:
    return " and ".join(place for place, there in ((unit, backup.here), ("S3", backup.s3)) if there)
