"""Decides which relation gets which database, and which relations must wait. Pure.

Juju guarantees a relation's model, and also the application's name if it is in the controllers' model. The consumer of
an offer has a generated name instead, which on Juju 4.0 differs for each relation, so the charm library also sends a
random id that only its application knows. Everything else in a databag is an unverified claim. A claim can make an
application wait for the operator, but never gives it another application's data.
"""

from __future__ import annotations

import hashlib
import itertools
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

import msgspec

from controller.unit.database_records import PREFIX, Change, Record
from dbaccessor.support.sanitize import plain

_PLAIN_NAME = re.compile(r"app-[a-z0-9-]{1,59}(?<!-wal)(?<!-shm)(?<!-journal)")
_MAX_STEM_CHARACTERS = 46
_MAX_CLAIM_CHARACTERS = 100


@dataclass(frozen=True)
class Granted:
    """A relation's current database, with its request and charm as of the last hook (which 0.5.0 didn't store)."""

    database: str = ""
    request: str = ""
    charm: str = ""


@dataclass(frozen=True, kw_only=True)
class Requester:
    """A relation that requests a database. `name` and `model` come from Juju. See `Record` for the other strings.

    `model` is "" for the controllers' own model, so that an application finds its data after a restore in a new model.
    """

    relation: int
    name: str
    model: str
    request: str
    application: str
    charm: str
    identity: str
    granted: Granted

    @property
    def current(self) -> str:
        """The name of the relation's current database, or "" if it has none."""
        return self.granted.database

    @property
    def owner(self) -> str:
        return f"{self.name}@{self.model}" if self.model else self.name

    @property
    def title(self) -> str:
        """The application's name as shown in messages."""
        return f"{self.name} (which calls itself {self.application})" if self.model else self.name

    def record(self, database: str, shared_by: Collection[str] = ()) -> Record:
        """Return the record that assigns `database` to this relation. A shared database stays shared."""
        return Record(
            name=database,
            owner=self.owner,
            request=self.request,
            application=self.application,
            charm=self.charm,
            identity=self.identity,
            relation=self.relation,
            shared_by=tuple(sorted({*shared_by, self.request})) if shared_by else (),
        )


@dataclass(frozen=True)
class Duplicate:
    """Another relation of the same application has requested this name and already has the database."""

    database: str


@dataclass(frozen=True)
class Uncertain:
    """The application may own one of these databases, which are sorted with the most likely first."""

    databases: tuple[str, ...]


@dataclass(frozen=True)
class Missing:
    """The application had, or may have had, a database that was lost in a restore or with the previous cluster."""

    database: str


type Decision = Record | Duplicate | Uncertain | Missing


def parse(bag: Mapping[str, str], *, relation: int, name: str, model: str, granted: Granted) -> Requester:
    """Parse the request in an application's databag.

    The 0.5.0 library sends only `database`, which it sets to the application's name.
    """
    request = _sanitize_claim(bag.get("database", ""))
    claimed_name = _sanitize_claim(bag.get("application", "")) or request
    claimed_id = bag.get("application-id", "")
    return Requester(
        relation=relation,
        name=name,
        model=model,
        request=request,
        application=claimed_name if model else name,
        charm=_sanitize_claim(bag.get("charm", "")),
        identity=_digest(claimed_id) if claimed_id else "",
        granted=granted,
    )


def decide(
    requesters: Collection[Requester],
    records: Iterable[Record],
    busy: Collection[str],
    being_removed: Collection[str] = (),
    missing: Collection[Record] = (),
) -> dict[int, Decision]:
    """Return a decision for each relation id. A `Record` is the desired record of its database, which may be new.

    `busy` contains the databases of relations that cannot be read now, and `being_removed` those of applications that
    are leaving. `missing` is the result of `find_missing`.
    """
    table = _Table(records, busy, being_removed, missing)
    decisions: dict[int, Decision] = {}
    # If an application makes several requests, the one for its own name gets the plain `app-APPLICATION`.
    ordered = sorted(requesters, key=lambda requester: (requester.request != requester.application, requester.relation))
    keepers = [requester for requester in ordered if table.may_keep(requester)]
    for requester in keepers:
        is_shared = any(other.current == requester.current for other in keepers if other != requester)
        decisions[requester.relation] = table.keep(requester, is_shared=is_shared)
    table.reserve_missing(ordered)
    # Match the definite owners first, so that their databases aren't considered as candidates for the other requesters.
    for step in (table.find, table.find_or_create):
        for requester in ordered:
            if requester.relation not in decisions and (decision := step(requester)) is not None:
                decisions[requester.relation] = decision
    # Relations that share a database all get its final record.
    return {key: table.final(value) if isinstance(value, Record) else value for key, value in decisions.items()}


