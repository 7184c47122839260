"""Measures, restores and drops the databases of applications for the operator.

Restores and drops first record a state that keeps the database from being handed to an application. If the process is
killed at any step, the database is therefore listed as incomplete, and can be dropped. A restore never writes to an
existing database.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from controller.domain import application_databases
from controller.node import Databases
from controller.unit import job_databases
from controller.unit.database_records import PREFIX, Change, Record, last_successor
from dbaccessor import errors
from dbaccessor.backup import loading
from dbaccessor.client.aio import namespaces
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

_DROP_STEP_SECONDS: Final = 120.0
_SIZE: Final = (
    "SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
)


async def sizes(databases: Databases) -> dict[str, int]:
    """Return the size of each application database in bytes, excluding free pages, which new rows will reuse."""
    size_by_name = {}
    for record in await application_databases.records(databases):
        if record.state != "dropped":
            size_by_name[record.name] = int(await databases.unlisted(record.name).scalar(_SIZE))
    return size_by_name


async def restore(databases: Databases, file: str, database: str, name: str, confirm: str = "") -> Record:
    """Copy the backup's `database` into the new database `name`, which has no owner. Return its record.

    If its application had abandoned `database`, `confirm` must repeat that name.
    """
    namespaces.check_name(name)
    if not (database.startswith(PREFIX) and name.startswith(PREFIX)):
        raise errors.Refused(
            f"{database} is not an application database ({PREFIX}…) or a job's ({job_databases.PREFIX}…): restore the"
            " whole backup, or copy rows from it with `dbaccessor export`"
        )
    controller = databases.database(CONTROLLER)
    await loading.require_support(databases.connector)
    async with loading.open_backup(Path(file), database) as (manifest, source):
        backup_records = await asyncio.to_thread(application_databases.read_from_backup, Path(file))
        if backup_records:
            saved = choose_source(backup_records, database, confirm)
        else:
            current_records = await application_databases.records(databases)
            choose_source(_infer_records(current_records, database, manifest.made), database, confirm)
            saved = Record(name=database)  # The name's present owner may not be the one whose data was saved.
        restoring = saved.copied(name, manifest.made)
        await controller.run(lambda tx: _reserve(tx, restoring))
        await databases.create(
            name, provided=lambda tx: application_databases.replace(tx, Change(restoring, restoring))
        )
        await loading.Load(databases.connector, name).run(source)
    restored = msgspec.structs.replace(restoring, state="ready")
    await controller.run(lambda tx: application_databases.replace(tx, Change(restoring, restored)), deadline_seconds=60)
    return restored


def _infer_records(current: Iterable[Record], database: str, backup_time: str) -> dict[str, Record]:
    """Infer the records for a single-database backup, which contains none.

    The database counts as abandoned only if its successor predates the backup. A copy's name ends in a timestamp.
    """
    records = {record.name: record for record in current}
    record = records.get(database, Record(name=database))
    stamp = re.search(r"\.(\d{8})t(\d{6})$", record.successor)
    was_abandoned = stamp is not None and stamp[1] + stamp[2] < re.sub(r"\D", "", backup_time)[:14]
    records[database] = msgspec.structs.replace(record, state="ready", note=record.note if was_abandoned else "")
    return records


def choose_source(saved: Mapping[str, Record], database: str, confirm: str) -> Record:
    """Return the record of the database to copy. Raises Refused if it is incomplete, or abandoned and not confirmed."""
    record = saved.get(database, Record(name=database))
    if not record.is_whole and confirm != database:
        raise errors.Refused(
            f"{database} was {record.state} when the backup was made, so it may be incomplete: use another backup, or"
            f" add confirm={database} to restore it anyway"
        )
    if record.successor and confirm != database:
        successor = last_successor(saved, database)
        remedy = "look up the current database with list-databases"
        if successor is not None:
            remedy = f"specify database={successor.name} and a backup that contains it"
        raise errors.Refused(
            f"{database} was replaced by {record.successor} before this backup was made: {remedy}, or add "
            f"confirm={database} to restore the abandoned data"
        )
    return record


async def _reserve(tx: Transaction, record: Record) -> None:
    if record.name in await application_databases.read(tx):
        raise errors.Refused(f"the name {record.name} is taken: try again")
    await application_databases.write(tx, record)


async def drop(databases: Databases, record: Record) -> None:
    """Delete the database and free its memory, provided that its record still matches the one the caller checked."""
    name = record.name
    if record.state == "unrecorded" or not name.startswith(PREFIX):
        raise errors.Refused(f"{name} never belonged to an application, and a worker may be using it")
    # An earlier database's chain of successors may pass through this one.
    note = record.note if record.successor else ""
    dropping = Record(name=name, state="dropping", note=note)
    dropped = Record(name=name, state="dropped", note=note)
    controller = databases.database(CONTROLLER)
    await controller.run(lambda tx: application_databases.replace(tx, Change(record, dropping)))
    await databases.delete(name, deadline_seconds=_DROP_STEP_SECONDS)
    await controller.run(lambda tx: application_databases.replace(tx, Change(dropping, dropped)), deadline_seconds=60)
