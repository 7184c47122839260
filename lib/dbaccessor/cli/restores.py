"""The `dbaccessor restore` and `recover` commands, and an offline `import`. Most functions return a summary."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dbaccessor import conf, errors
from dbaccessor.backup import pipes, progress, removed_databases, restoring, sqlite_files, target_member
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import backups, interrupts, recovery
from dbaccessor.client.aio import namespaces
from dbaccessor.epoch import Epoch
from dbaccessor.network.inquiry import Inquiry
from dbaccessor.sql import internal_tables
from dbaccessor.standalone import member_names, settings
from dbaccessor.standalone.program import supervisor
from dbaccessor.state import reading
from dbaccessor.state.store import Store
from dbaccessor.support.text import spelling, standard_output


@dataclass(frozen=True)
class Target:
    """The options of a restore or an import.

    `member` is the id or address of the member that receives the data, if its directory does not identify it. `partial`
    confirms that the databases which the file lacks may be removed.
    """

    member: str | None
    put_aside: bool
    force: bool
    new_cluster: bool = False
    partial: bool = False


def restore(directory: Path, file: Path, target: Target) -> list[str]:
    with pipes.reading(file) as backup, progress.on_terminal("contacting the other members") as indicator:
        _prepare(directory)
        interrupts.describe(force_new_cluster.outcome_in(directory))
        with force_new_cluster.owning([directory]):
            member = _existing_member_id(directory, target.member) or _new_member_id(directory, backup, target)
            inquiry = Inquiry()
            if not target.partial:
                _refuse_removal(directory, backup, target, member, inquiry)
            result = restoring.restore(
                backup,
                directory,
                put_aside=target.put_aside,
                new_cluster=target.new_cluster,
                force=target.force,
                progress=lambda _: None,
                member=member,
                keep_name=True,
                inquiry=inquiry,
                shown=indicator,
            )
    counts = [
        f"{name}: {sum(count for key, count in tables.items() if key not in internal_tables.RESERVED)} rows"
        for name, tables in result.rows.items()
        if name != namespaces.CONTROLLER
    ]
    next_step = f"start member {result.identity.controller_id} in {directory}, then start the others once it is running"
    return list(filter(None, [*counts, *result.warnings, result.removal.warning, next_step]))


def _refuse_removal(directory: Path, backup: Path, target: Target, member: str | None, inquiry: Inquiry) -> None:
    """Raise Refused if the restore would remove a database, which a program would then recreate as an empty one."""
    manifest, destination = restoring.prepare(
        backup,
        directory,
        put_aside=target.put_aside,
        new_cluster=target.new_cluster,
        force=target.force,
        member=member,
        keep_name=True,
        skims=True,
        inquiry=inquiry,
    )
    removed_databases.require_confirmation(manifest, restoring.removal(manifest, destination, None))


def replace_with_file(directory: Path, file: Path, database: str, cluster: str | None, target: Target) -> list[str]:
    configuration = force_new_cluster.configuration_of(directory)
    member = configuration.controller_id if configuration else target.member
    if member is None:
        raise errors.Refused(
            f"no member has run in {directory}: add --member with the address of the member that will use it"
        )
    cluster = cluster or (configuration.cluster_uuid if configuration else settings.DEFAULT_CLUSTER)
    _prepare(directory)
    with tempfile.TemporaryDirectory(prefix=".import-", dir=directory) as folder:
        backup = sqlite_files.to_backup(
            file, database, backups.new_manifest(member, cluster, Epoch(0, "")), Path(folder)
        )
        return restore(directory, backup, target)


def recover(request: recovery.Request, *, apply: bool, as_json: bool) -> bool:
    """Run or preview a recovery, and print the report. Return False if no directory can be chosen."""
    result = recovery.apply(request, _take_over) if apply else recovery.plan(request)
    if as_json:
        standard_output.print_json(json.dumps(recovery.document(result), indent=2))
    else:
        lines = recovery.lines(result, lambda: "start this member first, then the others")
        standard_output.print_lines(line.plain for line in lines)
    return not result.plan.refusal


@contextlib.contextmanager
def _take_over(directories: Sequence[Path]) -> Iterator[None]:
    for directory in directories:
        if not directory.is_dir():
            raise errors.Refused(f"there is no directory {directory}")
        _prepare(directory)
    yield


def _prepare(directory: Path) -> None:
    _check_user(directory)
    if removed_databases.has_api_users(Store(directory).data_dir):
        raise errors.Refused(
            f"nothing was changed, because {directory} belongs to controllerd: use `hactl restore` or `hactl recover`,"
            " which keep revoked access revoked"
        )
    supervisor.stop_if_unused(directory)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)


def _existing_member_id(directory: Path, requested: str | None) -> str | None:
    """Return the id of the member that has run in the directory, if any. Raises Refused if `requested` differs."""
    if (config := force_new_cluster.configuration_of(directory)) is None:
        return None
    if requested and _id_of(requested, config.db_bind_addresses, config.dqlite_port) != config.controller_id:
        raise errors.Refused(f"{directory} belongs to member {config.controller_id}, not to {requested}")
    return config.controller_id


def _new_member_id(directory: Path, backup: Path, target: Target) -> str | None:
    """Return the id of the member that will run in a new directory, None to keep a stored id. Raises Refused."""
    if not target.member and (directory / reading.IDENTITY).exists():
        return None
    manifest, listed = restoring.read(backup, with_members=not target.new_cluster, skims=True)
    members = {member.controller_id: member.address for member in listed if member.address}
    if target.member:
        return _id_of(target.member, members, manifest.port or settings.Settings.port)
    return target_member.choose(manifest.controller_id, members, asyncio.run(target_member.on_this_machine(members)))


def _id_of(id_or_address: str, members: Mapping[str, str], port: int) -> str:
    """Resolve a member's id or address to its id. An unknown value is taken as the id of a new member."""
    return member_names.find(id_or_address, members, port) or spelling.clean(id_or_address)


def _check_user(directory: Path) -> None:
    """Raise Refused if the service probably runs as another user, and so could not read this process's files."""
    conf_path = directory / conf.FILE_NAME
    reference_path = next(path for path in (conf_path, directory, *directory.absolute().parents) if path.exists())
    owner = reference_path.stat().st_uid
    user = os.geteuid()
    # A directory's owner only restricts root: a container's volume belongs to root, and the service writes to it
    # through its group.
    if owner == user or (user != 0 and reference_path != conf_path):
        return
    alternative = "" if directory.exists() else f"; or first create {directory} as the service's user"
    raise errors.Refused(
        f"run this command as the user that owns {reference_path}, so that the service can read the files{alternative}"
    )
