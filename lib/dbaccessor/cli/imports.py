"""The `dbaccessor import` and `cancel-import` commands.

An import adds a database to a running cluster, or replaces a stopped one's data.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import file_kinds, importing, loading, pipes, progress, sqlite_files, work_folder
from dbaccessor.backup.progress import Progress
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.backup.sql_dump import Dump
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
_REPEAT: Final = "repeat the command, which is safe even if the import has completed"


def import_file(directory: Path, file: Path, database: str, cluster: str | None, target: restores.Target) -> list[str]:
    """Import the file and return a summary. Only the options decide whether existing data may be replaced."""
    namespaces.check_name(database)
    _check_file(file)
    wants_to_replace = cluster or target != restores.Target(member=None, put_aside=False, force=False)
    if not wants_to_replace and force_new_cluster.configuration_of(directory):
        if directory_lock.is_owned(directory):
            return [_add(directory, file, database)]
        if any((directory / reading.DATA).glob("*")):
            raise errors.Refused(
                f"{directory} already contains data, and its member is not running: to add the file as a new database,"
                " start the member; to replace all databases, stop every member and add --put-aside"
            )
    return restores.replace_with_file(directory, file, database, cluster, target)


def cancel(directory: Path, database: str) -> str:
    """Give up an unfinished import into a running cluster, and return a summary."""
    namespaces.check_name(database)

    async def cancel_import() -> bool:
        with _open_databases(backups.make_connector(directory)) as databases:
            return await databases.cancel_import(database)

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


def _add(directory: Path, file: Path, database: str) -> str:
    interrupts.describe(lambda: f"to import {database}, {_REPEAT}")
    try:
        with interrupts.including_sigterm(), progress.on_terminal("waiting for the leader") as indicator:
            asyncio.run(_load(directory, file, database, indicator))
    except (*errors.LATER, errors.Indefinite) as error:
        raise errors.NotReady(f"the import of {database} did not finish: {error}; {_REPEAT}") from error
    except errors.ConstraintFailed as error:
        raise errors.Refused(f"{file} cannot be imported: {error}: correct the rows or the constraint") from error
    return f"added {file} to the running cluster as the database {database}"


async def _load(directory: Path, file: Path, database: str, indicator: Progress) -> None:
    def open_dump() -> Dump:
        # Delete the directory while the file is open, so that nothing is left behind if the process is killed later.
        with work_folder.inside(directory) as folder:
            return Dump(sqlite_files.to_loadable(file, folder))

    connector = backups.make_connector(directory)
    configuration = force_new_cluster.configuration_of(directory)
    assert configuration is not None
    deadline = asyncio.get_running_loop().time() + _LEADER_SECONDS
    members = len(configuration.db_bind_addresses)
    await retry.Retries(deadline).run(creation.require_voters, connector, members, deadline)
    with _open_databases(connector) as databases:
        attempt = importing.Import(databases, database)
        await attempt.check()
        indicator.set("checking the file")
        async with loading.open_source(open_dump, indicator) as source:
            await attempt.run(source)


@contextlib.contextmanager
def _open_databases(connector: Connector) -> Iterator[Databases]:
    with (
        contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
        contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
    ):
        yield databases
