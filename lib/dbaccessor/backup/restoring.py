"""Restores a backup for `hactl restore`: its databases become the first snapshot of a single-member cluster."""

from __future__ import annotations

import dataclasses
import hashlib
import uuid
from collections.abc import Callable, Collection, Iterable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor.backup import (
    amendments,
    archive,
    checking,
    database_list,
    reindexing,
    removed_databases,
    source_check,
    sqlite_files,
)
from dbaccessor.backup.archive import Manifest
from dbaccessor.backup.progress import Progress
from dbaccessor.backup.recover import comparison, force_new_cluster
from dbaccessor.backup.recover.force_new_cluster import CannotRecover, Target
from dbaccessor.backup.removed_databases import Removal
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.raft import new_log
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.modes import Rule
from dbaccessor.network.inquiry import Inquiry
from dbaccessor.state.identity import Identity, Known


@dataclass(frozen=True)
class Restored:
    """The result of a restore: the controller's new identity, and the archive's row counts by database and table."""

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

    If `into` has no controller.conf, the data is assigned to the controller `member`, by default the one that made
    `file`. With `keep_name`, a new cluster may have the same name as the backup's cluster, and differ only in its id.
    Pass the `inquiry` from an earlier `prepare` to avoid waiting twice for an unresponsive member. `progress` receives
    warnings, and `shown` the current step. For `present`, see `removal`. `adjust` may modify the unpacked databases.

    Raises BadArchive, CannotRecover or OSError. After an error nothing has changed, unless it is a CannotRecover whose
    message says that the restore stopped partway.
    """
    shown = shown or Progress()
    # `build` checks the whole archive, before the old data is touched.
    manifest, target = prepare(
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
    removed = removal(manifest, target, present)
    rows: dict[str, dict[str, int]] = {}
    warnings: list[str] = []

    def build(staging: Path, identity: Identity) -> tuple[Known, ...]:
        shown.set("checking the backup")
        content = checking.unpack(file, target.store.make_unpacked())
        adjust(content)
        if new_cluster:
            _mark_as_paused_copy(content.databases.get(CONTROLLER))
        rows.update(content.rows)
        for name in content.entered:
            progress(f"{name}: added to the database list, because the backup's list has no valid entry for it")
        shown.set("compacting the databases")
        compacted = {name: sqlite_files.compact(name, path) for name, path in content.databases.items()}
        shown.set("rebuilding the indexes")
        for name, path in compacted.items():
            indexes = [f"{name}: {failure}" for failure in reindexing.for_members(name, path)]
            too_large = size_limits.database_warning(name, path.stat().st_size)
            imports = database_list.import_warnings(path) if name == CONTROLLER else ()
            for warning in filter(None, (too_large, *sqlite_files.feature_warnings(name, path), *indexes, *imports)):
                warnings.append(warning)
                progress(warning)
        shown.set("writing the data")
        new_log.write(staging, identity.dqlite_id, identity.name, compacted)
        amendments.run_on_node((), staging, identity)  # Check that a node accepts the data.
        return () if new_cluster else _members_to_supersede(content.members, manifest, target, force)

    number = manifest.epoch.number + 1
    digest = hashlib.sha256(msgspec.json.encode(manifest)).hexdigest()
    new_identity = force_new_cluster.begin_anew(
        target, "restore", number, build, f"{file} cannot be restored", manifest.cluster_uuid, backup=digest
    )
    return Restored(new_identity, rows, tuple(warnings), removed)


def _mark_as_paused_copy(controller: Path | None) -> None:
    if controller is None:
        return
    with closing(archive.connect(controller)) as database:
        if database.execute("PRAGMA table_info(controller_config)").fetchall():
            database.execute(amendments.PAUSE.sql, amendments.PAUSE.params)


def removal(manifest: Manifest, where: Target, present: Collection[str] | None) -> Removal:
    """Return the databases that the restore removes. `present` lists the cluster's, if the caller has asked the leader.

    Otherwise the list is read from the target's files. If it has none, other members may still have the cluster's data.
    """
    may_be_stale = False
    if present is None and where.store.has_files():
        present = removed_databases.listed_in(where.store.data_dir)
        may_be_stale = any(member.controller_id != where.controller_id for member in where.store.members().known)
    elif present is None and not where.cluster_id:
        present = ()  # This is a new cluster.
    if present is not None and where.store.has_files():
        present = {*present, *removed_databases.unlisted_in(where.store.data_dir, present)}
    if present is not None and not manifest.epoch.number:
        # An import never contains this database, and without the charm it holds no user data.
        present = set(present) - {CONTROLLER}
    return removed_databases.compare(manifest, present, may_be_stale=may_be_stale)


def _members_to_supersede(
    members: Iterable[Known], manifest: Manifest, target: Target, force: bool
) -> tuple[Known, ...]:
    """Return the backup's members that the restored node will contact, making them put their data aside.

    A restore on a spare machine must not do that to members that were merely unreachable during `prepare`. Without
    `force`, only members already recorded in the directory are therefore included. A matching cluster id is not enough,
    because an earlier restore would also have given the directory that id.
    """
    is_tentative = force_new_cluster.has_rule(target.store.state_dir, Rule.TENTATIVE_RESTORE)
    include_all = not is_tentative or (force and target.cluster_id == manifest.epoch.cluster_id)
    names = {member.name for member in target.store.members().known}
    return tuple(m for m in members if m.controller_id != target.controller_id and (include_all or m.name in names))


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
    """Check that `restore` can succeed, and return the backup's manifest and the target.

    Changes nothing, so it is safe while controllerd runs. Raises BadArchive, CannotRecover or OSError if `restore`
    would refuse. For `skims`, see `archive.unpack`.
    """
    manifest, members = read(file, with_members=not (new_cluster or force), skims=skims)
    if not any(entry.size for entry in manifest.databases):
        raise CannotRecover(f"{file} contains no data, so restoring it would empty the cluster: choose another backup")
    source = _identity_of(manifest, member)
    target = _target_new_cluster(into, source, keep_name) if new_cluster else _target_same_cluster(into, source, force)
    if member and force_new_cluster.configuration_of(into) is None:
        target = dataclasses.replace(target, controller_id=member)  # An earlier restore may have had the wrong member.
    if target.store.has_files() and not put_aside:
        raise CannotRecover(f"{into} already contains data: to move that data to {into / 'aside'}, add --put-aside")
    inquiry = inquiry or Inquiry()
    target = force_new_cluster.ask_other_controllers(target, inquiry, force=force)
    if objection := source_check.objection(manifest, members, target, inquiry):
        raise CannotRecover(
            f"{objection}: to make a separate copy, add --new-cluster; to replace the members' data, stop them all"
            " first or add --force"
        )
    return manifest, target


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


def _target_same_cluster(into: Path, source: Identity, force: bool) -> Target:
    """Return a target that continues the directory's cluster, or the backup's if the directory has none."""
    try:
        target = force_new_cluster.target(into, source)
    except CannotRecover as error:
        if error.__cause__ is not None:  # The directory itself is unusable, even for a new cluster.
            raise
        raise CannotRecover(f"{error}: to use this backup here anyway, add --new-cluster") from error
    stored = target.store.identity()
    if stored is None or stored.cluster_uuid != target.cluster_uuid:
        return target
    is_import = not source.epoch.number
    is_name_enough = force or is_import or force_new_cluster.has_rule(into, Rule.NAME_IDENTIFIES_CLUSTER)
    if not (is_name_enough or comparison.may_be_one_cluster(stored, source)):
        raise CannotRecover(
            f"the backup has cluster id {source.epoch.cluster_id}, but {into} has {stored.epoch.cluster_id}: check that"
            " it is the right backup, then add --new-cluster or --force"
        )
    return dataclasses.replace(target, cluster_id=stored.epoch.cluster_id)


def _target_new_cluster(into: Path, source: Identity, keep_name: bool) -> Target:
    """Return a target that continues the directory's cluster (which must not be the backup's), or starts a new one."""
    configuration = force_new_cluster.configuration_of(into)
    configured_uuid = configuration.cluster_uuid if configuration is not None else ""
    # The charm and cloud instances identify their cluster by its name alone.
    keep_name = keep_name and not force_new_cluster.has_rule(into, Rule.NAME_IDENTIFIES_CLUSTER)
    if configured_uuid == source.cluster_uuid and not keep_name:
        raise CannotRecover(f"the configuration in {into} is for the backup's own cluster: omit --new-cluster")
    target_uuid = configured_uuid or (source.cluster_uuid if keep_name else str(uuid.uuid4()))
    target = force_new_cluster.target(into, source, cluster_uuid=target_uuid)
    stored = target.store.identity()
    if stored is None or stored.cluster_uuid != target_uuid:
        return dataclasses.replace(target, cluster_id="")
    if comparison.may_be_one_cluster(stored, source):
        raise CannotRecover(
            f"{into} may belong to the backup's own cluster: omit --new-cluster, or use a new directory"
        )
    return dataclasses.replace(target, cluster_id=stored.epoch.cluster_id)
