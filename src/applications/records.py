"""The records of the applications' databases in controllerd. Every function raises Failure."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import paths
from controller.unit import control_client
from controller.unit.database_records import DROP_SECONDS, RESTORE_SECONDS, Change, Record
from controller.unit.failure import Failure


def read() -> list[Record]:
    return control_client.get(paths.STATE_DIR, "/databases/records", dict[str, list[Record]])["records"]


def read_missing() -> list[Record]:
    """Return the records whose databases a restored backup lacked. A controllerd before 0.8.0 reports none."""
    return control_client.get(paths.STATE_DIR, "/databases/records", dict[str, list[Record]]).get("missing", [])


def create(wanted: Record) -> Record:
    """Create the database for its owner unless it exists. Return the record of a new one, which has no details yet."""
    request = {"name": wanted.name, "owner": wanted.owner}
    answer = control_client.post(paths.STATE_DIR, "/databases/add-application", request, dict[str, str])
    if answer["owner"] != wanted.owner:
        raise Failure(f"database {wanted.name} was assigned to another owner in the meantime")
    return Record(name=wanted.name, owner=wanted.owner)


def update(changes: Sequence[Change]) -> None:
    """Make all these changes, or none if a record has changed since it was read."""
    control_client.post(paths.STATE_DIR, "/databases/records", {"changes": changes}, dict[str, None])


def sizes() -> dict[str, int]:
    return control_client.get(paths.STATE_DIR, "/databases/sizes", dict[str, int])


def restore(file: Path, database: str, name: str, confirm: str) -> Record:
    """Copy the backup's `database` into the new database `name`. A second attempt would find that name taken."""
    request = {"file": str(file), "database": database, "name": name, "confirm": confirm}
    seconds = RESTORE_SECONDS + control_client.DATABASE_SECONDS
    answer = control_client.ask(paths.STATE_DIR, "POST", "/databases/restore", request, seconds, changes=True)
    return control_client.decoded(answer, Record)


def drop(record: Record) -> None:
    seconds = DROP_SECONDS + control_client.DATABASE_SECONDS
    control_client.ask(paths.STATE_DIR, "POST", "/databases/drop", {"record": record}, seconds, changes=True)
