"""The events of the history, and the spool in the state directory in which they wait for the database."""

from __future__ import annotations

import datetime
import enum
import logging
import secrets
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.support import decoding
from dbaccessor.support.sanitize import plain

log = logging.getLogger(__name__)

SPOOL: Final = "history"
CLUSTER: Final = "cluster"  # The actor of what happens by itself.

_MAX_SPOOLED: Final = 1000
_MAX_CHARACTERS: Final = 500


class Kind(enum.StrEnum):
    LEADER = "leader"
    ROLE = "role"
    MEMBER = "member"
    EPOCH = "epoch"
    ASIDE = "aside"
    RESTORE = "restore"
    REFRESH = "refresh"
    CERTIFICATE = "certificate"
    USER = "user"
    SQL = "sql"
    DATABASE = "database"
    WORKERS = "workers"
    JOB = "job"
    MODEL = "model"
    SETTING = "setting"


class Event(msgspec.Struct, frozen=True, rename="kebab"):
    """`time` is by the clock of `controller_id`, the controller that has recorded the event."""

    id: str
    time: str
    kind: str
    actor: str
    text: str
    controller_id: str = ""


def new(kind: Kind, text: str, actor: str = CLUSTER, time: datetime.datetime | None = None) -> Event:
    stamp = timestamp(time or datetime.datetime.now(datetime.UTC))
    return Event(secrets.token_hex(8), stamp, kind.value, plain(actor, 100), plain(text, _MAX_CHARACTERS))


def timestamp(time: datetime.datetime) -> str:
    """Return the time in UTC, in a form that sorts as text."""
    return time.astimezone(datetime.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def spool(state_dir: Path, event: Event) -> None:
    """Leave the event for the recorder. It is not synced, and an error or a full spool only costs the event."""
    folder = state_dir / SPOOL
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        if sum(1 for _ in folder.iterdir()) >= _MAX_SPOOLED:
            raise OSError(f"{folder} is full")
        (folder / event.id).write_bytes(msgspec.json.encode(event))
        (folder / event.id).rename(folder / f"{event.id}.json")
    except OSError as error:
        log.warning("cannot record a %s event: %s", event.kind, error)


def spooled(state_dir: Path) -> dict[Path, Event]:
    """Return the waiting events by their files. Delete files that a power cut has torn. Raises OSError."""
    found = {}
    for path in (state_dir / SPOOL).glob("*.json"):
        try:
            found[path] = decoding.from_json(path.read_bytes(), Event)
        except msgspec.DecodeError:
            path.unlink()
    return found
