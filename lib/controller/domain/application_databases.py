"""Creates databases for related applications on behalf of the charm, and records their owners.

A record outlives the relation and is included in every backup. An application that is related again therefore gets its
data back, and never gets a database that a worker, job or import created under the same name. The charm decides who
owns each database.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from controller.node import Databases
from controller.unit.database_records import PREFIX, Change, Credential, Record
from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.network.tls import grants
from dbaccessor.support import decoding

# The tables are created along with the first application database, because a schema patch could be held up by an
# earlier patch that needs all controllers to be refreshed. Owners have their own table because 0.5.0 reads and writes
# it. The second table stores the rest of each record as JSON.
_OWNERS: Final = "controller_database_owner"
_DETAILS: Final = "controller_database_detail"
_CREATE: Final = (
    f"CREATE TABLE IF NOT EXISTS {_OWNERS} (namespace TEXT NOT NULL PRIMARY KEY, owner TEXT NOT NULL)",
    f"CREATE TABLE IF NOT EXISTS {_DETAILS} (namespace TEXT NOT NULL PRIMARY KEY, record TEXT NOT NULL)",
)
# A hook waits for these requests. If they time out, the next hook retries them.
_DEADLINE_SECONDS: Final = 5.0


async def add(databases: Databases, name: str, owner: str) -> str:
    """Create the database for `owner` unless it exists. Idempotent.

    Return the actual owner, or "" if the database does not belong to an application.
    """

    async def record(tx: Transaction) -> None:
        current_owner = await _find_owner(tx, name)
        if current_owner is None:
            await write(tx, Record(name=name, owner=owner))
        elif current_owner != owner:
            raise errors.NotReady(f"another caller created {name} concurrently")

    controller = databases.database(CONTROLLER)
    current_owner = await controller.run(
        lambda tx: _find_owner(tx, name), read_only=True, deadline_seconds=_DEADLINE_SECONDS
    )
    if current_owner is None:
        await databases.create(name, provided=record, deadline_seconds=_DEADLINE_SECONDS)
        return owner
    if current_owner == owner:
        await databases.finish_creation(name, deadline_seconds=_DEADLINE_SECONDS)
    return current_owner


async def records(databases: Databases) -> list[Record]:
    """Return the records of all databases whose names have the application prefix."""
    all_records = await databases.database(CONTROLLER).run(read, read_only=True, deadline_seconds=_DEADLINE_SECONDS)
    return _filter_applications(all_records)


async def listing(databases: Databases) -> dict[str, list[Record]]:
    """Return the application `records`, and those whose database is `missing` because a restored backup lacked it."""

    async def read_both(tx: Transaction) -> tuple[dict[str, Record], dict[str, Record]]:
        return await read(tx), await _read_missing(tx)

    controller = databases.database(CONTROLLER)
    present, missing = await controller.run(read_both, read_only=True, deadline_seconds=_DEADLINE_SECONDS)
    return {"records": _filter_applications(present), "missing": _filter_applications(missing)}


def _filter_applications(by_name: Mapping[str, Record]) -> list[Record]:
    return [record for name, record in sorted(by_name.items()) if name.startswith(PREFIX)]


async def update(databases: Databases, changes: Sequence[Change]) -> None:
    """Atomically change the owners or details of complete databases. Idempotent."""
    for change in changes:
        if not change.before.is_whole or (change.after.name, change.after.state) != (change.before.name, "ready"):
            raise errors.Refused(f"database {change.before.name} is not ready to be assigned an owner")

    async def apply(tx: Transaction) -> None:
        for change in changes:
            await replace(tx, change)

    await databases.database(CONTROLLER).run(apply, deadline_seconds=_DEADLINE_SECONDS)


async def set_credentials(databases: Databases, credentials: Sequence[Credential]) -> None:
    """Make the cluster accept these credentials and no others. Idempotent.

    Raises Refused if a new credential's record has changed since the caller read it, as it may in a restore.
    """

    async def apply(tx: Transaction) -> None:
        await tx.execute(grants.CREATE_TABLE)
        listed = await _read_digests(tx) or set()
        current_records = await read(tx)
        for digest in listed - {credential.digest for credential in credentials}:
            await tx.execute(f"DELETE FROM {grants.TABLE} WHERE digest = ?", (digest,))
        for credential in credentials:
            if (record := credential.record) is not None and credential.digest not in listed:
                if current_records.get(record.name) != record:
                    raise errors.Refused(f"the owner or state of {record.name} changed concurrently")
                await tx.execute(f"INSERT INTO {grants.TABLE} VALUES (?)", (credential.digest,))

    controller = databases.database(CONTROLLER)
    digests = await controller.run(_read_digests, read_only=True, deadline_seconds=_DEADLINE_SECONDS)
    if digests != {credential.digest for credential in credentials}:
        await controller.run(apply, deadline_seconds=_DEADLINE_SECONDS)


async def _read_digests(tx: Transaction) -> set[str] | None:
    if not (await tx.query(f"PRAGMA table_info({grants.TABLE})")).rows:
        return None
    return {str(digest) for (digest,) in (await tx.query(f"SELECT digest FROM {grants.TABLE}")).rows}


async def replace(tx: Transaction, change: Change) -> None:
    """Apply the change unless it is already applied. Raises Refused if the record changed since the caller read it."""
    name = change.before.name
    current = (await read(tx)).get(name)
    if current is None and change.after.state == "dropping":
        current = (await _read_missing(tx)).get(name)
    if current not in (change.before, change.after):
        raise errors.Refused(f"the owner or state of {name} changed concurrently: see list-databases")
    await write(tx, change.after)


async def read(tx: Transaction) -> dict[str, Record]:
    """Return a record for each database in the cluster, and for each name reserved by a restore or a drop."""
    existing = {str(row[0]) for row in (await tx.query("SELECT namespace FROM namespace_list")).rows}
    owners = await _read_table(tx, _OWNERS)
    details = {name: decoding.from_json(text, Record) for name, text in (await _read_table(tx, _DETAILS)).items()}
    by_name = {name: record for name, record in details.items() if not record.is_whole}
    for name in existing:
        record = details.get(name)
        owner = owners.get(name, "")
        if record is None or record.state == "dropped" or record.owner != owner:
            record = Record(name=name, state="ready" if owner else "unrecorded", owner=owner)
        by_name[name] = record
    return by_name


async def _read_missing(tx: Transaction) -> dict[str, Record]:
    """Return the records of the databases that have an owner, but do not exist."""
    present = await read(tx)
    details = await _read_table(tx, _DETAILS)
    missing = {}
    for name, owner in (await _read_table(tx, _OWNERS)).items():
        if name not in present:
            record = decoding.from_json(details[name], Record) if name in details else None
            missing[name] = record if record is not None and record.owner == owner else Record(name=name, owner=owner)
    return missing


async def write(tx: Transaction, record: Record) -> None:
    for create in _CREATE:
        await tx.execute(create)
    await tx.execute(f"DELETE FROM {_OWNERS} WHERE namespace = ?", (record.name,))
    if record.owner:
        await tx.execute(f"INSERT INTO {_OWNERS} VALUES (?, ?)", (record.name, record.owner))
    text = msgspec.json.encode(record).decode()
    await tx.execute(f"INSERT OR REPLACE INTO {_DETAILS} VALUES (?, ?)", (record.name, text))


def read_from_backup(file: Path) -> dict[str, Record]:
    """Return the records in a backup, if it has any. This call blocks."""
    by_name: dict[str, Record] = {}
    with (
        contextlib.suppress(archive.BadArchive, OSError, sqlite3.Error, msgspec.DecodeError),
        archive.scratch_folder() as scratch_dir,
    ):
        _, files = archive.unpack(file, Path(scratch_dir), only=CONTROLLER, skims=True)
        if CONTROLLER in files:
            with contextlib.closing(archive.open_database(files[CONTROLLER])) as connection:
                for name, owner in connection.execute(f"SELECT namespace, owner FROM {_OWNERS}"):
                    by_name[name] = Record(name=name, owner=owner)
                for name, text in connection.execute(f"SELECT namespace, record FROM {_DETAILS}"):
                    by_name[name] = decoding.from_json(text, Record)
    return by_name


async def _read_table(tx: Transaction, table: str) -> dict[str, str]:
    if not (await tx.query(f"PRAGMA table_info({table})")).rows:
        return {}
    return {str(key): str(value) for key, value in (await tx.query(f"SELECT * FROM {table}")).rows}


async def _find_owner(tx: Transaction, name: str) -> str | None:
    """Return the owner, "" if the database does not belong to an application, or None if the name is free."""
    record = (await read(tx)).get(name)
    return None if record is None else record.owner
