"""What a new unit does with the data of a removed unit that it finds in its storage.

The unit continues as the controller that wrote the data, under the same id, and waits for the members that the data
names (`topology`). If that controller is gone for good, or the data is of another cluster, the unit puts the data
aside, and joins as a new controller.
"""

from __future__ import annotations

import dataclasses
import logging
import time
from typing import TypeVar

import msgspec
import ops

import hook_facts
import paths
import storage
import workload
from control_socket import Status
from controller.unit import old_storage
from db_cluster import UnitBag
from dbaccessor.state.identity import Members
from dbaccessor.support import files, natural_order
from hook_facts import Facts

logger = logging.getLogger(__name__)

_ASIDE = "aside"
_DATA = "dqlite"
_STORAGES = "storages.json"
_NOT_MOVED = (_ASIDE, _STORAGES, "lost+found")

_T = TypeVar("_T")


def take_over(model: ops.Model, facts: Facts) -> Facts:
    """Return the facts with what this unit publishes about its storage. Put the data aside if it must not be used."""
    # A later application knows nothing of this one. So each storage keeps the names of the others.
    names = {**_read(_STORAGES, dict[str, str]), **facts.app.storages}
    files.replace(paths.STATE_DIR / _STORAGES, msgspec.json.encode(names))
    own = dataclasses.replace(facts.own, storage=model.storages[storage.NAME][0].full_id)
    is_ours = facts.app.cluster_uuid in ("", facts.disk.cluster_uuid)
    if not own.controller_id and facts.disk.cluster_uuid and is_ours:
        known = {k.controller_id for k in _read("members.json", Members).known if not k.dropped}
        own = dataclasses.replace(own, former_members=tuple(natural_order.sort({facts.controller_id, *known})))
    if not (reason := objection(facts)):
        return dataclasses.replace(facts, own=own)
    workload.stop()
    storage.forget_settings(paths.STATE_DIR)
    target = paths.STATE_DIR / _ASIDE / time.strftime(f"{old_storage.PREFIX}%Y%m%dT%H%M%SZ", time.gmtime())
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for entry in paths.STATE_DIR.iterdir():
        if entry.name not in _NOT_MOVED:
            entry.rename(target / entry.name)
    logger.warning("not using the data found in the storage; moved it to %s: %s", target, reason)
    # Keep publishing the cluster's uuid. Otherwise the leader could found another cluster.
    disk = hook_facts.Identity(facts.disk.cluster_uuid if is_ours else "")
    own = UnitBag(address=own.address, storage=own.storage, former_members=own.former_members)
    return dataclasses.replace(facts, on_disk=None, disk=disk, own=own, node_state="")


def objection(facts: Facts) -> str | None:
    """Return why this unit must not continue as the controller whose data is in its storage; None if it may. Pure."""
    found = facts.own.controller_id or (facts.on_disk.controller_id if facts.on_disk is not None else "")
    owner = facts.app.units.get(found, facts.unit)
    if found in facts.app.departed:
        return f"controller {found} has departed permanently"
    if facts.disk.has_left and facts.app.cluster_uuid:
        return f"controller {found} has left the cluster"
    if facts.own.controller_id:
        return None
    if owner != facts.unit and facts.goal is not None and owner in facts.goal.alive:
        return f"controller {found} belongs to {owner}"
    if facts.app.cluster_uuid and facts.disk.cluster_uuid not in ("", facts.app.cluster_uuid):
        return f"it belongs to another cluster, {facts.disk.cluster_uuid}"
    return None


def status(facts: Facts, node: Status | None) -> ops.StatusBase | None:
    """Return what an operator must do about old data: attach more of it, or see to what was put aside."""
    cluster = node.cluster if node is not None else None
    aside = {folder: hook_facts.identity(folder) for folder in old_storage.directories(paths.STATE_DIR)}
    if node is not None and node.serves and cluster is not None:
        for folder, old in aside.items():
            # A leader has all that was committed in its epoch. A member left only after the others had its writes.
            is_covered = old.has_left or old.epoch == cluster.epoch
            is_settled = (old.cluster_uuid == cluster.uuid and is_covered) or old_storage.is_recovered(folder)
            if old.cluster_uuid and not is_settled:
                # Recovery refuses the identity of another cluster. Without it, the data gets this cluster's.
                source = folder if old.cluster_uuid == cluster.uuid else folder / _DATA
                return ops.BlockedStatus(
                    f"{folder} may contain writes that the cluster lacks: move it elsewhere, or preview what reverting"
                    f" to it would discard: juju run {facts.unit} recover-cluster force=true from={source}"
                )
        return None
    known = _read(_STORAGES, dict[str, str])
    here = {old.controller_id for old in aside.values()}
    awaited = (i for i in facts.own.former_members if facts.app.units.get(i) == "" and i not in here)
    wanted = [
        name
        for i in awaited
        if (name := known.get(i, f"<storage of controller {i}>")) not in facts.app.storages.values()
    ]
    is_member = bool(facts.disk.state)
    if not wanted or (is_member and (cluster is None or cluster.health != "no-quorum")):
        return None
    attach = f"juju add-unit {facts.unit.rpartition('/')[0]} --attach-storage {' or '.join(wanted)}"
    override = f"juju run {facts.unit} rebuild-cluster force=true" if is_member else f"hactl recover, from {_ASIDE}/"
    return ops.BlockedStatus(
        f"this unit's storage {'may be' if is_member else 'is'} outdated: {attach}; if that storage is lost: {override}"
    )


def note(node: Status | None) -> str | None:
    """Return a note for the unit's status while data of an ended epoch, which controllerd put aside, is still there."""
    epoch = node.cluster.epoch if node is not None and node.cluster is not None else None
    folder = paths.STATE_DIR / _ASIDE
    ended = any(hook_facts.identity(old).epoch not in (None, epoch) for old in folder.glob("dqlite-*"))
    return (
        f"{folder} may contain writes that the cluster lacks: move it elsewhere once you are sure you don't need them"
        if ended
        else None
    )


def _read(name: str, kind: type[_T]) -> _T:
    try:
        return msgspec.json.decode((paths.STATE_DIR / name).read_bytes(), type=kind)
    except (FileNotFoundError, msgspec.DecodeError):
        return kind()
