"""Finds the logins of the data that `hactl restore` replaces, and applies them to the backup."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from controller.domain import restored_access
from controller.domain.restored_access import Logins
from controller.unit import control_client
from controller.unit.failure import Failure
from dbaccessor import errors
from dbaccessor.backup import archive, log_content
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.state.store import Store
from dbaccessor.support.sanitize import plain

_QUERY_SECONDS: Final = 10.0


class _Result(msgspec.Struct):
    rows: tuple[tuple[str]]


@dataclass(frozen=True)
class Outcome:
    """The users who can log in after a restore, and a sentence about them. It is "" if the backup has no users."""

    users: tuple[str, ...] = ()
    summary: str = ""


def ask_leader(state_dir: Path) -> Logins | None:
    """Return the leader's logins, or None if they are unavailable. A stand-by's or spare's files may be stale."""

    def scalar(database: str, sql: str) -> str:
        request = {"namespace": database, "sql": sql, "deadline-seconds": _QUERY_SECONDS}
        response = control_client.ask(state_dir, "POST", "/sql", request, control_client.DATABASE_SECONDS)
        return control_client.decoded(response, _Result).rows[0][0]

    try:
        return restored_access.read(scalar)
    except Failure:
        return None


def apply(databases: Mapping[str, Path], manifest: Manifest, store: Store, from_leader: Logins | None) -> Outcome:
    """Revoke in the backup's unpacked `databases` whatever the replaced data has revoked. Raises BadArchive."""
    identity = store.identity()
    epoch = identity.epoch if identity is not None and identity.cluster_uuid == manifest.cluster_uuid else None
    is_same_epoch = epoch == manifest.epoch
    current = from_leader or _read_files(store, manifest, is_same_epoch)
    is_later_epoch = epoch is not None and epoch.number > manifest.epoch.number
    try:
        is_kept = restored_access.apply(databases, current, is_same_epoch=is_same_epoch, is_later_epoch=is_later_epoch)
        users = restored_access.list_users(databases[CONTROLLER]) if CONTROLLER in databases else None
    except sqlite3.Error as error:
        raise BadArchive(f"the backup's users and credentials cannot be updated: {error}") from error
    if users is None:
        return Outcome()
    names = f"these users can log in: {plain(', '.join(users), None)}" if users else "no user has a password"
    if not is_kept:
        source = "the logins are the backup's, because no readable data here is known to continue it"
        return Outcome(
            tuple(users), f"{source}; {names}; revoke again any access that was revoked after {manifest.made}"
        )
    source = "the cluster's current logins" if from_leader else "the last logins that this controller stored"
    return Outcome(tuple(users), f"{source} are kept; {names}")


def _read_files(store: Store, manifest: Manifest, is_same_epoch: bool) -> Logins | None:
    """Return the logins in this controller's files, or None if those are unreadable or older than the backup."""
    try:
        if not store.has_files():
            return None
        if is_same_epoch and (disk_log.last_entry_on_disk(store.data_dir) or disk_log.NO_ENTRY).index < manifest.index:
            return None
        saved_names = (entry.name for entry in manifest.databases)
        others = {
            name for name in saved_names if name != CONTROLLER and not name.startswith(restored_access.MODEL_PREFIX)
        }
        with archive.scratch_folder() as folder:
            files = log_content.write_newest(store.data_dir, Path(folder), without=others)
            return restored_access.read(restored_access.from_files(files))
    except (OSError, ValueError, sqlite3.Error, errors.DbAccessorError):
        return None
