"""Ownership of the applications' databases: which relation gets which database, and which must wait. Pure.

Juju vouches for a relation's model, and for the application's name if that model is the controllers' own. The consumer
of an offer has a generated name instead, which on Juju 4.0 is new for each relation. So the charm library also shows a
random id that only its application knows. Everything else in a databag is a claim. A claim can make an application wait
for the operator, but never gives it another application's data.
"""

from __future__ import annotations

import hashlib
import itertools
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from controller.unit.database_records import PREFIX, Record
from dbaccessor.support.sanitize import plain

_PLAIN_NAME = re.compile(r"app-[a-z0-9-]{1,59}(?<!-wal)(?<!-shm)(?<!-journal)")
_MAX_STEM_CHARACTERS = 46
_MAX_CLAIM_CHARACTERS = 100


@dataclass(frozen=True, kw_only=True)
class Requester:
    """A relation that asks for a database. `name` and `model` come from Juju, and `current` is the database it has.

    `model` is "" for the controllers' own, so that an application finds its data after a restore in a new model.
    The other fields are those of `Record`.
    """

    relation: int
    name: str
    model: str
    request: str
    application: str
    charm: str
    identity: str
    current: str

    @property
    def owner(self) -> str:
        return f"{self.name}@{self.model}" if self.model else self.name

    @property
    def title(self) -> str:
        return f"{self.name} (which calls itself {self.application})" if self.model else self.name

    def record(self, database: str) -> Record:
        """Return the record of a database that this relation has."""
        return Record(
            name=database,
            owner=self.owner,
            request=self.request,
            application=self.application,
            charm=self.charm,
            identity=self.identity,
            relation=self.relation,
        )


@dataclass(frozen=True)
class Duplicate:
    """Another relation of the same application has asked for this name, and has the database."""

    database: str


@dataclass(frozen=True)
class Uncertain:
    """These databases may be the application's, the likeliest first."""

    databases: tuple[str, ...]


Decision = Record | Duplicate | Uncertain


def parse(bag: Mapping[str, str], *, relation: int, name: str, model: str, current: str) -> Requester:
    """Return what an application's databag asks for. The library of 0.5.0 sends only `database`, with its own name."""
    request = _claim(bag.get("database", ""))
    claimed_name = _claim(bag.get("application", "")) or request
    shown_id = bag.get("application-id", "")
    return Requester(
        relation=relation,
        name=name,
        model=model,
        request=request,
        application=claimed_name if model else name,
        charm=_claim(bag.get("charm", "")),
        identity=_digest(shown_id) if shown_id else "",
        current=current,
    )


def decide(requesters: Collection[Requester], records: Iterable[Record], busy: Collection[str]) -> dict[int, Decision]:
    """Return a decision for each relation's id. A `Record` is the one that its database must have, and may be new.

    `busy` are the databases of relations that cannot be read now.
    """
    table = _Table(records, busy)
    decisions: dict[int, Decision] = {}
    # Of two names, the application's own gets the database that 0.5.0 has created.
    ordered = sorted(requesters, key=lambda each: (each.request != each.application, each.relation))
    for requester in ordered:
        if table.may_keep(requester):
            decisions[requester.relation] = table.keep(requester)
    # All certain owners come first, so that their databases raise no doubt about the others.
    for step in (table.find, table.find_or_create):
        for requester in ordered:
            if requester.relation not in decisions and (decision := step(requester)) is not None:
                decisions[requester.relation] = decision
    return decisions


def displaced(records: Iterable[Record], requester: Requester) -> list[Record]:
    """Return the records that must lose their owner when the requester gets another database, or it would keep one."""
    kept = (requester.current, requester.owner)
    return [
        record
        for record in records
        if (record.name, record.owner) == kept
        or (is_same_application(record, requester) and record.request in (requester.request, ""))
    ]


def is_same_application(record: Record, requester: Requester) -> bool:
    """Return whether the requester is certainly the database's owner, or a new deployment of it."""
    if not record.owner or record.model != requester.model:
        return False
    if requester.identity and record.identity == requester.identity:
        return True
    return record.owner == requester.owner and record.charm in ("", requester.charm)


