"""Restores a backup for `hactl restore`: its databases become the first snapshot of a cluster with one member."""

from __future__ import annotations

import sqlite3
import uuid
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor.backup import archive, databaselist
from dbaccessor.backup.archive import Manifest
from dbaccessor.dqlite import localnode, node
from dbaccessor.dqlite.raft import newlog
from dbaccessor.recover import newcluster
from dbaccessor.recover.newcluster import CannotRecover, Target
from dbaccessor.schema import quoted
from dbaccessor.schema.namespaces import CONTROLLER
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
        _, files = archive.unpack(file, where.store.make_unpacked())
        for name, path in files.items():
            archive.check_database(name, path)
            rows[name] = _count_rows(path)
        databases, entered = databaselist.complete(files, where.store.unpacked_dir / f"{CONTROLLER}.sqlite")
        for name in entered:
            progress(f"{name}: added to the list of databases, because the backup's list has no correct row for it")
        members = _take_members(files[CONTROLLER]) if "controller_node" in rows.get(CONTROLLER, ()) else ()
        # A database that was listed, but had no content yet, is an empty file in the archive.
        content = {name: _compact(path) for name, path in databases.items() if path.stat().st_size}
        newlog.write(staging, identity.dqlite_id, identity.name, content)
        _try(staging, identity)
        return () if new_cluster else tuple(k for k in members if k.controller_id != identity.controller_id)

    number = manifest.epoch.number + 1
    return Restored(newcluster.begin_anew(where, "restore", number, build, f"{file} cannot be restored"), rows)


def _count_rows(path: Path) -> dict[str, int]:
    """Return the number of rows in each table, except virtual tables, whose rows are in other tables."""
    if not path.stat().st_size:
        return {}
    with closing(archive.open_database(path)) as database:
        names = database.execute(
            "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'"
            " AND sql NOT LIKE 'CREATE VIRTUAL%'"
        ).fetchall()
        return {n: database.execute(f"SELECT count(*) FROM {quoted(n)}").fetchone()[0] for (n,) in names}


def _take_members(controller: Path) -> tuple[Known, ...]:
    """Delete the old members from this database, and return them. The restored controller adds itself at its start."""
    with closing(sqlite3.connect(controller, isolation_level=None)) as database:
        found = database.execute("SELECT controller_id, name, dqlite_bind_address FROM controller_node").fetchall()
        database.execute("DELETE FROM controller_node")
        database.execute("DELETE FROM controller_dropped")
    return tuple(Known(str(i), str(n), str(a)) for i, n, a in found)


def _compact(path: Path) -> Path:
    """Replace the database by a copy without free pages, and return its path. Keep the rowids; use WAL, as nodes do."""
    copy = path.with_suffix(".compact")
    with closing(archive.open_database(path)) as database:
        archive.declare_missing_functions(database)
        database.execute("VACUUM INTO ?", (str(copy),))
    path.unlink()
    with closing(sqlite3.connect(copy)) as database:
        database.execute("PRAGMA journal_mode = WAL")
    return copy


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
