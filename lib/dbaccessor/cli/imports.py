"""The `dbaccessor import` and `cancel-import` commands.

An import adds or replaces one database of a running cluster, or replaces all data of a stopped one.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import secrets
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import file_kinds, importing, loading, pipes, progress, replacement, sqlite_files, work_folder
from dbaccessor.backup.page_file import PageFile
from dbaccessor.backup.progress import Progress
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import backups, interrupts, restores
from dbaccessor.client import retry
from dbaccessor.client.aio import namespaces
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.connectors import Connector
from dbaccessor.client.instruments import Namespace
from dbaccessor.standalone.program import creation
from dbaccessor.state import directory_lock, reading

_LEADER_SECONDS: Final = 10.0
_REPLACED: Final = "replaced"


def import_file(
    directory: Path, file: Path, database: str, cluster: str | None, target: restores.Target, *, replace: bool
) -> list[str]:
    """Import the file and return a summary. Only the options decide whether existing data may be replaced."""
    namespaces.check_name(database)
    _check_file(file)
    is_offline = cluster or target != restores.Target(member=None, put_aside=False, force=False)
    if not is_offline and force_new_cluster.configuration_of(directory):
        if directory_lock.is_owned(directory):
            return _import_online(directory, file, database, replace=replace)
        if any((directory / reading.DATA).glob("*")):
            raise errors.Refused(
                f"{directory} already contains data, and its member is not running: to add or replace one database,"
                " start the member; to replace all databases, stop every member and add --put-aside"
            )
    if replace:
        raise errors.Refused(
            "--replace replaces one database of a running cluster: specify the directory of a running member, and no"
            " other option except --database"
        )
    return restores.replace_with_file(directory, file, database, cluster, target)


def cancel(directory: Path, database: str) -> str:
    """Give up an unfinished import into a running cluster, and return a summary."""
    namespaces.check_name(database)

    async def cancel_import() -> bool:
        with _open_databases(backups.make_connector(directory)) as databases:
            if await databases.cancel_import(database):
                return True
            if database in await databases.names() and await databases.is_being_replaced(database):
                raise errors.Refused(replacement.unfinished(database))
            return False

    if not asyncio.run(cancel_import()):
        raise errors.Refused(f"there is no unfinished import of the database {database}, so nothing was changed")
    return f"cancelled the import of the database {database}, and deleted what it had loaded"


def _check_file(file: Path) -> None:
    if pipes.is_stream(file):  # A SQLite file has no checksum.
        raise errors.Refused(
            f"import cannot tell whether {pipes.input_name(file)} is complete: save it as a file first"
        )
    if not file.is_file():
        raise errors.Refused(f"{file} cannot be imported: no such file")
    if problem := file_kinds.why_no_database(file):
        raise errors.Refused(f"{file} {problem}")


def _import_online(directory: Path, file: Path, database: str, *, replace: bool) -> list[str]:
    now = datetime.datetime.now(datetime.UTC)
    # The random part keeps a second replacement in the same second from overwriting the first one's file.
    old_copy = directory / _REPLACED / f"{database}-{now:%Y%m%dT%H%M%SZ}-{secrets.token_hex(2)}.sqlite"

    def advise() -> str:
        if old_copy.exists():
            return (
                f"the old content is saved in {old_copy}; if `dbaccessor databases` lists an unfinished replacement,"
                f" the programs of {database} wait until you repeat the command with either file"
            )
        return f"to import {database}, repeat the command, which is safe even if the import has completed"

    interrupts.describe(advise)
    try:
        with interrupts.including_sigterm(), progress.on_terminal("waiting for the leader") as indicator:
            is_resumed = asyncio.run(_load(directory, file, database, old_copy if replace else None, indicator))
    except (*errors.LATER, errors.Indefinite) as error:
        raise errors.NotReady(f"the import of {database} did not finish: {error}; {advise()}") from error
    except errors.Refused as error:
        if old_copy.exists():
            raise errors.Refused(f"{error}; {advise()}") from error
        raise
    if old_copy.exists():
        options = f"--database {database} --replace"
        return [
            f"replaced the database {database} with {file}",
            f"its old content is saved in {old_copy}: to go back, import that file with {options}; otherwise delete it",
        ]
    if is_resumed:
        return [
            f"replaced the database {database} with {file}",
            f"the interrupted command has saved its old content in {_REPLACED}/, in the state directory that it used",
        ]
    return [f"added {file} to the running cluster as the database {database}"]


async def _load(directory: Path, file: Path, database: str, old_copy: Path | None, indicator: Progress) -> bool:
    """Import the file. Return whether this has finished an interrupted replacement."""

    def open_file() -> PageFile:
        # Delete the directory while the file is open, so that nothing is left behind if the process is killed later.
        with work_folder.inside(directory) as folder:
            return sqlite_files.to_loadable(file, folder)

    connector = backups.make_connector(directory)
    configuration = force_new_cluster.configuration_of(directory)
    assert configuration is not None
    deadline = asyncio.get_running_loop().time() + _LEADER_SECONDS
    members = len(configuration.db_bind_addresses)
    await retry.Retries(deadline).run(creation.require_voters, connector, members, deadline)
    with _open_databases(connector) as databases:
        attempt = importing.Import(databases, database, old_copy=old_copy, progress=indicator)
        await attempt.check()
        indicator.set("checking the file")
        async with loading.open_source(open_file) as source:
            await attempt.run(source)
    return attempt.is_resumed


@contextlib.contextmanager
def _open_databases(connector: Connector) -> Iterator[Databases]:
    with (
        contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
        contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
    ):
        yield databases