def new_name(requester: Requester, taken: Collection[str]) -> str:
    """Return `app-APPLICATION` if Juju vouches for that name and it is free. Otherwise add a dot and a digest."""
    name = PREFIX + requester.application
    if not requester.model and _PLAIN_NAME.fullmatch(name) and name not in taken:
        return name
    digests = (_digest(f"{requester.owner} {requester.request} {number}") for number in itertools.count())
    names = (f"{stem(name)}.{digest[:16]}" for digest in digests)
    return next(name for name in names if name not in taken)


def stem(name: str) -> str:
    """Return the readable part of a database's name, which leaves room for a dot and 16 characters."""
    return re.sub(r"[^a-z0-9]+", "-", name.partition(".")[0].lower())[:_MAX_STEM_CHARACTERS]


class _Table:
    """The records while `decide` gives them away."""

    def __init__(self, records: Iterable[Record], busy: Collection[str]) -> None:
        self._records = {record.name: record for record in records}
        self._in_use = set(busy)

    def may_keep(self, requester: Requester) -> bool:
        """Return False if a hand-over or a restore has given the relation's database another owner."""
        record = self._records.get(requester.current)
        return record is not None and record.owner == requester.owner

    def keep(self, requester: Requester) -> Record:
        """Let a relation keep its database, even if it asks for another name now. The record follows that name."""
        record = self._records[requester.current]
        is_shared = record.name in self._in_use  # Under 0.5.0, all relations of an application had the same database.
        is_name_taken = any(other.request == requester.request for other in self._owned(requester) if other != record)
        # The databag of an application that is being removed may read as empty.
        if is_shared or is_name_taken or not requester.request:
            return self._give(record)
        return self._give(requester.record(record.name))

    def find(self, requester: Requester) -> Record | Duplicate | None:
        """Return the application's database for this name, or else one whose name 0.5.0 has not recorded."""
        owned = self._owned(requester)
        for request in (requester.request, ""):
            for record in owned:
                if record.request == request:
                    is_in_use = record.name in self._in_use
                    return Duplicate(record.name) if is_in_use else self._give(requester.record(record.name))
        return None

    def find_or_create(self, requester: Requester) -> Decision:
        if (found := self.find(requester)) is not None:
            return found
        doubts = [record for record in self._records.values() if self._may_be_owner(record, requester)]
        if doubts:
            doubts.sort(key=lambda record: record.request != requester.request)
            doubts.sort(key=lambda record: stem(record.name) != stem(PREFIX + requester.application))
            return Uncertain(tuple(record.name for record in doubts))
        # A restored backup may be older than the relation. The same name then keeps the credential valid.
        is_missing = requester.current and requester.current not in self._records
        return self._give(requester.record(requester.current if is_missing else new_name(requester, self._records)))

    def _may_be_owner(self, record: Record, requester: Requester) -> bool:
        """Return whether the requester may be the owner after a new name, a new deployment or a move."""
        if not record.is_whole or is_same_application(record, requester):
            return False
        if not record.owner:
            return stem(record.name) == stem(PREFIX + requester.application)
        is_namesake = _application(record) == requester.application
        is_same_model = record.model == requester.model
        is_same_request = record.request == requester.request
        if record.name in self._in_use:
            # Names are unique within a model, so Juju still lists a relation that the requester has replaced.
            return is_same_model and is_namesake and is_same_request
        # Two unknown charms count as the same. An unknown application can be any.
        is_alike = record.charm == requester.charm or is_same_request or not _application(record)
        return is_namesake or (is_same_model and is_alike)

    def _owned(self, requester: Requester) -> list[Record]:
        return [record for record in self._records.values() if is_same_application(record, requester)]

    def _give(self, record: Record) -> Record:
        self._records[record.name] = record
        self._in_use.add(record.name)
        return record


def _application(record: Record) -> str:
    """Return the owner's name in its own model, "" if it is unknown."""
    return record.application if record.model else record.owner


def _claim(text: str) -> str:
    """Return a consumer's text, short and printable. Different texts stay different."""
    short = plain(text, _MAX_CLAIM_CHARACTERS)
    return short if short == text else f"{short}{_digest(text)[:8]}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()
