"""Finds the logins of the data that `hactl restore` or `recover` replaces, and says who can log in afterwards."""

from __future__ import annotations

import contextlib
import sqlite3
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from controller.domain import restored_access
from controller.domain.models.model import ALIVE
from controller.domain.restored_access import Kept, Logins
from controller.unit import control_client
from controller.unit.failure import Failure
from dbaccessor import errors
from dbaccessor.backup import archive, log_content, removed_databases
from dbaccessor.backup.amendments import Statement
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite import node_dir
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.state.identity import Identity
from dbaccessor.state.store import Store
from dbaccessor.support.sanitize import plain

if TYPE_CHECKING:
    from dbaccessor.backup.recover.comparison import Candidate, Plan

_LEADER_SECONDS: Final = 3.0
_QUERY_SECONDS: Final = 10.0


class _Result(msgspec.Struct):
    rows: tuple[tuple[str]]


class _Position(NamedTuple):
    """Where a copy of the data ends. Only positions of the same cluster can be compared."""

    cluster_uuid: str
    epoch_number: int
    log_index: int


class _Witness(NamedTuple):
    """The logins in one copy of the data."""

    logins: Logins
    position: _Position


# No copy of the data is later than the running leader's.
_LEADER: Final = _Position("", sys.maxsize, 0)


@dataclass(frozen=True)
class Outcome:
    """The statements to run on the new data, and who can then log in. `summary` is "" if that data has no users."""

    statements: tuple[Statement, ...] = field(default=(), repr=False)
    users: tuple[str, ...] = ()
    summary: str = ""


def ask_leader(state_dir: Path) -> Logins | None:
    """Return the leader's logins, or None if they are unavailable. A stand-by's or spare's files may be stale."""

    def scalar(database: str, sql: str) -> str:
        request = {"namespace": database, "sql": sql, "deadline-seconds": _QUERY_SECONDS}
        response = control_client.ask(state_dir, "POST", "/sql", request, control_client.DATABASE_SECONDS)
        return control_client.decoded(response, _Result).rows[0][0]

    try:
        return restored_access.read(scalar, (ALIVE,))  # A dying model's database may be dropped at any moment.
    except Failure:
        return None


def list_databases(state_dir: Path) -> tuple[str, ...] | None:
    """Return the leader's list of databases, or None if no leader responds promptly."""
    try:
        response = control_client.ask(state_dir, "GET", "/databases", {"deadline-seconds": _LEADER_SECONDS})
        return control_client.decoded(response, dict[str, tuple[str, ...]])["databases"]
    except Failure:
        return None


def for_backup(databases: Mapping[str, Path], manifest: Manifest, store: Store, from_leader: Logins | None) -> Outcome:
    """Compare a backup's unpacked `databases` with the data that it replaces. Raises BadArchive."""
    try:
        saved = restored_access.read(restored_access.from_files(databases))
    except sqlite3.Error as error:
        raise BadArchive(f"the backup's users and credentials cannot be read: {error}") from error
    position = _Position(manifest.cluster_uuid, manifest.epoch.number, manifest.index)
    witnesses = _find_witnesses(from_leader, [(store.data_dir, store.identity())])
    return _compare(saved, position, witnesses, backup_time=manifest.made)


def for_recovery(plan: Plan, store: Store, from_leader: Logins | None) -> Outcome:
    """Compare the chosen directory with the data that it replaces, and with the other directories. Raises Failure."""
    chosen = plan.chosen
    assert chosen is not None
    directories = [(store.data_dir, store.identity()), *((c.data_dir, c.identity) for c in plan.candidates)]
    others = {path.resolve(): identity for path, identity in directories}
    del others[chosen.data_dir.resolve()]
    witnesses = list(_find_witnesses(from_leader, others.items()))
    saved = _read_salvage(chosen) if chosen.log.damage else _read_files(chosen.data_dir, chosen.identity)
    if saved is None:
        if any(witness.logins.has_users for witness in witnesses):
            raise Failure(
                f"nothing was changed, because the users in {chosen.path} cannot be read: check that the temporary"
                " directory has free space, or choose other data"
            )
        return Outcome()
    if chosen.data_dir.resolve() == store.data_dir.resolve():
        witnesses.append(saved)  # Without any other data, these are the current logins.
    return _compare(saved.logins, saved.position, witnesses)


