"""Restores a backup for `hactl restore`: its databases become the first snapshot of a cluster with one member."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor.backup import archive, checking, sqlitefiles
from dbaccessor.backup.archive import Manifest
from dbaccessor.dqlite import localnode, node
from dbaccessor.dqlite.raft import newlog
from dbaccessor.recover import newcluster
from dbaccessor.recover.newcluster import CannotRecover, Target
from dbaccessor.state.identity import Identity, Known


@dataclass(frozen=True)
class Restored:
    """The controller's new identity, and the number of rows that the archive has in each table of each database."""

    identity: Identity
    rows: dict[str, dict[str, int]]


def restore(
    file: Path,
    into: Path,
    *,
    put_aside: bool,
    new_cluster: bool,
    force: bool,
    progress: Callable[[str], None],
    member: str | None = None,
) -> Restored:
    """Restore `file` into the state directory `into`, which the caller has locked.

    If `into` has no controller.conf, the data goes to the controller `member`, by default to the one that made `file`.

    Raises BadArchive, CannotRecover or OSError. After an error, nothing has changed. The only exception is a
    CannotRecover whose text says that the restore stopped half way.
    """
    manifest, where = prepare(file, into, put_aside=put_aside, new_cluster=new_cluster, force=force, member=member)
    rows: dict[str, dict[str, int]] = {}

    def build(staging: Path, identity: Identity) -> tuple[Known, ...]:
        content = checking.unpack(file, where.store.make_unpacked())
        rows.update(content.rows)
        for name in content.entered:
            progress(f"{name}: added to the list of databases, because the backup's list has no correct row for it")
        compacted = {name: sqlitefiles.compact(name, path) for name, path in content.databases.items()}
        newlog.write(staging, identity.dqlite_id, identity.name, compacted)
        _try(staging, identity)
        return () if new_cluster else tuple(k for k in content.members if k.controller_id != identity.controller_id)

    number = manifest.epoch.number + 1
    return Restored(newcluster.begin_anew(where, "restore", number, build, f"{file} cannot be restored"), rows)


def _try(directory: Path, identity: Identity) -> None:
    """Start a node on this data and stop it. Raises DbAccessorError if the library does not accept the data."""
    address = localnode.bind_address(identity.dqlite_id)
    trial = node.Node(identity.dqlite_id, identity.name, directory, bind_address=address, connect=_refuse)
    trial.start()
    trial.stop()


def _refuse(_name: str) -> int:
    raise ConnectionRefusedError("the only member connects to no other node")


def prepare(
    file: Path, into: Path, *, put_aside: bool, new_cluster: bool, force: bool, member: str | None = None
) -> tuple[Manifest, Target]:
    """Check whether `restore` can work, and return what it restores, and where.

    Changes nothing, so it is safe while controllerd runs. Raises BadArchive, CannotRecover or OSError if `restore`
    would refuse.
    """
    manifest, _ = archive.unpack(file, None)
    where = _target(
        into, msgspec.structs.replace(manifest, controller_id=member or manifest.controller_id), new_cluster
    )
    if where.store.has_files() and not put_aside:
        raise CannotRecover(f"{into} holds data: to move this data to {into / 'aside'}, add --put-aside")
    return manifest, newcluster.ask_other_controllers(where, force=force)


def _target(into: Path, manifest: Manifest, new_cluster: bool) -> Target:
    if not new_cluster:
        known = Identity(
            cluster_uuid=manifest.cluster_uuid, controller_id=manifest.controller_id, dqlite_id=0, epoch=manifest.epoch
        )
        try:
            return newcluster.target(into, known)
        except CannotRecover as error:
            raise CannotRecover(f"{error}; or add --new-cluster to create another cluster with this content") from error
    configuration = newcluster.configuration_of(into)
    wanted = (configuration.cluster_uuid if configuration is not None else "") or str(uuid.uuid4())
    if wanted == manifest.cluster_uuid:
        raise CannotRecover(f"the configuration in {into} names the backup's own cluster: omit --new-cluster")
    return newcluster.target(into, None, cluster_uuid=wanted)
