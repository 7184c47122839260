"""Creates, lists and fetches backups, in this unit's backup directory and in the S3 bucket if one is configured."""

from __future__ import annotations

import contextlib
import datetime
import shutil
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

import control_socket
import hactl_process
import paths
from backup import due_times, last_backup, names
from backup.s3_settings import Access
from controller.unit.failure import Failure
from dbaccessor.support import files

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
    """A backup, and where it is: on this unit, in S3, or in both."""

    file: str
    made: str
    size: int
    here: bool
    s3: bool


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
    for name in names.expired(_local_sizes(), uuid, keep, file.name) if keep else ():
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


def list_all() -> tuple[list[ListedBackup], str]:
    """Return all backups, newest first, and the error from listing the S3 bucket ("" if there was none)."""
    local = _local_sizes()
    in_s3 = dict[str, int]()
    problem = ""
    try:
        with _open_bucket() as bucket:
            in_s3 = bucket.sizes() if bucket is not None else {}
    except Failure as error:
        problem = str(error)
    backups = [
        ListedBackup(
            name.text, name.made.isoformat(), (local | in_s3)[name.text], name.text in local, name.text in in_s3
        )
        for text in sorted(local | in_s3, reverse=True)
        if (name := names.parse(text))
    ]
    return backups, problem


def fetch(file: str) -> str:
    """Return the local path of the named backup, downloading it from S3 if necessary. Raises Failure.

    If `file` is not a backup's name (a path, for example), return it unchanged.
    """
    if names.parse(file) is None:
        return file
    path = paths.BACKUPS / file
    if not path.exists() and paths.S3_ACCESS.exists():
        try:
            with _lock_directory(), _open_bucket() as bucket, files.replacing(path) as copy:
                assert bucket is not None
                bucket.get(file, copy.write)
        except (Failure, OSError) as error:
            raise Failure(f"{file} could not be downloaded from S3: {error}") from error
    return str(path)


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
    """Return the backups that only this unit has, even if an operator named them. Manual and newer ones come first."""

    def rank(path: Path) -> tuple[bool, str]:
        name = names.parse(path.name)
        return name is None or not name.scheduled, path.name

    local = list(filter(Path.is_file, paths.BACKUPS.glob("[!.]*.tar*")))
    in_s3 = _try_bucket_sizes() if local else {}
    return sorted((path for path in local if in_s3.get(path.name) != path.stat().st_size), key=rank, reverse=True)


def _try_bucket_sizes() -> dict[str, int]:
    """Return the sizes of the files in the bucket, or none if it cannot be listed promptly."""
    sizes = dict[str, int]()

    def list_bucket() -> None:
        with contextlib.suppress(Failure), _open_bucket() as bucket:
            sizes.update(bucket.sizes() if bucket is not None else {})

    thread = threading.Thread(target=list_bucket, daemon=True)
    thread.start()
    thread.join(_LISTING_SECONDS)
    return dict(sizes)


def _local_sizes() -> dict[str, int]:
    return {path.name: path.stat().st_size for path in paths.BACKUPS.glob("*.tar")}