def hand_over(records: Iterable[Record], requester: Requester, target: Record, *, is_new: bool) -> list[Change]:
    """Return the record changes that give `target` to the requester. The change to `target` comes last.

    The requester's previous database loses its owner, and all relations that shared it move to `target`. However, if
    `target` is new and empty, relations with other requests stay with the previous database.
    """
    changes = []
    shared_by = set(target.shared_by)
    for record in records:
        requests = record.requests or (requester.application,)
        is_own = is_same_application(record, requester) and requester.request in requests
        is_current = (record.name, record.owner) == (requester.current, requester.owner)
        if record.name == target.name or not (is_own or is_current):
            continue
        staying = tuple(request for request in record.shared_by if request != requester.request)
        if is_new and staying:
            updated = msgspec.structs.replace(record, request=staying[0], shared_by=staying)
        else:
            shared_by.update(record.shared_by)
            updated = record.abandoned(target.name, requester.application)
        changes.append(Change(record, updated))
    return [*changes, Change(target, requester.record(target.name, shared_by))]


def find_missing(remembered: Iterable[Record], records: Collection[Record]) -> list[Record]:
    """Return the remembered records whose owner no longer has a database for each of their requests."""
    missing = []
    for past_record in remembered:
        owned = [record for record in records if _has_same_owner(record, past_record)]
        served_requests = {request for record in owned for request in record.requests or (record.known_as,)}
        if not owned or not served_requests.issuperset(past_record.requests):
            missing.append(past_record)
    return missing


def remember(missing: Iterable[Record], records: Collection[Record]) -> list[Record]:
    """Return the records to pass to `find_missing` next time.

    `missing` is from before a change, and `records` from after it.
    """
    owned = sorted((record for record in records if record.owner), key=lambda record: record.name)
    return [*owned, *find_missing(missing, owned)]


def _has_same_owner(record: Record, other: Record) -> bool:
    if record.identity and (record.model, record.identity) == (other.model, other.identity):
        return True
    return record.owner == other.owner and (record.charm == other.charm or "" in (record.charm, other.charm))


def is_same_application(record: Record, requester: Requester) -> bool:
    """Return whether the requester is certainly the database's owner, or a new deployment of it."""
    if not record.owner or record.model != requester.model:
        return False
    if requester.identity and record.identity == requester.identity:
        return True
    return record.owner == requester.owner and record.charm in ("", requester.charm)


def new_name(requester: Requester, taken: Collection[str]) -> str:
    """Return `app-APPLICATION` if Juju guarantees that name and it is free. Otherwise, append a dot and a digest."""
    name = PREFIX + requester.application
    if not requester.model and _PLAIN_NAME.fullmatch(name) and name not in taken:
        return name
    digests = (_digest(f"{requester.owner} {requester.request} {number}") for number in itertools.count())
    names = (f"{stem(name)}.{digest[:16]}" for digest in digests)
    return next(name for name in names if name not in taken)


def stem(name: str) -> str:
    """Return the readable part of a database name, shortened to leave room for a dot and 16 characters."""
    return re.sub(r"[^a-z0-9]+", "-", name.partition(".")[0].lower())[:_MAX_STEM_CHARACTERS]


