"""The record of an application's database, as controllerd stores it and the charm reads it."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

PREFIX: Final = "app-"
RESTORE_SECONDS: Final = 4 * 3600.0
DROP_SECONDS: Final = 360.0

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


class Change(msgspec.Struct, frozen=True):
    """Replaces a record, but only if it still is `before`."""

    before: Record
    after: Record
