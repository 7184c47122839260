"""Restores a backup for `hactl restore`: its databases become the first snapshot of a cluster with one member."""

from __future__ import annotations

import dataclasses
import hashlib
import uuid
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor.backup import archive, checking, removed_databases, source_check, sqlite_files
from dbaccessor.backup.archive import Manifest
from dbaccessor.backup.progress import Progress
from dbaccessor.backup.recover import comparison, force_new_cluster
from dbaccessor.backup.recover.force_new_cluster import CannotRecover, Target
from dbaccessor.backup.removed_databases import Removal
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite import local_node, node
from dbaccessor.dqlite.raft import new_log
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.modes import Rule
from dbaccessor.network.inquiry import Inquiry
from dbaccessor.state.identity import Identity, Known


@dataclass(frozen=True)
class Restored:
    """The controller's new identity, and the number of rows that the archive has in each table of each database."""

    identity: Identity
    rows: dict[str, dict[str, int]]
    warnings: tuple[str, ...]
    removal: Removal


def restore(
    file: Path,
    into: Path,
    *,
    put_aside: bool,
    new_cluster: bool,
    force: bool,
    progress: Callable[[str], None],
    member: str | None = None,
    keep_name: bool = False,
    inquiry: Inquiry | None = None,
    shown: Progress | None = None,
    present: Collection[str] | None = None,
    adjust: Callable[[checking.Content], None] = lambda _: None,
) -> Restored:
    """Restore `file` into the state directory `into`, which the caller has locked.

    If `into` has no controller.conf, the data goes to the controller `member`, by default to the one that made `file`.
    With `keep_name`, a new cluster may have the name of the backup's, and differ from it only by its id. Pass the
    `inquiry` of an earlier `prepare`, so that a silent member is waited for only once. `progress` gets warnings, and
    `shown` the current step. For `present`, see `removal`. `adjust` may change the unpacked databases.

    Raises BadArchive, CannotRecover or OSError. After an error, nothing has changed. The only exception is a
    CannotRecover whose text says that the restore stopped half way.
    """
    shown = shown or Progress()
    # `build` checks the whole archive, before the old data is touched.
    manifest, where = prepare(
        file,
        into,
        put_aside=put_aside,
        new_cluster=new_cluster,
        force=force,
        member=member,
        keep_name=keep_name,
        skims=True,
        inquiry=inquiry,
    )
    removed = removal(manifest, where, present)
    rows: dict[str, dict[str, int]] = {}
    warnings: list[str] = []

    def build(staging: Path, identity: Identity) -> tuple[Known, ...]:
        shown.set("checking the backup")
        content = checking.unpack(file, where.store.make_unpacked())
        adjust(content)
        rows.update(content.rows)
        for name in content.entered:
            progress(f"{name}: added to the database list, because the backup's list has no valid entry for it")
        shown.set("compacting the databases")
        compacted = {name: sqlite_files.compact(name, path) for name, path in content.databases.items()}
        for name, path in compacted.items():
            too_large = size_limits.database_warning(name, path.stat().st_size)
            for warning in filter(None, (too_large, *sqlite_files.collation_warnings(name, path))):
                warnings.append(warning)
                progress(warning)
        shown.set("writing the data")
        new_log.write(staging, identity.dqlite_id, identity.name, compacted)
        _try(staging, identity)
        return () if new_cluster else _left_behind(content.members, manifest, where, force)

    number = manifest.epoch.number + 1
    digest = hashlib.sha256(msgspec.json.encode(manifest)).hexdigest()
    restored = force_new_cluster.begin_anew(
        where, "restore", number, build, f"{file} cannot be restored", backup=digest
    )
    return Restored(restored, rows, tuple(warnings), removed)


def removal(manifest: Manifest, where: Target, present: Collection[str] | None) -> Removal:
    """Return which databases the restore removes. `present` are the cluster's, if the caller has asked its leader.

    Otherwise they are read from the target's files. Without files, other members may still have the cluster's data.
    """
    may_be_stale = False
    if present is None and where.store.has_files():
        present = removed_databases.listed_in(where.store.data_dir)
        may_be_stale = any(member.controller_id != where.controller_id for member in where.store.members().known)
    elif present is None and not where.cluster_id:
        present = ()  # A new cluster begins.
    if present is not None and where.store.has_files():
        present = {*present, *removed_databases.unlisted_in(where.store.data_dir, present)}
    if present is not None and not manifest.epoch.number:
        # An import never has this database, and a cluster without the charm keeps nothing of a user's in it.
        present = set(present) - {CONTROLLER}
    return removed_databases.compare(manifest, present, may_be_stale=may_be_stale)


def _left_behind(members: Iterable[Known], manifest: Manifest, where: Target, force: bool) -> tuple[Known, ...]:
    """Return the backup's members that the restored node seeks out. They then give up their data.

    A spare machine must not do that to members that were merely out of reach when `prepare` asked them. So without
    `force`, these are only the members that the directory has known. An earlier restore gave it their id, too.
    """
    is_tentative = force_new_cluster.has_rule(where.store.state_dir, Rule.TENTATIVE_RESTORE)
    all_of_them = not is_tentative or (force and where.cluster_id == manifest.epoch.cluster_id)
    names = {member.name for member in where.store.members().known}
    return tuple(m for m in members if m.controller_id != where.controller_id and (all_of_them or m.name in names))


