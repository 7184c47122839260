"""Makes, lists and fetches backups: in this unit's folder, and in the S3 bucket if the charm has one."""

from __future__ import annotations

import contextlib
import datetime
import shutil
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


@dataclass(frozen=True)
class NewBackup:
    """A new backup. `copy` is the URL of its copy in S3, "" without a bucket."""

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


def make(unit: str, say: Callable[[str], None], *, keep: int = 0) -> NewBackup:
    """Save all databases in a new file, and copy it to S3. Keep the outcome for the unit's status. Raises Failure.

    If `keep` is not 0, this is a scheduled backup. Then delete all scheduled backups except the newest `keep`.
    """
    try:
        with _folder():
            last_backup.remember(last_backup.UNFINISHED)
            made = _make(unit, say, keep)
    except (Failure, OSError) as error:
        last_backup.remember(str(error))
        raise Failure(str(error)) from error
    last_backup.remember()
    return made


def _make(unit: str, say: Callable[[str], None], keep: int) -> NewBackup:
    status = control_socket.status(paths.STATE_DIR)
    if status is None or status.cluster is None:
        raise Failure(
            f"controllerd on {unit} is not in a cluster or is not responding: see `journalctl -u ha-controller`"
        )
    uuid = status.cluster.uuid
    now = datetime.datetime.now(datetime.UTC)
    file = paths.BACKUPS / names.new(now, uuid, unit, scheduled=keep > 0)
    manifest = hactl_process.run(["backup"], [str(file)], say)
    copy = ""
    for name in names.expired(_sizes(), uuid, keep, file.name) if keep else ():
        (paths.BACKUPS / name).unlink(missing_ok=True)
    try:
        with _bucket() as bucket:
            if bucket is not None:
                bucket.put(file.name, file)
                copy = bucket.url + file.name
                for name in names.expired(bucket.sizes(), uuid, keep, file.name) if keep else ():
                    bucket.delete(name)
                bucket.abort_uploads(lambda name: names.is_abandoned(name, file.name))
    except Failure as error:
        what = "an old copy could not be deleted from S3" if copy else "it could not be uploaded to S3"
        raise Failure(f"{file} was created, but {what}: {error}") from error
    due_times.made()
    return NewBackup(file, len(manifest["databases"]), file.stat().st_size, copy)


def listed() -> tuple[list[ListedBackup], str]:
    """Return all backups, the newest first, and why the S3 bucket could not be listed ("" if there was no error)."""
    here = _sizes()
    there = dict[str, int]()
    problem = ""
    try:
        with _bucket() as bucket:
            there = bucket.sizes() if bucket is not None else {}
    except Failure as error:
        problem = str(error)
    found = [
        ListedBackup(name.text, name.made.isoformat(), (here | there)[name.text], name.text in here, name.text in there)
        for text in sorted(here | there, reverse=True)
        if (name := names.parse(text))
    ]
    return found, problem


def fetched(file: str) -> str:
    """Return the path of the backup with this name. Fetch it from S3 if this unit does not have it. Raises Failure.

    If `file` is not a backup's name (a path, for example), return it unchanged.
    """
    if names.parse(file) is None:
        return file
    path = paths.BACKUPS / file
    if not path.exists() and paths.S3_ACCESS.exists():
        try:
            with _folder(), _bucket() as bucket, files.replacing(path) as copy:
                assert bucket is not None
                bucket.get(file, copy.write)
        except (Failure, OSError) as error:
            raise Failure(f"{file} could not be downloaded from S3: {error}") from error
    return str(path)


def _bucket() -> contextlib.AbstractContextManager[s3.Bucket | None]:
    """Open the bucket whose settings the last hook has stored, if there is one. Raises Failure."""
    try:
        access = msgspec.json.decode(paths.S3_ACCESS.read_bytes(), type=Access)
    except FileNotFoundError:
        return contextlib.nullcontext()
    except msgspec.DecodeError as error:
        raise Failure(f"{paths.S3_ACCESS} cannot be read: the next hook will rewrite it") from error
    if access.problem:
        raise Failure(access.problem)
    from backup import s3

    return s3.opened(access)


@contextlib.contextmanager
def _folder() -> Iterator[None]:
    """Lock the backups' folder, and delete what an interrupted backup or download has left there. Raises OSError."""
    import filelock

    paths.BACKUPS.mkdir(mode=0o700, parents=True, exist_ok=True)
    with filelock.FileLock(paths.BACKUPS / ".lock", timeout=_LOCK_SECONDS, mode=0o600):
        for left in paths.BACKUPS.glob(".*"):
            if left.name.startswith(".check-"):
                shutil.rmtree(left)
            elif names.parse(left.stem[1:]):
                left.unlink()
        yield


def _sizes() -> dict[str, int]:
    return {path.name: path.stat().st_size for path in paths.BACKUPS.glob("*.tar")}
