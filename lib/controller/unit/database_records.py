"""The record of an application's database, as controllerd stores it and the charm reads it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

PREFIX: Final = "app-"
RESTORE_SECONDS: Final = 4 * 3600.0
DROP_SECONDS: Final = 360.0
# This text is part of the stored format, because the records of 0.6.0 name a successor only in their note.
_REPLACED: Final = " had it before "

# "unrecorded" is a database with our prefix that a worker, an import or a partial backup has brought. The record of a
# "dropped" one stays, so that its name is never used again. A late request or an outdated grant then finds no data.
State = Literal["ready", "unrecorded", "restoring", "dropping", "dropped"]


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """One database. A text is "" if it is unknown, as all but `owner` are for a database that 0.5.0 has created.

    Juju vouches only for `owner`: the application's name in the controllers' model, with `@MODEL-UUID` for another
    model. `request`, `application` and `charm` are what the application has said, and `identity` is a digest of the
    random id that it has shown. `relation` is the last relation that had the database. `note` explains a missing owner.

    `shared_by` has the requests of relations that share the database, as all of one application did under 0.5.0.
    """

    name: str
    state: State = "ready"
    owner: str = ""
    request: str = ""
    application: str = ""
    charm: str = ""
    identity: str = ""
    relation: int | None = None
    note: str = ""
    shared_by: tuple[str, ...] = ()

    @property
    def model(self) -> str:
        """The uuid of the owner's model, "" for the controllers' own."""
        return self.owner.partition("@")[2]

    @property
    def requests(self) -> tuple[str, ...]:
        """The names under which the owner has asked for this database. There is none if 0.5.0 has created it."""
        return self.shared_by or ((self.request,) if self.request else ())

    @property
    def known_as(self) -> str:
        """The name that the owner, or the former owner, has in its own model."""
        return self.owner if self.owner and not self.model else self.application

    @property
    def is_whole(self) -> bool:
        return self.state in ("ready", "unrecorded")

    @property
    def successor(self) -> str:
        """The database for which a hand-over has abandoned this one, or ""."""
        return self.note.partition(_REPLACED)[2]

    def abandoned(self, successor: str, application: str) -> Record:
        """Return this record after its owner, which calls itself `application`, has got the database `successor`."""
        note = f"{self.owner}{_REPLACED}{successor}"
        return Record(
            name=self.name, request=self.request, application=application, shared_by=self.shared_by, note=note
        )

    def copied(self, name: str, made: str) -> Record:
        """Return the first record of this database's copy from a backup of the time `made`."""
        return Record(
            name=name,
            state="restoring",
            request=self.request,
            application=self.known_as,
            shared_by=self.shared_by,
            note=f"{self.name} as it was at {made}",
        )


class Change(msgspec.Struct, frozen=True):
    """Replaces a record, but only if it still is `before`."""

    before: Record
    after: Record


def last_successor(records: Mapping[str, Record], name: str) -> Record | None:
    """Return the database that serves the owner and request of `name` now, perhaps `name` itself; None if unknown."""
    first = last = records.get(name, Record(name=name))
    if not first.successor:
        return first
    for _ in records:
        last = records.get(last.successor, last)
    # A database on the way may have gone to another application since.
    fitting = [record for record in records.values() if _serves_instead(record, first)]
    if last in fitting:
        return last
    return fitting[0] if len(fitting) == 1 and first.requests else None


def _serves_instead(record: Record, abandoned: Record) -> bool:
    """A database that 0.6.0 has abandoned has no request."""
    model = abandoned.note.partition(_REPLACED)[0].partition("@")[2]
    is_same_request = not abandoned.requests or not set(abandoned.requests).isdisjoint(record.requests)
    return bool(record.owner) and (record.known_as, record.model) == (abandoned.known_as, model) and is_same_request
