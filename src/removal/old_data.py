"""Decides what a new unit does with the data that a removed unit has left on its storage volume.

The unit continues as the controller that wrote the data, with the same id, and waits for the members recorded in that
data (`topology`). If that controller has been permanently removed, or the data belongs to another cluster, the unit
puts the data aside and joins as a new controller.
"""

from __future__ import annotations

import dataclasses
import logging
import shutil
import time
from pathlib import Path

import msgspec
import ops

import hactl_process
import hook_facts
import paths
import storage
import workload
from control_socket import Status
from controller.unit import old_storage
from controller.unit.failure import Failure
from db_cluster import UnitBag
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.reading import NewerFile
from dbaccessor.support import files, natural_order
from hook_facts import Facts

logger = logging.getLogger(__name__)

_ASIDE = "aside"
_DATA_HISTORY = "data-history"
_VERDICT = "unused"
_MAX_INSPECTED_BYTES = 128 << 20  # A hook must not wait for hactl to read a large database.
_STORAGES = "storages.json"
_NOT_MOVED = (_ASIDE, _STORAGES, "lost+found")


def take_over(model: ops.Model, facts: Facts) -> Facts:
    """Adopt the data on the storage volume, or put it aside if it must not be used. Return the updated facts."""
    # Record the names of all volumes on each one, because a later application cannot read this one's databags.
    storage_names = {**_read_json(_STORAGES, dict[str, str]), **facts.app.storages}
    files.replace(paths.STATE_DIR / _STORAGES, msgspec.json.encode(storage_names))
    own_bag = dataclasses.replace(facts.own, storage=model.storages[storage.NAME][0].full_id)
    is_ours = facts.app.cluster_uuid in ("", facts.node_identity.cluster_uuid)
    if not own_bag.controller_id and facts.node_identity.cluster_uuid and is_ours:
        own_bag = dataclasses.replace(
            own_bag, former_members=tuple(natural_order.sort({facts.controller_id, *_former_member_ids()}))
        )
    if not (reason := reason_to_reject(facts)):
        return dataclasses.replace(facts, own=own_bag)
    workload.stop()
    storage.forget_settings(paths.STATE_DIR)
    target = paths.STATE_DIR / _ASIDE / time.strftime(f"{old_storage.PREFIX}%Y%m%dT%H%M%SZ", time.gmtime())
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    shutil.rmtree(paths.STATE_DIR / _DATA_HISTORY, ignore_errors=True)  # It would never expire there.
    for entry in paths.STATE_DIR.iterdir():
        if entry.name not in _NOT_MOVED:
            entry.rename(target / entry.name)
    logger.warning("not using the data found in the storage; moved it to %s: %s", target, reason)
    # Keep publishing the cluster UUID. Otherwise, the leader could bootstrap another cluster.
    disk = hook_facts.Identity(facts.node_identity.cluster_uuid if is_ours else "")
    own_bag = UnitBag(address=own_bag.address, storage=own_bag.storage, former_members=own_bag.former_members)
    return dataclasses.replace(facts, conf_on_disk=None, node_identity=disk, own=own_bag, node_state="")


def _former_member_ids() -> set[str]:
    from dbaccessor.state.store import Store  # Importing it would slow down every other hook.

    try:
        return {k.controller_id for k in Store(paths.STATE_DIR).members().known if not k.dropped}
    except NewerFile:
        return set()  # controllerd refuses this data, and reports why.


def reason_to_reject(facts: Facts) -> str | None:
    """Return why this unit must not continue as the controller whose data is on its volume, or None if it may. Pure."""
    controller_id = facts.own.controller_id or (
        facts.conf_on_disk.controller_id if facts.conf_on_disk is not None else ""
    )
    owner = facts.app.units.get(controller_id, facts.unit)
    if controller_id in facts.app.departed:
        return f"controller {controller_id} has departed permanently"
    if facts.node_identity.has_left and facts.app.cluster_uuid:
        return f"controller {controller_id} has left the cluster"
    if facts.own.controller_id:
        return None
    if owner != facts.unit and facts.goal is not None and owner in facts.goal.alive:
        return f"controller {controller_id} belongs to {owner}"
    if facts.app.cluster_uuid and facts.node_identity.cluster_uuid not in ("", facts.app.cluster_uuid):
        return f"it belongs to another cluster, {facts.node_identity.cluster_uuid}"
    return None


