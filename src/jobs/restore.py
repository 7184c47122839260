"""Asks controllerd to restore a job's database."""

from __future__ import annotations

from pathlib import Path

import paths
from controller.unit import control_client
from controller.unit.database_records import RESTORE_SECONDS
from controller.unit.failure import Failure
from controller.unit.job_databases import Restored


def restore(file: Path, database: str, old_copy: Path) -> Restored:
    """Pause the job and replace its database, whose old content is saved in `old_copy`. Raises Failure."""
    request = {"file": str(file), "database": database, "old_copy": str(old_copy)}
    seconds = RESTORE_SECONDS + control_client.DATABASE_SECONDS
    try:
        response = control_client.ask(paths.STATE_DIR, "POST", "/jobs/restore", request, seconds, changes=True)
    except Failure as error:
        if old_copy.exists():
            raise Failure(
                f"{error}. The old content is saved in {old_copy}: run the action again, with that file or the same one"
            ) from error
        raise
    return control_client.decoded(response, Restored)
