"""The storage `data`, and what a unit does with the data of another unit that it finds there.

A unit that has the storage when it is installed keeps its state directory there, and /var/lib/ha-controller is a link.
A unit without the storage keeps its data on its machine, even if it gets the storage later. Only Juju knows where the
storage is mounted: the place differs between Juju's versions, and Juju 4 chooses a new one at each attachment.

The data decides which controller a new unit is: if the unit finds data in its storage, it continues as the controller
that wrote this data, under the same id. If that controller is gone for good, or the data is of another cluster, the
unit puts the data aside, and joins the others as a new controller.
"""

from __future__ import annotations

import dataclasses
import logging
import shutil
import time
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import ops

import controllerconf
import paths
from dbaccessor.state import hold
from dbcluster import UnitBag

if TYPE_CHECKING:
    from facts import Facts

logger = logging.getLogger(__name__)

NAME = "data"
DETACHED = ops.WaitingStatus(f"this unit's storage (name: {NAME}) is not attached")
_FOLDER = "ha-controller"
_ASIDE = "aside"
# The folders that `put_aside` does not move. mkfs creates lost+found.
_NOT_MOVED = (_ASIDE, "lost+found")


def adopt(model: ops.Model) -> bool:
    """If the unit has a storage but no state directory, create the directory in the storage and return True."""
    if paths.STATE_DIR.exists() or is_used() or not (attached := model.storages[NAME]):
        return False
    folder = attached[0].location / _FOLDER
    folder.mkdir(mode=0o700, exist_ok=True)
    clean(folder)
    paths.STATE_DIR.parent.mkdir(parents=True, exist_ok=True)
    paths.STATE_DIR.symlink_to(folder)
    logger.info("this unit's data is in its storage: %s", folder)
    return True


def follow(model: ops.Model, own: UnitBag) -> bool:
    """If this unit's storage is attached again at another place, point the link there and return True.

    The storage must hold the data of the controller and cluster that the unit has published in `own`.
    """
    if not is_used() or (folder := _mounted_folder(model)) is None:
        return False
    found = controllerconf.read(folder) if folder != paths.STATE_DIR.readlink() else None
    if found is None or found.controller_id != own.controller_id or own.cluster_uuid not in ("", found.cluster_uuid):
        return False
    link = paths.STATE_DIR.with_suffix(".new")
    link.unlink(missing_ok=True)
    link.symlink_to(folder)
    link.replace(paths.STATE_DIR)
    logger.info("this unit's storage has moved: %s", folder)
    return True


def is_used() -> bool:
    """Return whether this unit's data is in its storage."""
    return paths.STATE_DIR.is_symlink()


def clean(folder: Path) -> None:
    """Remove what belongs to one unit alone: its private key, and an operator's order to keep controllerd stopped."""
    shutil.rmtree(folder / "tls", ignore_errors=True)
    hold.release(folder)


def absence(model: ops.Model) -> ops.StatusBase | None:
    """Return the unit's status if the storage with its data is detached, or is being detached now; else None."""
    if not is_used():
        return None
    if (folder := _mounted_folder(model)) is None:
        return DETACHED
    if folder != paths.STATE_DIR.readlink():
        other = model.storages[NAME][0].full_id
        return ops.BlockedStatus(
            f"{other} does not hold this unit's data: juju detach-storage {other}, then attach the right storage"
        )
    return None if paths.STATE_DIR.exists() else DETACHED


def unused(model: ops.Model) -> str:
    """Return a note for the unit's status if the unit has a storage, but its data is on the machine; "" otherwise."""
    if is_used() or not model.storages[NAME]:
        return ""
    remedy = f"to move it: juju add-unit {model.app.name}, then juju remove-unit {model.unit.name}"
    return f"its data is not in the storage {NAME}, but on the machine; {remedy}"


def objection(now: Facts) -> str:
    """Return why this unit must not continue as the controller whose data is in its storage; "" if it may. Pure."""
    found = now.own.controller_id or (now.on_disk.controller_id if now.on_disk is not None else "")
    owner = now.app.units.get(found, now.unit)
    if found in now.app.departed:
        return f"controller {found} has departed for good"
    if now.disk.has_left and now.app.bootstrapped:
        return f"controller {found} has left the cluster"
    if now.own.controller_id:
        return ""
    if owner != now.unit and now.goal is not None and owner in now.goal.alive:
        return f"controller {found} belongs to {owner}"
    if now.app.cluster_uuid and now.disk.cluster_uuid not in ("", now.app.cluster_uuid):
        return f"it belongs to another cluster, {now.disk.cluster_uuid}"
    return ""


def missing(now: Facts) -> str:
    """Return a waiting message if this unit has put outdated data aside and is not a member yet; else "". Pure."""
    if not now.own.cluster_uuid or now.own.db_state or now.disk.cluster_uuid:
        return ""
    return f"waiting for the cluster: attach the storage {NAME} of the unit that was removed last to a new unit"


def put_aside(now: Facts, reason: str) -> Facts:
    """Move everything in the state directory into a new folder below aside/. Return the updated `Facts`."""
    target = paths.STATE_DIR / _ASIDE / time.strftime("storage-%Y%m%dT%H%M%SZ", time.gmtime())
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for entry in paths.STATE_DIR.iterdir():
        if entry.name not in _NOT_MOVED:
            entry.rename(target / entry.name)
    logger.warning("the data in the storage is not used, and kept in %s: %s", target, reason)
    # Keep publishing the cluster's uuid. Otherwise the leader could begin another cluster, although an operator may
    # still attach a former member's storage to a new unit.
    shown = now.disk.cluster_uuid if now.app.cluster_uuid in ("", now.disk.cluster_uuid) else ""
    disk = msgspec.structs.replace(now.disk, cluster_uuid=shown, state="")
    return dataclasses.replace(now, on_disk=None, disk=disk, own=UnitBag(address=now.own.address))


def _mounted_folder(model: ops.Model) -> Path | None:
    """Return the place for the state directory in the unit's storage; None if no storage is mounted."""
    try:
        location = next((one.location for one in model.storages[NAME]), None)
    except ops.ModelError as error:  # Juju lists a storage before it has mounted it.
        logger.info("the storage %s has no location yet: %s", NAME, error)
        return None
    return location / _FOLDER if location is not None and location.is_dir() else None