def _read_salvage(chosen: Candidate) -> _Witness | None:
    """Return the logins in the part of a damaged log that a recovery keeps, or None if they are unreadable."""
    with contextlib.suppress(OSError), archive.scratch_folder() as folder:
        node_dir.copy_data(chosen.data_dir, Path(folder))
        disk_log.cut(Path(folder), chosen.members.closed)
        return _read_files(Path(folder), chosen.identity)
    return None


def _find_witnesses(
    from_leader: Logins | None, directories: Iterable[tuple[Path, Identity | None]]
) -> Iterator[_Witness]:
    """Yield the readable logins, newest first."""
    if from_leader is not None:
        yield _Witness(from_leader, _LEADER)
    in_files = filter(None, (_read_files(*directory) for directory in directories))
    yield from sorted(in_files, key=lambda witness: witness.position[1:], reverse=True)


def _read_files(data_dir: Path, identity: Identity | None) -> _Witness | None:
    """Return the logins in a node's files, or None if those are unreadable."""
    listed = removed_databases.listed_in(data_dir) or ()
    others = {name for name in listed if name != CONTROLLER and not name.startswith(restored_access.MODEL_PREFIX)}
    try:
        index = (disk_log.last_entry_on_disk(data_dir) or disk_log.NO_ENTRY).index
        with archive.scratch_folder() as folder:
            files = log_content.write_newest(data_dir, Path(folder), None if listed else CONTROLLER, others)
            logins = restored_access.read(restored_access.from_files(files))
    except (OSError, ValueError, sqlite3.Error, errors.DbAccessorError):
        return None
    cluster_uuid, epoch_number = ("", 0) if identity is None else (identity.cluster_uuid, identity.epoch.number)
    return _Witness(logins, _Position(cluster_uuid, epoch_number, index))


def _compare(saved: Logins, position: _Position, witnesses: Iterable[_Witness], backup_time: str = "") -> Outcome:
    current = None
    for witness in witnesses:
        if restored_access.is_same_origin(saved, witness.logins):
            current = witness
            break
        current = current or witness
    their_position = _LEADER if current is None else current.position
    is_earlier = their_position.cluster_uuid == position.cluster_uuid and their_position < position
    update = restored_access.plan(
        saved, current and current.logins, is_current_later=not is_earlier, is_backup=bool(backup_time)
    )
    if not saved.has_users:
        return Outcome(update.statements)
    parts = [f"these users can log in: {_listing(update.users)}" if update.users else "no user has a password"]
    match update.kept:
        case Kept.CURRENT if their_position == _LEADER:
            parts.insert(0, "the cluster's current logins are kept")
        case Kept.CURRENT:
            parts.insert(0, "the last stored logins are kept")
        case Kept.COMMON:
            parts.insert(0, "each copy of the data has changes that the other lacks, so only logins in both are kept")
        case Kept.NEWER if not backup_time:
            parts.insert(0, "the recovered data has the newest logins")
        case Kept.NEWER | Kept.UNCHECKED:
            source = "the backup's" if backup_time else "the recovered data's"
            parts.insert(0, f"the logins are {source}, because no readable data here is known to continue it")
            parts.append(f"revoke again any access that was revoked after {backup_time or 'that data was written'}")
    if update.locked_out:
        parts.append(f"these users lose their access: {_listing(update.locked_out)}")
    return Outcome(update.statements, update.users, "; ".join(parts))


def _listing(names: Iterable[str]) -> str:
    return plain(", ".join(names), None)
