"""Reads and updates controllerd's records of application databases. Every function may raise Failure."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import paths
from controller.unit import control_client
from controller.unit.database_records import DROP_SECONDS, RESTORE_SECONDS, Change, Credential, Record
from controller.unit.failure import Failure


def read() -> list[Record]:
    return control_client.get(paths.STATE_DIR, "/databases/records", dict[str, list[Record]])["records"]


def read_missing() -> list[Record]:
    """Return the records of databases that were absent from a restored backup."""
    return control_client.get(paths.STATE_DIR, "/databases/records", dict[str, list[Record]])["missing"]


def create(wanted: Record) -> Record:
    """Create the database for its owner if it does not exist. Return a record with only the name and the owner."""
    request = {"name": wanted.name, "owner": wanted.owner}
    response = control_client.post(paths.STATE_DIR, "/databases/add-application", request, dict[str, str])
    if response["owner"] != wanted.owner:
        raise Failure(f"database {wanted.name} was assigned to another owner in the meantime")
    return Record(name=wanted.name, owner=wanted.owner)


def update(changes: Sequence[Change]) -> None:
    """Apply these changes atomically. Nothing is changed if a record was modified after it was read."""
    control_client.post(paths.STATE_DIR, "/databases/records", {"changes": changes}, dict[str, None])


def set_credentials(credentials: Sequence[Credential]) -> None:
    """Make the cluster accept these credentials and no others."""
    control_client.post(paths.STATE_DIR, "/databases/credentials", {"credentials": credentials}, dict[str, None])


def sizes() -> dict[str, int]:
    """Return the size of each database in bytes, by name."""
    return control_client.get(paths.STATE_DIR, "/databases/sizes", dict[str, int])


def restore(file: Path, database: str, name: str, confirm: str) -> Record:
    """Copy `database` from the backup into the new database `name`. Not idempotent: a retry finds the name taken."""
    request = {"file": str(file), "database": database, "name": name, "confirm": confirm}
    seconds = RESTORE_SECONDS + control_client.DATABASE_SECONDS
    response = control_client.ask(paths.STATE_DIR, "POST", "/databases/restore", request, seconds, changes=True)
    return control_client.decoded(response, Record)


def drop(record: Record) -> None:
    seconds = DROP_SECONDS + control_client.DATABASE_SECONDS
    control_client.ask(paths.STATE_DIR, "POST", "/databases/drop", {"record": record}, seconds, changes=True)
