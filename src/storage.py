"""Manages the optional `data` storage volume, and the link from the state directory to it.

If a unit has the volume when it is installed, it keeps its state directory there, and /var/lib/ha-controller is a
symlink. A unit without the volume keeps its data on the machine's disk, even if a volume is attached later. Only Juju
knows the mount point, which differs between Juju versions and, on Juju 4, changes with each attachment.
`removal.old_data` handles any data that a new unit finds on the volume.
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
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem

logger = logging.getLogger(__name__)

REGISTRATIONS = "registrations"  # A subdirectory of the state directory, with one file for each user.
NAME = "data"
_DIRECTORY = "ha-controller"


def adopt(model: ops.Model) -> bool:
    """If the unit has a volume but no state directory, create the directory on the volume and return True."""
    if paths.STATE_DIR.exists() or is_used() or not (attached := model.storages[NAME]):
        return False
    directory = attached[0].location / _DIRECTORY
    directory.mkdir(mode=0o700, exist_ok=True)
    remove_private_files(directory)
    paths.STATE_DIR.parent.mkdir(parents=True, exist_ok=True)
    paths.STATE_DIR.symlink_to(directory)
    logger.info("this unit's data is in its storage: %s", directory)
    return True


def sync(model: ops.Model, own: UnitBag) -> bool:
    """If this unit's volume was reattached at another mount point, update the symlink and return True.

    The volume must hold the data of the controller and cluster that the unit has published in `own`.
    """
    if not is_used() or (directory := _find_mounted_directory(model)) is None:
        return False
    conf = controller_conf.read(directory) if directory != paths.STATE_DIR.readlink() else None
    if conf is None or conf.controller_id != own.controller_id or own.cluster_uuid not in ("", conf.cluster_uuid):
        return False
    link = paths.STATE_DIR.with_suffix(".new")
    link.unlink(missing_ok=True)
    link.symlink_to(directory)
    link.replace(paths.STATE_DIR)
    logger.info("this unit's storage has moved: %s", directory)
    return True


def is_used() -> bool:
    """Return whether this unit's data is on its storage volume."""
    return paths.STATE_DIR.is_symlink()


def remove_private_files(folder: Path) -> None:
    """Remove the files that must not pass to another unit: the secrets, and the hold that keeps controllerd stopped."""
    for name in ("tls", REGISTRATIONS):
        shutil.rmtree(folder / name, ignore_errors=True)
    forget_settings(folder)
    hold.release(folder)


def forget_settings(folder: Path) -> None:
    """Delete the files that contain job and LXD secrets, including temporary copies left by a killed hook."""
    for name in (charm_settings.FILE_NAME, lxd_settings.FILE_NAME):
        for file in folder.glob(f"*{name}*"):
            file.unlink()


def missing_volume_problem(model: ops.Model) -> Problem | None:
    """Return a problem if the volume with this unit's data is detached or being detached, or else None."""
    if not is_used():
        return None
    if (directory := _find_mounted_directory(model)) is None:
        return Code.STORAGE_DETACHED()
    if directory != paths.STATE_DIR.readlink():
        return Code.STORAGE_WRONG(storage=model.storages[NAME][0].full_id)
    return None if paths.STATE_DIR.exists() else Code.STORAGE_DETACHED()


def unused_volume_note(model: ops.Model) -> Problem | None:
    """Return a note for the unit status if the unit has a volume but keeps its data on the machine's disk."""
    if is_used() or not model.storages[NAME]:
        return None
    return Code.STORAGE_UNUSED(app=model.app.name, unit=model.unit.name)


def _find_mounted_directory(model: ops.Model) -> Path | None:
    """Return the path of the state directory on the unit's volume, or None if no volume is mounted."""
    try:
        location = next((volume.location for volume in model.storages[NAME]), None)
    except ops.ModelError as error:  # Juju lists a volume before it has mounted it.
        logger.info("storage %s has no location yet: %s", NAME, error)
        return None
    return location / _DIRECTORY if location is not None and location.is_dir() else None
