"""The `dbaccessor backup` and `dbaccessor export` commands. Each prints what it did."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import sqlite3
from collections import defaultdict
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import cast

import msgspec

from dbaccessor import __version__, errors
from dbaccessor.backup import (
    archive,
    pipes,
    progress,
    reindexing,
    removed_databases,
    retention,
    sqlite_files,
    streaming,
    unused_space,
    work_folder,
)
from dbaccessor.backup.archive import Manifest
from dbaccessor.backup.progress import Progress
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import backup_files, history, interrupts, remote
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.client.directory_connector import DirectoryConnector
from dbaccessor.client.instruments import Namespace
from dbaccessor.dqlite import native
from dbaccessor.epoch import Epoch
from dbaccessor.member.history import moments
from dbaccessor.standalone import settings
from dbaccessor.state import backup_times, directory_lock
from dbaccessor.support import files
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output


def back_up(directory: Path, file: Path) -> None:
    """Write a backup into a file or a stream."""
    with backup_files.writing(file) as path:
        manifest = _create_backup(directory, path)
    _record_backup_time(directory)
    _report(file, f"contains the databases {_names(manifest)} and has been verified")


def back_up_into(directory: Path, folder: Path, keep: int) -> None:
    """Add a backup to a directory. Once it is verified and synced, delete all but the cluster's newest `keep`."""
    if folder.resolve().is_relative_to(directory.resolve()):
        raise errors.Refused(
            f"{folder} would be lost along with the member's data: choose a directory outside {directory}"
        )
    start_time = datetime.datetime.now(datetime.UTC)
    with interrupts.including_sigterm(), work_folder.inside(folder) as work_dir:
        manifest = _create_backup(directory, work_dir / "backup.tar")
        file = folder / retention.file_name(start_time, manifest)
        interrupts.defer()
        (work_dir / "backup.tar").rename(file)
        files.sync(folder)
    _record_backup_time(directory)
    _report(file, f"contains the databases {_names(manifest)} and has been verified")
    for old in retention.expired(file, manifest, keep):
        try:
            old.unlink(missing_ok=True)
        except OSError as error:
            # Don't fail: a timer would retry the command, and each retry would expire another day's backup.
            standard_output.warn(f"dbaccessor: the backup succeeded, but {old} cannot be deleted: {error.strerror}")
        else:
            standard_output.print_line(f"deleted {old}")


def check(file: Path) -> None:
    manifest = backup_files.check(file)
    standard_output.print_line(f"{pipes.input_name(file)} is intact and contains the databases {_names(manifest)}")
    if warning := removed_databases.left_out(manifest):
        standard_output.print_line(warning)


def export(source: Path, file: Path, database: str, at: str | None = None) -> None:
    """Write one database as a SQLite file. `source` is a member's state directory, or a backup."""
    if not (pipes.is_stream(source) or source.exists()):
        raise errors.Refused(f"{source} does not exist: specify a member's state directory or a backup")
    _refuse_earlier_database(file)
    with backup_files.writing(file) as path, work_folder.inside(path.parent) as work_dir:
        if at is None:
            unpacked, time = _unpack(source, database, work_dir)
        else:
            with progress.on_terminal(f"rebuilding {database}"):
                rebuilt, point = history.rebuild(source, database, at, work_dir)
            unpacked, time = rebuilt[database], moments.show_point(point)
        with progress.on_terminal(f"writing {database}"):
            _write_plain(unpacked, database, path)
    _report(file, f"is a plain SQLite file with the contents of {database} as of {plain(time)}")


def export_remotely(client: remote.Client, file: Path, database: str) -> None:
    """Like `export`, but on a machine that has only a client's certificate."""
    _refuse_earlier_database(file)
    start_time = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    with backup_files.writing(file) as path, work_folder.inside(path.parent) as work_dir:
        remote.download(client, database, work_dir / "copy.sqlite")
        _write_plain(work_dir / "copy.sqlite", database, path)
    _report(file, f"is a plain SQLite file with the contents of {database} as of {start_time}")


def _refuse_earlier_database(file: Path) -> None:
    """Raise Refused if `file` exists, or has a journal or write-ahead log that SQLite would apply to the export."""
    if file.exists() and not pipes.is_stream(file):
        raise errors.Refused(f"{file} already exists: choose a new file name")
    for suffix in ("-wal", "-journal"):
        if (log := Path(f"{pipes.destination(file)}{suffix}")).exists():
            raise errors.Refused(
                f"{log} belongs to an earlier database, and SQLite would apply it to the export: choose a new file"
                " name, or move that file away along with its database"
            )


