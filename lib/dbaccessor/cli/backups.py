"""`dbaccessor backup`, `restore`, `export`, `import` and `recover`. Most functions return what they did, in words."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import json
import os
import sqlite3
import tempfile
from collections import defaultdict
from collections.abc import AsyncGenerator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import msgspec

from dbaccessor import __version__, conf, errors
from dbaccessor.backup import archive, checking, restoring, sqlite_files, streaming
from dbaccessor.backup.archive import Manifest
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import interrupts, recovery, table
from dbaccessor.client.aio import namespaces
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.instruments import Namespace
from dbaccessor.dqlite import native
from dbaccessor.epoch import Epoch
from dbaccessor.sql import internal_tables
from dbaccessor.standalone import settings
from dbaccessor.standalone.program import supervisor
from dbaccessor.support import files


@dataclass(frozen=True)
class Target:
    """The options of a restore or an import.

    `member` is the id of the member that gets the data, if its directory does not say so.
    """

    member: str | None
    put_aside: bool
    force: bool
    new_cluster: bool = False


def back_up(directory: Path, file: Path) -> str:
    before = files.stamp(file)
    interrupts.describe(lambda: interrupts.UNCHANGED if files.stamp(file) == before else f"{file} was written")
    manifest = asyncio.run(_back_up(directory, file, None))
    return f"{file} has the databases {', '.join(entry.name for entry in manifest.databases)}, and is checked"


def check(file: Path) -> str:
    return f"{file} is whole, and has the databases {', '.join(e.name for e in checking.check(file).databases)}"


def export(directory: Path, file: Path, database: str) -> str:
    if file.exists():
        # A program may have it open, or it may have a write-ahead log that would damage the new content.
        raise errors.Refused(f"{file} exists: name a new file")
    with tempfile.TemporaryDirectory(prefix=".export-", dir=file.parent) as name:
        folder = Path(name)
        asyncio.run(_back_up(directory, folder / "backup.tar", database))
        unpacked = archive.unpack(folder / "backup.tar", folder)[1][database]
        try:
            sqlite_files.make_plain(unpacked)
        except sqlite3.Error as error:
            raise errors.Refused(f"{database} cannot be exported: {error}") from error
        unpacked.chmod(0o600)
        files.sync(unpacked)
        interrupts.defer()
        unpacked.rename(file)
    return f"{file} is a plain SQLite file with the content of {database}"


def restore(directory: Path, file: Path, target: Target) -> str:
    _prepare(directory, target)
    interrupts.describe(force_new_cluster.outcome_in(directory))
    with force_new_cluster.owning([directory]):
        done = restoring.restore(
            file,
            directory,
            put_aside=target.put_aside,
            new_cluster=target.new_cluster,
            force=target.force,
            progress=lambda _: None,
            member=target.member,
            keep_name=True,
        )
    counts = [
        f"{name}: {sum(count for named, count in tables.items() if named not in internal_tables.RESERVED)} rows"
        for name, tables in done.rows.items()
        if name != namespaces.CONTROLLER
    ]
    next_step = f"start member {done.identity.controller_id} in {directory}, and the others once it runs"
    return "\n".join([*counts, *done.warnings, next_step])


def import_file(directory: Path, file: Path, database: str, cluster: str | None, target: Target) -> str:
    namespaces.check_name(database)
    known = force_new_cluster.configuration_of(directory)
    member = known.controller_id if known else target.member
    if member is None:
        raise errors.Refused(f"no member has run in {directory}: add --member with the address of the one that will")
    cluster = cluster or (known.cluster_uuid if known else settings.DEFAULT_CLUSTER)
    _prepare(directory, target)
    with tempfile.TemporaryDirectory(prefix=".import-", dir=directory) as folder:
        backup = sqlite_files.to_backup(file, database, _manifest(member, cluster, Epoch(0, "")), Path(folder))
        return restore(directory, backup, target)


def recover(request: recovery.Request, *, apply: bool, as_json: bool) -> bool:
    """Print what is done, or would be. Return False if no directory can be chosen."""
    result = recovery.apply(request, _taken_over) if apply else recovery.plan(request)
    if as_json:
        print(json.dumps(recovery.document(result), indent=2))
    else:
        table.print_lines(recovery.lines(result, lambda: "start this member first, and then the others"))
    return not result.plan.refusal


@contextlib.contextmanager
def _taken_over(directories: Sequence[Path]) -> Iterator[None]:
    for directory in directories:
        if not directory.is_dir():
            raise errors.Refused(f"there is no directory {directory}")
        _prepare(directory, Target(None, put_aside=True, force=False))
    yield


def _prepare(directory: Path, target: Target) -> None:
    _check_user(directory)
    supervisor.stop_if_unused(directory)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    known = force_new_cluster.configuration_of(directory)
    if known and target.member not in (None, known.controller_id):
        raise errors.Refused(f"{directory} belongs to member {known.controller_id}, not to {target.member}")


def _check_user(directory: Path) -> None:
    """Raise Refused if the service probably runs as another user, and so could not read this process's files."""
    written = directory / conf.FILE_NAME
    deciding = next(path for path in (written, directory, *directory.absolute().parents) if path.exists())
    owner = deciding.stat().st_uid
    user = os.geteuid()
    # A folder binds only root: a container's volume is root's, and the service writes there through its group.
    if owner == user or (user != 0 and deciding != written):
        return
    other_way = "" if directory.exists() else f"; or first create {directory} as the service's user"
    raise errors.Refused(f"run this as the user that owns {deciding}, or the service cannot read the files{other_way}")


async def _back_up(directory: Path, file: Path, only: str | None) -> Manifest:
    connector = settings.parse(directory, None, ()).connector()
    local_conf = force_new_cluster.configuration_of(directory)
    assert local_conf is not None
    with (
        contextlib.closing(AsyncLeaderCheck(connector)) as confirmer,
        contextlib.closing(Databases(connector, confirmer, defaultdict(Namespace))) as databases,
    ):
        listed = await databases.names()
    if only is not None and only not in listed:
        raise errors.NoDatabase(f"there is no database {only}; there are {', '.join(listed)}")
    caller = connector.dialer.caller
    assert caller.epoch is not None
    # Only a member may copy the leader's files. This process shows the certificate of the member in `directory`.
    dialer = dataclasses.replace(
        connector.dialer, caller=dataclasses.replace(caller, controller_id=local_conf.controller_id)
    )
    manifest = _manifest(local_conf.controller_id, caller.cluster_uuid, caller.epoch)
    manifest = msgspec.structs.replace(manifest, port=local_conf.dqlite_port)
    parts = streaming.stream(connector, dialer, directory, listed if only is None else [only], listed, manifest)
    async with contextlib.aclosing(cast("AsyncGenerator[bytes, None]", parts)):
        return await streaming.to_file(file, parts)


def _manifest(member: str, cluster: str, epoch: Epoch) -> Manifest:
    made = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    library = native.load().version
    return Manifest(
        made=made, version=__version__, dqlite_version=library, controller_id=member, cluster_uuid=cluster, epoch=epoch
    )
