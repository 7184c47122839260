"""Makes, lists and fetches backups: in this unit's folder, and in the S3 bucket if the charm has one."""

from __future__ import annotations

import datetime
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

import controlsocket
import paths
from actions import datarepair
from actions.datarepair import NotDone
from backup import duetimes, names, s3
from dbaccessor import files

# The pauses between the attempts to copy a backup to S3.
RETRY_SECONDS = (2.0, 10.0)


@dataclass(frozen=True)
class Made:
    """A new backup. `copy` is the URL of its copy in S3, "" without a bucket."""

    file: Path
    databases: int
    size: int
    copy: str


class Found(msgspec.Struct, frozen=True):
    """A backup, and where it is: on this unit, in S3, or in both."""

    file: str
    made: str
    size: int
    here: bool
    s3: bool


def bucket() -> s3.Bucket | None:
    """Return the bucket whose keys the last hook has stored; None if there is no bucket. Raises NotDone."""
    try:
        return s3.Bucket(msgspec.json.decode(paths.S3_ACCESS.read_bytes(), type=s3.Access))
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise NotDone(f"{paths.S3_ACCESS} cannot be read: the next hook writes it again") from error


def make(unit: str, say: Callable[[str], None], *, keep: int = 0) -> Made:
    """Save all databases in a new file, and copy it to S3. Raises NotDone, or OSError.

    If `keep` is not 0, this is a scheduled backup. Then delete all scheduled backups except the newest `keep`.
    """
    status = controlsocket.status(paths.STATE_DIR)
    if status is None or status.cluster is None:
        raise NotDone(f"controllerd on {unit} is in no cluster, or does not answer: see `journalctl -u ha-controller`")
    uuid = status.cluster.uuid
    paths.BACKUPS.mkdir(mode=0o700, parents=True, exist_ok=True)
    file = paths.BACKUPS / names.new(datetime.datetime.now(datetime.UTC), uuid, unit, scheduled=keep > 0)
    manifest = datarepair.hactl(["backup"], [str(file)], say)
    copy = ""
    if keep:
        for name in names.expired(_sizes(), uuid, keep):
            (paths.BACKUPS / name).unlink(missing_ok=True)
    try:
        if (place := bucket()) is not None:
            _copy(place, file)
            copy = place.url(file.name)
            for name in names.expired(place.sizes(), uuid, keep) if keep else ():
                place.delete(name)
    except s3.NotDone as error:
        what = "an old copy in S3 is not deleted" if copy else "it is not in S3"
        raise NotDone(f"{file} is made, but {what}: {error}") from error
    duetimes.made()
    return Made(file, len(manifest["databases"]), file.stat().st_size, copy)


def _copy(place: s3.Bucket, file: Path) -> None:
    """Copy this file to S3, and try again if the network or S3 fails for a moment. Raises s3.NotDone."""
    for seconds in RETRY_SECONDS:
        try:
            place.put(file.name, file)
            return
        except s3.Interrupted:
            time.sleep(seconds)
    place.put(file.name, file)


def listed() -> tuple[list[Found], str]:
    """Return all backups, the newest first, and why the S3 bucket could not be listed ("" if there was no error)."""
    here, there, problem = _sizes(), dict[str, int](), ""
    try:
        if (place := bucket()) is not None:
            there = place.sizes()
    except (NotDone, s3.NotDone) as error:
        problem = str(error)
    found = [
        Found(name.text, name.made.isoformat(), (here | there)[name.text], name.text in here, name.text in there)
        for text in sorted(here | there, reverse=True)
        if (name := names.parse(text))
    ]
    return found, problem


def as_json(found: Sequence[Found]) -> str:
    return msgspec.json.encode(found).decode()


def fetched(file: str) -> str:
    """Return the path of the backup with this name. Fetch it from S3 if this unit does not have it. Raises NotDone.

    If `file` is not a backup's name (a path, for example), return it unchanged.
    """
    if names.parse(file) is None:
        return file
    path = paths.BACKUPS / file
    place = None if path.exists() else bucket()
    if place is not None:
        paths.BACKUPS.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            with files.replacing(path) as copy:
                place.get(file, copy.write)
        except s3.NotDone as error:
            raise NotDone(f"{file} is not fetched from S3: {error}") from error
    return str(path)


def _sizes() -> dict[str, int]:
    return {path.name: path.stat().st_size for path in paths.BACKUPS.glob("*.tar")}