def _unpack(source: Path, database: str, work_dir: Path) -> tuple[Path, str]:
    """Return the database's file from a backup, or from a new one of a member's cluster, and the backup's time."""
    if source.is_dir():
        _create_backup(source, work_dir / "backup.tar", database)
        source = work_dir / "backup.tar"
    with pipes.reading(source) as backup, progress.on_terminal(f"unpacking {database}"):
        manifest, databases = archive.unpack(backup, work_dir, only=database, skims=True)
    if database not in databases:
        raise errors.NoDatabase(f"the backup has no database {database}: set --database to one of {_names(manifest)}")
    return databases[database], manifest.made


def _write_plain(unpacked: Path, database: str, file: Path) -> None:
    try:
        sqlite_files.make_plain(unpacked)
        failures = reindexing.for_python(unpacked)
    except sqlite3.Error as error:
        raise errors.Refused(f"{database} cannot be exported: {error}") from error
    for failure in failures:
        remedy = "run REINDEX in the program that uses the file"
        standard_output.warn(f"dbaccessor: with SQLite {sqlite3.sqlite_version}, {plain(failure)}: {remedy}")
    unused_space.erase(database, unpacked)  # This also covers the tables just dropped, and backups by older versions.
    unpacked.chmod(0o600)
    files.sync(unpacked)
    _refuse_earlier_database(file)  # A program may have created the file in the meantime.
    unpacked.rename(file)


def _report(file: Path, message: str) -> None:
    standard_output.print_lines([f"{pipes.output_name(file)} {message}"], backup_files.message_stream(file))


def _names(manifest: Manifest) -> str:
    return ", ".join(entry.name for entry in manifest.databases)


def _record_backup_time(directory: Path) -> None:
    try:
        backup_times.record_backup(directory)
    except OSError as error:
        problem = f"{directory} cannot be written: {error.strerror}"
        standard_output.warn(f"dbaccessor: the backup succeeded, but will not appear in the metrics because {problem}")


def _create_backup(directory: Path, file: Path, only: str | None = None) -> Manifest:
    try:
        with backup_files.refusing_full_disk(file), progress.on_terminal("waiting for the leader") as indicator:
            return asyncio.run(_download(directory, file, only, indicator))
    except errors.NotReady as error:
        if directory_lock.is_owned(directory):
            raise
        remedy = "start its program, or run `dbaccessor serve`"
        raise errors.NotReady(f"the member in {directory} is not running: {remedy} ({error})") from error


def make_connector(directory: Path) -> OutsideConnector:
    """Return a connector that also works in another container, which shares only the member's volume."""
    connector = settings.parse(directory, None, ()).connector()
    configuration = force_new_cluster.configuration_of(directory)
    if configuration is None or not configuration.listen or not configuration.listen_address:
        return connector
    # On the member's host, its address may not work because of NAT or DNS. From another container, nothing else works.
    local_address = settings.from_here(configuration.listen_address)
    addresses = {local_address: local_address, **configuration.db_bind_addresses}
    return DirectoryConnector(
        directory, lambda: addresses, configuration.dqlite_port, configuration.cluster_uuid, connector.dialer.keyring
    )


async def _download(directory: Path, file: Path, only: str | None, indicator: Progress) -> Manifest:
    connector = make_connector(directory)
    local_conf = force_new_cluster.configuration_of(directory)
    assert local_conf is not None
    with (
        contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
        contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
    ):
        names = await databases.names()
    caller = connector.dialer.caller
    assert caller.epoch is not None
    # Only a member may copy the leader's files, so this process presents the certificate of the member in `directory`.
    dialer = dataclasses.replace(
        connector.dialer, caller=dataclasses.replace(caller, controller_id=local_conf.controller_id)
    )
    manifest = new_manifest(local_conf.controller_id, caller.cluster_uuid, caller.epoch)
    manifest = msgspec.structs.replace(manifest, port=local_conf.dqlite_port)
    parts = streaming.stream(connector, dialer, directory, () if only is None else [only], names, manifest, indicator)
    async with contextlib.aclosing(cast("AsyncGenerator[bytes, None]", parts)):
        return await streaming.to_file(file, parts)


def new_manifest(member: str, cluster: str, epoch: Epoch) -> Manifest:
    now = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    library = native.load().version
    return Manifest(
        made=now, version=__version__, dqlite_version=library, controller_id=member, cluster_uuid=cluster, epoch=epoch
    )
