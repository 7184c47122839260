"""History events, and the spool in the state directory that holds them until they reach the database."""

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
CLUSTER: Final = "cluster"  # The actor for events that happen automatically.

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
    """An entry in the history. `time` comes from the clock of `controller_id`, the controller that recorded it."""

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
    """Queue the event for the recorder. The file is not synced, and an error or a full spool only loses the event."""
    directory = state_dir / SPOOL
    try:
        directory.mkdir(mode=0o700, exist_ok=True)
        if sum(1 for _ in directory.iterdir()) >= _MAX_SPOOLED:
            raise OSError(f"{directory} is full")
        (directory / event.id).write_bytes(msgspec.json.encode(event))
        (directory / event.id).rename(directory / f"{event.id}.json")
    except OSError as error:
        log.warning("cannot record an event of kind %s: %s", event.kind, error)


def spooled(state_dir: Path) -> dict[Path, Event]:
    """Return the spooled events by path, deleting any file left incomplete by a power failure. Raises OSError."""
    events = {}
    for path in (state_dir / SPOOL).glob("*.json"):
        try:
            events[path] = decoding.from_json(path.read_bytes(), Event)
        except msgspec.DecodeError:
            path.unlink()
    return events
