"""The record of an application's database, as controllerd stores it and the charm reads it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

PREFIX: Final = "app-"
RESTORE_SECONDS: Final = 4 * 3600.0
DROP_SECONDS: Final = 360.0
# This text is part of the stored format, because the records of 0.6.0 name a successor only in their note.
# Other versions match this text, so never reword it.
_REPLACED: Final = " had it before "

# "unrecorded" is a database with our prefix that was created by a worker, an import or a partial backup. The record of
# a "dropped" database is kept so that its name is never reused. A late request or an outdated grant then finds no data.
State = Literal["ready", "unrecorded", "restoring", "dropping", "dropped"]


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """One application database. Unknown strings are "", as are all but `owner` for a database created by 0.5.0.

    Only `owner` is verified by Juju. It is the application's name in the controllers' model, followed by `@MODEL-UUID`
    for an application in another model. `request`, `application` and `charm` are reported by the application, and
    `identity` is a digest of the random id that it presented. `relation` is the last relation that used the database.
    `note` explains a missing owner. `shared_by` lists the requests of the relations that share the database, as all of
    an application's relations did in 0.5.0.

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
        """The uuid of the owner's model, or "" for the controllers' own model."""
        return self.owner.partition("@")[2]

    @property
    def requests(self) -> tuple[str, ...]:
        """The names under which the owner requested this database. Empty for a database created by 0.5.0."""
        return self.shared_by or ((self.request,) if self.request else ())

    @property
    def known_as(self) -> str:
        """The name that the owner, or the former owner, has in its own model."""
        return self.owner if self.owner and not self.model else self.application

    @property
    def is_whole(self) -> bool:
        """Whether the database is intact: it is not being restored or dropped, and has not been dropped."""
        return self.state in ("ready", "unrecorded")

    @property
    def successor(self) -> str:
        """The name of the database that replaced this one in a handover, or ""."""
        return self.note.partition(_REPLACED)[2]

    def abandoned(self, successor: str, application: str) -> Record:
        """Return this record as it is after its owner, named `application` in its own model, moves to `successor`."""
        note = f"{self.owner}{_REPLACED}{successor}"
        return Record(
            name=self.name, request=self.request, application=application, shared_by=self.shared_by, note=note
        )

    def copied(self, name: str, made: str) -> Record:
        """Return the initial record for a copy of this database, restored from a backup taken at the time `made`."""
        return Record(
            name=name,
            state="restoring",
            request=self.request,
            application=self.known_as,
            shared_by=self.shared_by,
            note=f"{self.name} as it was at {made}",
        )


class Change(msgspec.Struct, frozen=True):
    """A compare-and-swap: replaces a record with `after`, but only if it still equals `before`."""

    before: Record
    after: Record


class Credential(msgspec.Struct, frozen=True):
    """A credential that is in force, identified by `dbaccessor.network.tls.grants.digest`.

    `record` is the record that entitles it to its database. Without one, it stays valid only if it already is.
    """

    digest: str
    record: Record | None = None


def last_successor(records: Mapping[str, Record], name: str) -> Record | None:
    """Return the database that now serves the owner and request of `name`, or None if that is unknown.

    The result may be the database `name` itself.
    """
    first = last = records.get(name, Record(name=name))
    if not first.successor:
        return first
    for _ in records:
        last = records.get(last.successor, last)
    # A database in the chain may since have been assigned to another application.
    candidates = [record for record in records.values() if _serves_instead(record, first)]
    if last in candidates:
        return last
    return candidates[0] if len(candidates) == 1 and first.requests else None


def _serves_instead(record: Record, abandoned: Record) -> bool:
    """Return whether `record` has the same owner and request that `abandoned` had.

    A database abandoned by 0.6.0 has no request, so only the owner is compared.
    """
    model = abandoned.note.partition(_REPLACED)[0].partition("@")[2]
    is_same_request = not abandoned.requests or not set(abandoned.requests).isdisjoint(record.requests)
    return bool(record.owner) and (record.known_as, record.model) == (abandoned.known_as, model) and is_same_request
