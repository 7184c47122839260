"""Creates, lists and fetches backups, in this unit's backup directory and in the S3 bucket if one is configured."""

from __future__ import annotations

import contextlib
import datetime
import shlex
import shutil
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import ops

import control_socket
import hactl_process
import paths
from backup import due_times, inventory, last_backup, names
from backup.inventory import Backup
from backup.s3_settings import Access
from controller.unit.failure import Failure
from dbaccessor.support import files, natural_order

if TYPE_CHECKING:
    from backup import s3

_LOCK_SECONDS = 600
_LISTING_SECONDS = 5.0


@dataclass(frozen=True)
class NewBackup:
    """A backup that was just created. `copy` is the URL of its copy in S3, or "" if there is no bucket."""

    file: Path
    databases: int
    size: int
    copy: str


class ListedBackup(msgspec.Struct, frozen=True):
    """A backup, and where it is. `units` have a copy, and `here` is true if this unit is one of them."""

    file: str
    made: str
    size: int
    here: bool
    s3: bool
    units: tuple[str, ...]


def create(unit: str, say: Callable[[str], None], *, keep: int = 0) -> NewBackup:
    """Back up all databases to a new file, copy it to S3, and record the outcome for the unit status. Raises Failure.

    A non-zero `keep` marks a scheduled backup, after which only the newest `keep` scheduled backups are kept.
    """
    try:
        with _lock_directory():
            last_backup.remember(last_backup.UNFINISHED)
            backup = _create_and_upload(unit, say, keep)
    except (Failure, OSError) as error:
        last_backup.remember(str(error))
        raise Failure(str(error)) from error
    last_backup.remember()
    return backup


def _create_and_upload(unit: str, log: Callable[[str], None], keep: int) -> NewBackup:
    status = control_socket.status(paths.STATE_DIR)
    if status is None or status.cluster is None:
        raise Failure(
            f"controllerd on {unit} is not in a cluster or is not responding: see `journalctl -u ha-controller`"
        )
    uuid = status.cluster.uuid
    now = datetime.datetime.now(datetime.UTC)
    file = paths.BACKUPS / names.new(now, uuid, unit, scheduled=keep > 0)
    manifest = hactl_process.run(["backup"], [str(file)], log)
    s3_url = ""
    for name in names.expired((path.name for path in inventory.local()), uuid, keep, file.name) if keep else ():
        (paths.BACKUPS / name).unlink(missing_ok=True)
    try:
        with _open_bucket() as bucket:
            if bucket is not None:
                bucket.put(file.name, file)
                s3_url = bucket.url + file.name
                for name in names.expired(bucket.sizes(), uuid, keep, file.name) if keep else ():
                    bucket.delete(name)
                bucket.abort_uploads(lambda name: names.is_abandoned(name, file.name))
    except Failure as error:
        problem = "an old copy could not be deleted from S3" if s3_url else "it could not be uploaded to S3"
        raise Failure(f"{file} was created, but {problem}: {error}") from error
    due_times.record_success()
    return NewBackup(file, len(manifest["databases"]), file.stat().st_size, s3_url)


def list_all(charm: ops.CharmBase) -> tuple[list[ListedBackup], str]:
    """Return the backups on all units and in S3, newest first, and the error from listing the bucket, or ""."""
    by_unit = inventory.of_all_units(charm)
    in_s3 = list[Backup]()
    problem = ""
    try:
        in_s3 = _list_bucket()
    except Failure as error:
        problem = str(error)
    holders: dict[Backup, list[str]] = {backup: [] for backup in in_s3}
    for unit in natural_order.sort(by_unit):
        for backup in by_unit[unit]:
            holders.setdefault(backup, []).append(unit)
    uploaded = set(in_s3)
    backups = [
        ListedBackup(b.file, b.made.isoformat(), b.size, charm.unit.name in units, b in uploaded, tuple(units))
        for b, units in holders.items()
    ]
    return sorted(backups, key=lambda backup: (backup.made, backup.file), reverse=True), problem


def fetch(charm: ops.CharmBase, file: str) -> Path:
    """Return the path of a file on this unit, given that path or a backup's name. Raises Failure.

    A backup that is only in S3 is downloaded.
    """
    path = Path(file).absolute() if "/" in file else paths.BACKUPS / file
    if path.is_file():
        return path
    problem = f"{charm.unit.name} has no file {path}"
    if names.parse(file) and paths.S3_ACCESS.exists():
        try:
            with _lock_directory(), _open_bucket() as bucket, files.replacing(path) as copy:
                assert bucket is not None
                bucket.get(file, copy.write)
        except (Failure, OSError) as error:
            problem = f"{file} could not be downloaded from S3: {error}"
        else:
            return path
    # A handover puts the old unit's name in front of a name that the operator chose.
    copies = [
        f"on {unit} with {shlex.quote(f'file={backup.file}')}"
        for unit, backups in inventory.of_all_units(charm).items()
        for backup in backups
        if f"-{backup.file}".endswith(f"-{path.name}")
    ]
    remedy = f"run this action {', or '.join(copies)}" if copies else "see list-backups, or copy it with `juju scp`"
    raise Failure(f"{problem}: {remedy}")


def _open_bucket() -> contextlib.AbstractContextManager[s3.Bucket | None]:
    """Open the bucket with the settings stored by the last hook, if there are any. Raises Failure."""
    try:
        access = msgspec.json.decode(paths.S3_ACCESS.read_bytes(), type=Access)
    except FileNotFoundError:
        return contextlib.nullcontext()
    except msgspec.DecodeError as error:
        raise Failure(f"{paths.S3_ACCESS} cannot be read: the next hook will rewrite it") from error
    if access.problem:
        raise Failure(access.problem)
    from backup import s3

    return s3.open_bucket(access)


@contextlib.contextmanager
def _lock_directory() -> Iterator[None]:
    """Lock the backup directory, and delete the leftovers of an interrupted backup or download. Raises OSError."""
    import filelock

    paths.BACKUPS.mkdir(mode=0o700, parents=True, exist_ok=True)
    with filelock.FileLock(paths.BACKUPS / ".lock", timeout=_LOCK_SECONDS, mode=0o600):
        for leftover in paths.BACKUPS.glob(".*"):
            if leftover.name.startswith(".check-"):
                shutil.rmtree(leftover)
            elif names.parse(leftover.stem[1:]):
                leftover.unlink()
        yield


def local_files() -> list[Path]:
    """Return the backups on this unit that are not known to be in S3, in the order of `inventory.local`."""
    local = inventory.local()
    in_s3 = _try_to_list_bucket() if local else ()
    return [path for path, backup in local.items() if backup not in in_s3]


def _try_to_list_bucket() -> set[Backup]:
    """Return the backups in the bucket, or none if it cannot be listed promptly."""
    backups = set[Backup]()

    def list_bucket() -> None:
        with contextlib.suppress(Failure):
            backups.update(_list_bucket())

    thread = threading.Thread(target=list_bucket, daemon=True)
    thread.start()
    thread.join(_LISTING_SECONDS)
    return set(backups)


def _list_bucket() -> list[Backup]:
    """Return the backups that the charm has uploaded. The bucket may have other files too. Raises Failure."""
    with _open_bucket() as bucket:
        sizes = bucket.sizes() if bucket is not None else {}
    return [Backup(file, name.made, size) for file, size in sizes.items() if (name := names.parse(file))]
