"""The storage `data`: where Juju has mounted it, and whether the unit's state directory is in it.

A unit that has the storage when it is installed keeps its state directory there, and /var/lib/ha-controller is a link.
A unit without the storage keeps its data on its machine, even if it gets the storage later. Only Juju knows where the
storage is mounted: the place differs between Juju's versions, and Juju 4 chooses a new one at each attachment.
`removal.old_data` decides about data that a new unit finds there.
"""

from __future__ import annotations

import logging
import shutil
from pathlib import Path

import ops

import controller_conf
import paths
from controller.unit import charm_settings, hold, lxd_settings
from db_cluster import UnitBag

logger = logging.getLogger(__name__)

REGISTRATIONS = "registrations"  # A folder in the state directory, with one file for each user.
NAME = "data"
DETACHED = ops.WaitingStatus(f"this unit's storage (name: {NAME}) is not attached")
_FOLDER = "ha-controller"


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


def sync(model: ops.Model, own: UnitBag) -> bool:
    """If this unit's storage is attached again at another place, point the link there and return True.

    The storage must hold the data of the controller and cluster that the unit has published in `own`.
    """
    if not is_used() or (folder := _mounted_folder(model)) is None:
        return False
    found = controller_conf.read(folder) if folder != paths.STATE_DIR.readlink() else None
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
    """Remove what belongs to one unit alone: its secrets, and an operator's order to keep controllerd stopped."""
    for secrets in ("tls", REGISTRATIONS):
        shutil.rmtree(folder / secrets, ignore_errors=True)
    forget_settings(folder)
    hold.release(folder)


def forget_settings(folder: Path) -> None:
    """Delete the files with the secrets of jobs and of LXD, and any temporary copy that a killed hook has left."""
    for name in (charm_settings.FILE_NAME, lxd_settings.FILE_NAME):
        for file in folder.glob(f"*{name}*"):
            file.unlink()


def absence(model: ops.Model) -> ops.StatusBase | None:
    """Return the unit's status if the storage with its data is detached, or is being detached now; else None."""
    if not is_used():
        return None
    if (folder := _mounted_folder(model)) is None:
        return DETACHED
    if folder != paths.STATE_DIR.readlink():
        other = model.storages[NAME][0].full_id
        return ops.BlockedStatus(
            f"{other} does not contain this unit's data: run juju detach-storage {other},"
            " then attach the correct storage"
        )
    return None if paths.STATE_DIR.exists() else DETACHED


def unused(model: ops.Model) -> str | None:
    """Return a note for the unit's status if the unit has a storage, but its data is on the machine; None otherwise."""
    if is_used() or not model.storages[NAME]:
        return None
    remedy = f"to move it: juju add-unit {model.app.name}, then juju remove-unit {model.unit.name}"
    return f"data is on the machine's disk, not in the {NAME} storage; {remedy}"


def _mounted_folder(model: ops.Model) -> Path | None:
    """Return the place for the state directory in the unit's storage; None if no storage is mounted."""
    try:
        location = next((one.location for one in model.storages[NAME]), None)
    except ops.ModelError as error:  # Juju lists a storage before it has mounted it.
        logger.info("storage %s has no location yet: %s", NAME, error)
        return None
    return location / _FOLDER if location is not None and location.is_dir() else None
