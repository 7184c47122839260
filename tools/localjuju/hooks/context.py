"""A running hook's view of the model. Writes are buffered, and commit() applies them if the hook exits with status 0.

As in Juju, status-set, leader-set, juju-log and action-log take effect immediately, even if the hook fails. Within one
hook, relation-get and status-get keep returning their first result, but goal-state does not.

Any process on the host can call `juju-exec -u UNIT COMMANDS`. The commands get the same kind of context as soon as no
hook is running, and their writes are applied even if they fail.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from localjuju.state import events, secret_store
from localjuju.state.entities import Status, Unit
from localjuju.state.model import Model
from localjuju.state.relations import Relation


class ToolError(Exception):
    """A hook command failed. The command prints this message after ERROR and exits with `code`."""

    code = 1


class BadArgument(ToolError):
    """A hook command was given invalid arguments."""

    code = 2


@dataclass
class ActionRun:
    """One run of an action: its parameters, and its results so far."""

    id: str
    name: str
    parameters: dict[str, Any]
    results: dict[str, Any] = field(default_factory=dict)
    failure: str | None = None
    log: list[tuple[float, str]] = field(default_factory=list)  # Timestamp and message.


class HookContext:
    """The context of one hook. All writes except statuses wait for commit()."""

    def __init__(
        self,
        context_id: str,
        model: Model,
        unit: Unit,
        facts: events.Facts,
        hook: events.Hook | None = None,
        action: ActionRun | None = None,
    ) -> None:
        self.id = context_id
        self.model = model
        self.unit = unit
        self.facts = facts
        self.hook = hook
        self.action = action
        self.members = events.begin(unit.seen, hook) if hook else events.begin(unit.seen, events.Hook("juju-exec"))
        self._bags: dict[tuple[int, str], dict[str, str]] = {}  # By relation and owner.
        self._snapshots: dict[tuple[int, str], dict[str, str]] = {}
        self._opened: set[str] = set()
        self._closed: set[str] = set()
        self._state: dict[str, str | None] = {}
        self._secrets: secret_store.SecretStore | None = None
        self._secret_writes: list[Callable[[secret_store.SecretStore], None]] = []
        self._status: Status | None = None
        self.reboot = ""

    def is_leader(self) -> bool:
        return self.model.is_leader(self.unit.name)

    def read_status(self) -> Status:
        """Return the unit's status as it was at this hook's first read, even after status-set."""
        self._status = self._status or self.unit.workload
        return self._status

    # Relations

    def relations(self, endpoint: str) -> list[Relation]:
        visible_relations = (self.model.relations[r] for r in sorted(self.members))
        return [relation for relation in visible_relations if relation.ends[self.unit.app] == endpoint]

    def relation(self, reference: str) -> Relation:
        """Return a relation by `name:id` or by its id. "" means the hook's own relation."""
        number = reference.rpartition(":")[2]
        if not reference and self.hook and self.hook.relation_id is not None:
            number = str(self.hook.relation_id)
        if not number.isdigit() or int(number) not in self.members:
            raise BadArgument(f'invalid value "{reference}" for option -r: relation not found')
        return self.model.relations[int(number)]

    def read_bag(self, relation: Relation, member: str, *, app: bool) -> dict[str, str]:
        """Return a databag as it was at this hook's first read, with this hook's own changes."""
        own_app = self.unit.app
        owner = member
        if app:
            owner = secret_store.application_of(member) or relation.remote(own_app)
            may_read_own = relation.is_peer or self.is_leader() or self.model.juju.follower_reads_own_application
            if owner not in relation.ends or (owner == own_app and not may_read_own):
                raise ToolError("permission denied")
        # A unit's databag exists as soon as the unit has entered the relation, even before relation-joined.
        if not app and not relation.has_entered(member):
            raise ToolError(self.model.juju.no_such_member.format(unit=member, relation=relation.key))
        key = (relation.id, owner)
        if key not in self._snapshots:
            self._snapshots[key] = dict(relation.bag(owner).content)
        merged = self._snapshots[key] | self._bags.get(key, {})
        return {k: v for k, v in merged.items() if v != ""}

    def write_bag(self, relation: Relation, changes: dict[str, str], *, app: bool) -> None:
        if app and not self.is_leader():
            raise ToolError("cannot write relation settings")
        self._bags.setdefault((relation.id, self.unit.app if app else self.unit.name), {}).update(changes)

    def storages(self) -> list[str]:
        """Return the ids of the storage volumes that the charm knows about, including the subject of this hook."""
        return sorted(self.unit.seen.storages | ({self.hook.storage_id} - {""} if self.hook else set()))

    # Ports and charm state

    def ports(self) -> set[str]:
        return (self.unit.ports | self._opened) - self._closed

    def open_port(self, port: str) -> None:
        self._opened.add(port)
        self._closed.discard(port)

    def close_port(self, port: str) -> None:
        self._closed.add(port)
        self._opened.discard(port)

    def state(self) -> dict[str, str]:
        merged: dict[str, str | None] = {**self.unit.state, **self._state}
        return {k: v for k, v in merged.items() if v is not None}

    def set_state(self, changes: dict[str, str | None]) -> None:
        self._state.update(changes)

    # Secrets

    def secrets(self) -> secret_store.SecretStore:
        """Return the model's secrets. If the hook has changed some, return a copy with these changes."""
        return self.model.secrets if self._secrets is None else self._secrets

    def write_secret(self, change: Callable[[secret_store.SecretStore], None]) -> None:
        """Apply a change to a private copy now, so that errors are raised immediately. commit() updates the model."""
        if self._secrets is None:
            self._secrets = copy.deepcopy(self.model.secrets)
        change(self._secrets)
        self._secret_writes.append(change)

    def read_secret(self, secret_id: str, label: str, *, refresh: bool, peek: bool) -> dict[str, str]:
        def read(store: secret_store.SecretStore) -> dict[str, str]:
            return store.read(secret_id, label, self.unit.name, refresh=refresh, peek=peek)

        content = read(self.secrets())
        # The revision that a unit tracks is Juju's own state, so the update persists even if the hook fails.
        if self._secrets is not None and (secret_store.id_of(secret_id) in self.model.secrets.secrets or not secret_id):
            try:
                read(self.model.secrets)
            except secret_store.SecretProblem:
                pass  # This hook has created the secret, and commit() will add it.
        return content

    # Committing

    def commit(self) -> None:
        """Apply all buffered writes atomically. Raises ToolError if that is impossible, as after losing leadership."""
        if any(owner == self.unit.app for _, owner in self._bags) and not self.is_leader():
            raise ToolError("leadership was lost before the hook's application settings were written")
        try:
            staged = copy.deepcopy(self.model.secrets)
            for change in self._secret_writes:
                change(staged)
        except secret_store.SecretProblem as problem:
            raise ToolError(str(problem)) from None
        if self._secret_writes:
            self.model.secrets.secrets = staged.secrets
        for (rid, owner), changes in self._bags.items():
            self.model.relations[rid].bag(owner).update(changes)
        self.unit.ports = self.ports()
        self.unit.state = self.state()
        self.model.touch()