class _Table:
    """The working copy of the records that `decide` updates as it assigns databases."""

    def __init__(
        self,
        records: Iterable[Record],
        busy: Collection[str],
        being_removed: Collection[str],
        missing: Collection[Record],
    ) -> None:
        self._records = {record.name: record for record in records}
        self._in_use = set(busy)
        self._being_removed = being_removed
        self._missing = missing
        self._awaited: list[Record] = []

    def final(self, record: Record) -> Record:
        return self._records[record.name]

    def may_keep(self, requester: Requester) -> bool:
        """Return whether the requester may keep its current database.

        It may not if, after a hand-over or a restore, that name holds the data of another owner or another request.
        """
        record = self._records.get(requester.current)
        if record is None or record.owner != requester.owner:
            return False
        granted = requester.granted
        # The databag of an application that is being removed may read as empty.
        if not requester.request:
            return True
        if any(requester.request in other.requests for other in self._find_owned(requester) if other != record):
            return False
        is_same_charm = record.charm == granted.charm or is_same_application(record, requester)
        is_same_request = not record.requests or not {granted.request, requester.request}.isdisjoint(record.requests)
        return is_same_charm and is_same_request

    def keep(self, requester: Requester, *, is_shared: bool) -> Record:
        """Let a relation keep its database even if it now requests a different name, and record the new name."""
        record = self._records[requester.current]
        if not requester.request:
            return self._assign(record)
        shared_by = (*record.requests, requester.request) if is_shared else record.shared_by
        return self._assign(requester.record(record.name, shared_by))

    def reserve_missing(self, requesters: Collection[Requester]) -> None:
        """Mark a missing database as in use while its owner waits for it, so that it doesn't block others."""
        self._awaited = [record for record in self._missing if any(_has_lost(each, record) for each in requesters)]

    def find(self, requester: Requester) -> Record | Duplicate | None:
        """Return the application's existing database for this request, if any.

        A database created by 0.5.0 has no recorded request, and matches a request for the application's own name.
        """
        owned = self._find_owned(requester)
        matches = [record for record in owned if requester.request in record.requests]
        if requester.request == requester.application:
            matches += [record for record in owned if not record.requests]
        if not matches:
            return None
        record = matches[0]
        if record.name in self._in_use and not (record.shared_by and record.owner == requester.owner):
            return Duplicate(record.name)
        return self._assign(requester.record(record.name, record.shared_by))

    def find_or_create(self, requester: Requester) -> Decision:
        """Return the requester's database, or a new one unless the requester may own an existing or a missing one."""
        if (decision := self.find(requester)) is not None:
            return decision
        lost_names = [requester.current] if requester.current else []
        lost_names += [record.name for record in self._missing if _has_lost(requester, record)]
        past_names = lost_names + [record.name for record in self._missing if self._may_be_owner(record, requester)]
        candidates = [
            record
            for record in self._records.values()
            if (self._may_be_owner(record, requester) and (not lost_names or _fits_request(record, requester)))
            or (record.name in past_names and record.is_whole and record.name not in self._in_use)
        ]
        if candidates:
            candidates.sort(key=lambda record: _likelihood(record, requester), reverse=True)
            return Uncertain(tuple(record.name for record in candidates))
        if past_names:
            return Missing(past_names[0])
        taken = {*self._records, *(record.name for record in self._missing)}
        return self._assign(requester.record(new_name(requester, taken)))

    def _may_be_owner(self, record: Record, requester: Requester) -> bool:
        """Return whether the requester may be the owner after being renamed, redeployed or moved."""
        if record.state in ("dropping", "dropped"):
            return False
        if is_same_application(record, requester):
            return not record.requests
        is_same_name = record.known_as == requester.application
        if not record.owner:
            # A worker's database is also unrecorded, so assume an unknown owner only for a name that the charm
            # generates.
            is_charm_database = record.state != "unrecorded" or record.name.startswith(f"{PREFIX}remote-")
            is_unknown = is_charm_database and not record.known_as
            return is_same_name or is_unknown or stem(record.name) == stem(PREFIX + requester.application)
        is_same_model = record.model == requester.model
        is_same_request = requester.request in record.requests
        if self._is_in_use(record) and record.name not in self._being_removed:
            # Names are unique within a model, so a match means that Juju still lists a relation that the requester has
            # replaced.
            return is_same_model and is_same_name and is_same_request
        # The charm's name is optional. Without it, a renamed application is indistinguishable from a new one.
        may_be_same_charm = record.charm == requester.charm or "" in (record.charm, requester.charm)
        is_similar = may_be_same_charm or is_same_request or not record.known_as  # An unknown owner could be anyone.
        return is_same_name or (is_same_model and is_similar)

    def _is_in_use(self, record: Record) -> bool:
        """Return whether this existing or missing database is in use."""
        if record.name not in self._records:
            return record in self._awaited or record.name in self._in_use
        # A restore can return a name to an unrelated application, whose use of it says nothing about the missing data.
        present = self._records[record.name]
        is_related = present.owner == record.owner or present.charm == record.charm
        return record.name in self._in_use and (is_related or record in self._awaited)

    def _find_owned(self, requester: Requester) -> list[Record]:
        return [record for record in self._records.values() if is_same_application(record, requester)]

    def _assign(self, record: Record) -> Record:
        self._records[record.name] = record
        self._in_use.add(record.name)
        return record


def _has_lost(requester: Requester, missing: Record) -> bool:
    is_same_relation = (missing.owner, missing.relation) == (requester.owner, requester.relation)
    return is_same_relation or (is_same_application(missing, requester) and requester.request in missing.requests)


def _is_same_request(record: Record, requester: Requester) -> bool:
    """Return whether the requests match. Two defaults (the application's name) match even if the names differ."""
    was_default = not record.requests or record.known_as in record.requests
    return (was_default and requester.request == requester.application) or requester.request in record.requests


def _fits_request(record: Record, requester: Requester) -> bool:
    return not record.requests or _is_same_request(record, requester)


def _likelihood(record: Record, requester: Requester) -> tuple[bool, ...]:
    """Return a sort key that is higher the more likely it is that this is the requester's database."""
    is_same_name = record.known_as == requester.application
    return _is_same_request(record, requester), is_same_name, bool(record.owner), not record.successor, record.is_whole


def _sanitize_claim(text: str) -> str:
    """Return a consumer's string in a short, printable form. Distinct inputs give distinct results."""
    short = plain(text, _MAX_CLAIM_CHARACTERS)
    return short if short == text else f"{short}{_digest(text)[:8]}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()