def _try(directory: Path, identity: Identity) -> None:
    """Start a node on this data and stop it. Raises DbAccessorError if the library does not accept the data."""
    address = local_node.bind_address(identity.dqlite_id)
    trial = node.Node(identity.dqlite_id, identity.name, directory, bind_address=address, connect=_refuse)
    trial.start()
    trial.stop()


def _refuse(_name: str) -> int:
    raise ConnectionRefusedError("a single member does not connect to other nodes")


def prepare(
    file: Path,
    into: Path,
    *,
    put_aside: bool,
    new_cluster: bool,
    force: bool,
    member: str | None = None,
    keep_name: bool = False,
    skims: bool = False,
    inquiry: Inquiry | None = None,
) -> tuple[Manifest, Target]:
    """Check whether `restore` can work, and return what it restores, and where.

    Changes nothing, so it is safe while controllerd runs. Raises BadArchive, CannotRecover or OSError if `restore`
    would refuse. For `skims`, see `archive.unpack`.
    """
    manifest, members = read(file, with_members=not (new_cluster or force), skims=skims)
    if not any(entry.size for entry in manifest.databases):
        raise CannotRecover(f"{file} contains no data, so restoring it would empty the cluster: choose another backup")
    saved = _identity_of(manifest, member)
    where = _new_cluster(into, saved, keep_name) if new_cluster else _same_cluster(into, saved, force)
    if member and force_new_cluster.configuration_of(into) is None:
        where = dataclasses.replace(where, controller_id=member)  # An earlier restore may have had the wrong member.
    if where.store.has_files() and not put_aside:
        raise CannotRecover(f"{into} already contains data: to move that data to {into / 'aside'}, add --put-aside")
    inquiry = inquiry or Inquiry()
    where = force_new_cluster.ask_other_controllers(where, inquiry, force=force)
    if objection := source_check.objection(manifest, members, where, inquiry):
        raise CannotRecover(
            f"{objection}: to make a separate copy, add --new-cluster; to replace the members' data, stop them all"
            " first or add --force"
        )
    return manifest, where


def read(file: Path, *, with_members: bool, skims: bool) -> tuple[Manifest, tuple[Known, ...]]:
    """Return a backup's manifest, and the members that it lists. Raises BadArchive or OSError."""
    if not with_members:
        return archive.unpack(file, None, skims=skims)[0], ()
    with archive.scratch_folder() as folder:
        manifest, files = archive.unpack(file, Path(folder), only=CONTROLLER, skims=skims)
        return manifest, checking.members(files[CONTROLLER]) if CONTROLLER in files else ()


def _identity_of(manifest: Manifest, member: str | None = None) -> Identity:
    controller_id = member or manifest.controller_id
    return Identity(cluster_uuid=manifest.cluster_uuid, controller_id=controller_id, dqlite_id=0, epoch=manifest.epoch)


def _same_cluster(into: Path, saved: Identity, force: bool) -> Target:
    """Return a target that continues the directory's cluster, or the backup's if the directory has none."""
    try:
        where = force_new_cluster.target(into, saved)
    except CannotRecover as error:
        raise CannotRecover(f"{error}; or add --new-cluster to create a separate cluster from this backup") from error
    here = where.store.identity()
    if here is None or here.cluster_uuid != where.cluster_uuid:
        return where
    is_import = not saved.epoch.number
    is_name_enough = force or is_import or force_new_cluster.has_rule(into, Rule.NAME_IDENTIFIES_CLUSTER)
    if not (is_name_enough or comparison.may_be_one_cluster(here, saved)):
        raise CannotRecover(
            f"the backup has cluster id {saved.epoch.cluster_id}, but {into} has {here.epoch.cluster_id}: check that"
            " it is the right backup, then add --new-cluster or --force"
        )
    return dataclasses.replace(where, cluster_id=here.epoch.cluster_id)


def _new_cluster(into: Path, saved: Identity, keep_name: bool) -> Target:
    """Return a target that continues the directory's cluster, which must not be the backup's, or that begins one."""
    configuration = force_new_cluster.configuration_of(into)
    named = configuration.cluster_uuid if configuration is not None else ""
    # Only by its name do the charm and a cloud's instances know their cluster.
    keep_name = keep_name and not force_new_cluster.has_rule(into, Rule.NAME_IDENTIFIES_CLUSTER)
    if named == saved.cluster_uuid and not keep_name:
        raise CannotRecover(f"the configuration in {into} is for the backup's own cluster: omit --new-cluster")
    wanted = named or (saved.cluster_uuid if keep_name else str(uuid.uuid4()))
    where = force_new_cluster.target(into, saved, cluster_uuid=wanted)
    here = where.store.identity()
    if here is None or here.cluster_uuid != wanted:
        return dataclasses.replace(where, cluster_id="")
    if comparison.may_be_one_cluster(here, saved):
        raise CannotRecover(
            f"{into} may belong to the backup's own cluster: omit --new-cluster, or use a new directory"
        )
    return dataclasses.replace(where, cluster_id=here.epoch.cluster_id)