def problem(facts: Facts, node: Status | None) -> Problem | None:
    """Return a problem if the operator must attach another volume or deal with data that was put aside."""
    cluster = node.cluster if node is not None else None
    aside = {folder: hook_facts.identity(folder) for folder in old_storage.directories(paths.STATE_DIR)}
    if node is not None and node.serves and cluster is not None:
        for folder, identity in aside.items():
            # A leader has all writes committed in its epoch. A member leaves only after the others have its writes.
            is_covered = identity.has_left or identity.epoch == cluster.epoch
            is_settled = (identity.cluster_uuid == cluster.uuid and is_covered) or old_storage.is_recovered(folder)
            if identity.cluster_uuid and not is_settled:
                return Code.STORAGE_HAS_WRITES(directory=folder, unit=facts.unit)
        return None
    storage_names = _read_json(_STORAGES, dict[str, str])
    ids_put_aside = {identity.controller_id for identity in aside.values()}
    awaited_ids = (i for i in facts.own.former_members if facts.app.units.get(i) == "" and i not in ids_put_aside)
    needed_storages = [
        name
        for i in awaited_ids
        if (name := storage_names.get(i, f"<storage of controller {i}>")) not in facts.app.storages.values()
    ]
    is_member = bool(facts.node_identity.state)
    if not needed_storages or (is_member and (cluster is None or cluster.health != "no-quorum")):
        return None
    return Code.STORAGE_OUTDATED(
        app=facts.unit.rpartition("/")[0],
        unit=facts.unit,
        storages=" or ".join(needed_storages),
        is_member=is_member,
        aside=not is_member and _newest_aside(),
    )


def _newest_aside() -> Path:
    """Return the directory of the data that was put aside most recently."""
    folder = paths.STATE_DIR / _ASIDE
    return max(folder.glob("*-*"), key=lambda directory: directory.name.partition("-")[2], default=folder / "DIR")


def note(node: Status | None) -> Problem | None:
    """Return a note for the unit status while data from a previous epoch is in aside/, unless nobody had used it."""
    if node is None or node.cluster is None:
        return None
    folder = paths.STATE_DIR / _ASIDE
    may_have_writes = any(
        hook_facts.identity(directory).epoch not in (None, node.cluster.epoch) and not _is_unused(directory)
        for directory in folder.glob("dqlite-*")
    )
    return Code.DATA_ASIDE(directory=folder) if may_have_writes else None


def _is_unused(directory: Path) -> bool:
    """Return whether this is the data of a cluster that nobody has used. hactl reads each small directory once."""
    verdict = directory / _VERDICT
    try:
        if not verdict.exists():
            is_small = sum(file.stat().st_size for file in directory.iterdir()) <= _MAX_INSPECTED_BYTES
            files.replace(verdict, b"true" if is_small and _ask_hactl(directory) else b"false")
        return verdict.read_bytes() == b"true"
    except OSError as error:
        logger.warning("cannot inspect %s: %s", directory, error)
        return False


def _ask_hactl(directory: Path) -> bool:
    dry_run = ["recover", "--force", f"--into={paths.STATE_DIR}"]
    try:
        (report,) = hactl_process.run(dry_run, [str(directory)], logger.info, check=False)["directories"]
    except Failure as error:
        logger.info("cannot inspect %s: %s", directory, error)
        return False
    return bool(report["unused"])


def _read_json[T](name: str, kind: type[T]) -> T:
    try:
        return msgspec.json.decode((paths.STATE_DIR / name).read_bytes(), type=kind)
    except (FileNotFoundError, msgspec.DecodeError):
        return kind()
