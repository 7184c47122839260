"""The state that Juju's controller would keep: applications, units, relations, config, spaces and secrets. No I/O.

Each method that changes the model ends by calling touch(), which notifies the agents and any waiting clients.
"""

from __future__ import annotations

import contextlib
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from localjuju import storages, versions
from localjuju.charm_files import Charm
from localjuju.state import config as configs
from localjuju.state import events, leadership, relations, secret_store, spaces
from localjuju.state.entities import Application, ModelSettings, Status, Unit
from localjuju.state.relations import BadRelation, Relation


class Refused(Exception):
    """The request was rejected. The message explains why."""


class Model:
    """One model. `on_change` is called after every change."""

    def __init__(
        self,
        name: str,
        settings: ModelSettings,
        clock: Callable[[], float] = time.time,
        juju: versions.Version = versions.DEFAULT,
    ) -> None:
        self.name = name
        self.juju = juju
        self.uuid = str(uuid.uuid4())
        self.controller_uuid = str(uuid.uuid4())
        self.settings = settings
        self.clock = clock
        self.apps: dict[str, Application] = {}
        self.relations = relations.Relations()
        self.topology = spaces.Topology()
        self.topology.add_subnet("10.77.0.0/24", spaces.ALPHA)
        self.secrets = secret_store.SecretStore(juju=juju)
        self.storages = storages.Storages(juju)
        self.ssh_keys: list[str] = []
        self.next_machine = 0
        self.revision = 0
        # Whether the agents can reach Juju's API. They run nothing while they cannot.
        self.reachable = True
        self.on_change: Callable[[], None] = lambda: None

    def touch(self) -> None:
        self.revision += 1
        self.on_change()

    def status(self, current: str, message: str = "") -> Status:
        return Status(current, message, self.clock())

    # Lookups

    def app(self, name: str) -> Application:
        if name not in self.apps:
            raise Refused(f'application "{name}" not found')
        return self.apps[name]

    def unit(self, name: str) -> Unit:
        """Return a unit by its name. `app/leader` is the leader of that application."""
        app_name, _, number = name.partition("/")
        app = self.app(app_name)
        if number == "leader":
            name = app.lease.holder or ""
            if not name:
                raise Refused(f'application "{app_name}" has no leader')
        if name not in app.units:
            raise Refused(f'unit "{name}" not found')
        return app.units[name]

    def units(self) -> list[Unit]:
        return [u for a in self.apps.values() for u in a.units.values()]

    def is_leader(self, unit: str) -> bool:
        app = self.apps.get(secret_store.application_of(unit))
        return app is not None and app.lease.holder == unit

    # Changes

    def add_app(
        self,
        name: str,
        charm: Charm,
        options: dict[str, str],
        bindings: dict[str, str],
        storage: dict[str, str] | None = None,
    ) -> Application:
        if name in self.apps:
            raise Refused(f'application "{name}" already exists')
        app = Application(name, charm, self.status("unknown"), leadership.Lease(self.settings.lease_seconds))
        app.settings = self._parse_options(charm, options)
        self._set_bindings(app, bindings)
        app.storage = self._parse_storage_requests(charm, storage or {})
        self.apps[name] = app
        for endpoint, interface in charm.peers.items():
            self._add_relation(interface, {name: endpoint})
        self.touch()
        return app

    def _add_relation(self, interface: str, ends: dict[str, str]) -> None:
        """Add a relation, and put the installed units of its applications in scope."""
        relation = self.relations.add(interface, ends)
        for unit in self.units():
            if unit.app in ends and unit.seen.installed and not unit.dying:
                self._enter(relation, unit)

    def integrate(self, first: str, second: str) -> None:
        """Relate two applications. Both names are `app` or `app:endpoint`."""
        with _translate_relation_errors():
            interface, ends = relations.match(self._charms(first, second), first, second)
            if dying := [app for app in ends if self.apps[app].dying]:
                raise Refused(f'cannot add relation: application "{dying[0]}" is not alive')
            self._add_relation(interface, ends)
        self.touch()

    def remove_relation(self, first: str, second: str) -> None:
        """Mark the relation as dying. It is removed once all units have run its final hooks."""
        with _translate_relation_errors():
            _, ends = relations.match(self._charms(first, second), first, second)
            self.relations.between(ends).dying = True
        self.forget_relations()
        self.touch()

    def _charms(self, *ends: str) -> dict[str, Charm]:
        return {name: self.app(name).charm for name in (end.partition(":")[0] for end in ends)}

    def forget_relations(self) -> None:
        """Remove the dying relations that no unit still knows about, and the secret grants that depend on them."""
        for relation in [r for r in self.relations.values() if r.dying]:
            if not any(unit.seen.knows(relation.id) for unit in self.units()):
                del self.relations[relation.id]
                self.secrets.forget_relation(relation.id)

    def remove_app(self, app: Application) -> None:
        """Mark the application as dying, and remove it if it has no units. This does not start removing its units."""
        app.dying = True
        for relation in self.relations.of(app.name):
            relation.dying = not relation.is_peer or not app.units
        if not app.units:
            self.apps.pop(app.name, None)
            self.secrets.forget_application(app.name)
        self.forget_relations()
        self.touch()

    def add_unit(self, app: Application, extra_addresses: list[str], attach: Sequence[str] = ()) -> Unit:
        """Add a unit on a new machine and attach these storage volumes. Unit and machine numbers are never reused."""
        if app.dying:
            raise Refused(f'cannot add unit to application "{app.name}": application is not alive')
        self.storages.check(attach, app.charm.storages)
        machine = self.next_machine
        topology = self.topology
        try:
            topology.add_address(machine, str(topology.subnets[0].cidr))
            for address in extra_addresses:
                topology.add_address(machine, address)
        except spaces.BadNetwork as error:
            topology.devices.pop(machine, None)
            raise Refused(str(error)) from None
        self.next_machine += 1
        name = f"{app.name}/{app.next_unit}"
        app.next_unit += 1
        waiting = self.status("waiting", "waiting for machine")
        unit = Unit(name, app.name, machine, app.charm, app.settings, waiting, self.status("allocating"))
        unit.status_updates = 0
        app.units[name] = unit
        self.attach(unit, attach)
        self.storages.provide(name, app.charm.storages, app.storage)
        self.touch()
        return unit

    def attach(self, unit: Unit, ids: Sequence[str]) -> None:
        """Attach detached storage volumes to an existing unit."""
        self.storages.check(ids, self.apps[unit.app].charm.storages, unit.name)
        for storage in ids:
            self.storages.attach(storage, unit.name)
        self.touch()

    def enter_scope(self, unit: Unit) -> None:
        """Put an installed unit in scope in its relations. A dying unit is skipped, because it would never leave."""
        if unit.dying:
            return
        for relation in self.relations.of(unit.app):
            self._enter(relation, unit)
        self.touch()

    def _enter(self, relation: Relation, unit: Unit) -> None:
        devices = self.topology.bound(unit.machine, self.apps[unit.app].space(relation.ends[unit.app]))
        relation.enter(unit.name, next((str(a.ip) for d in devices for a in d.addresses), ""), self.juju.address_keys)

    def start_dying(self, unit: Unit) -> None:
        """Mark the unit as dying, which starts its teardown hooks. It keeps its lease until it is removed."""
        unit.dying = True
        if self.juju.departs_at_once:
            self._leave_scopes(unit)
        self.touch()

    def _leave_scopes(self, unit: Unit) -> None:
        for relation in self.relations.of(unit.app):
            relation.scope.discard(unit.name)

    def leave_relation(self, unit: Unit, relation_id: int) -> None:
        """Record that the unit has run relation-broken."""
        self.relations[relation_id].scope.discard(unit.name)
        self.forget_relations()

    def may_cut_off(self, unit: Unit) -> bool:
        """Return whether Juju would delete this unit and its machine, even in the middle of a hook."""
        is_needed = self.storages.of(unit.name) or any(unit.name in r.scope for r in self.relations.of(unit.app))
        return unit.dying and not is_needed and not self.juju.waits_for_last_hooks

    def remove_unit(self, unit: Unit, *, orderly: bool) -> None:
        """Remove the unit. A clean removal releases its lease immediately. Otherwise the lease has to expire."""
        app = self.apps[unit.app]
        app.units.pop(unit.name, None)
        self._leave_scopes(unit)
        if orderly:
            app.lease.revoke(unit.name)
        self.secrets.forget_unit(unit.name)
        self.topology.devices.pop(unit.machine, None)
        self.forget_relations()
        if app.dying:
            self.remove_app(app)
        self.touch()

    def tick_leases(self, now: float) -> None:
        """Renew, expire and grant the leadership of every application."""
        for app in self.apps.values():
            units = sorted(app.units.values(), key=lambda u: (u.name != app.preferred_leader, u.number))
            # After a unit's last hook, discarding its host can take longer than the lease lasts.
            ready = [u.name for u in units if u.alive or u.seen.removed]
            # A dying unit keeps the lease that it has, but gets no new one.
            ready = [u for u in ready if not app.units[u].dying or app.lease.holder == u]
            if app.lease.tick(now, ready):
                self.touch()

    def set_config(self, app: Application, changes: dict[str, str], reset: list[str]) -> None:
        parsed = self._parse_options(app.charm, changes)
        for key in reset:
            if key not in app.charm.options:
                raise Refused(f'unknown option "{key}"')
            app.settings.pop(key, None)
        app.settings.update(parsed)
        self.touch()

    def bind(self, app: Application, bindings: dict[str, str], *, force: bool) -> None:
        old_bindings = dict(app.bindings), app.default_space
        self._set_bindings(app, bindings)
        problems = [
            problem
            for unit in app.units.values()
            for space in {app.default_space, *app.bindings.values()}
            if (problem := self.topology.missing(unit.machine, space))
        ]
        if problems and not force:
            app.bindings, app.default_space = old_bindings
            raise Refused(f"cannot set bindings: {'; '.join(sorted(set(problems)))} (--force binds anyway)")
        self.touch()

    def refresh(self, app: Application, charm: Charm, storage: dict[str, str] | None = None) -> None:
        if set(app.charm.peers) - set(charm.peers):
            raise Refused("the new charm lacks a peer relation that is in use")
        if resources := sorted(set(charm.resources) - set(app.charm.resources)):
            raise Refused(f'new resource "{resources[0]}" was missing, and localjuju does not support --resource')
        if (added := sorted(set(charm.endpoints) - set(app.charm.endpoints))) and not self.juju.refresh_adds_endpoints:
            raise Refused(f'one or more of the provided endpoints "{", ".join(added)}" do not exist')
        app.storage = app.storage | self._parse_storage_requests(charm, storage or {})
        # As in Juju, existing units only get the minimum that the new charm requires. For storage that is new in this
        # charm, they get the full requested count.
        old_storages = app.charm.storages
        requests = {
            name: replace(request, count=None) if name in old_storages else request
            for name, request in app.storage.items()
        }
        # As in Juju, each charm has settings of its own. Units see them when they run the new charm (`upgrade`).
        app.charm, app.settings = charm, configs.kept(charm.options, app.settings)
        for unit in app.units.values():
            self.storages.provide(unit.name, charm.storages, requests)
        for endpoint, interface in charm.peers.items():
            if endpoint not in {r.ends[app.name] for r in self.relations.of(app.name)}:
                self._add_relation(interface, {app.name: endpoint})
        self.touch()

    def upgrade(self, unit: Unit) -> None:
        """Switch the unit to its application's current charm and that charm's settings."""
        app = self.apps[unit.app]
        unit.charm, unit.settings = app.charm, app.settings

    def _parse_options(self, charm: Charm, options: dict[str, str]) -> dict[str, Any]:
        try:
            return {key: configs.parse(charm.options, key, value) for key, value in options.items()}
        except configs.BadOption as error:
            raise Refused(str(error)) from None

    def _parse_storage_requests(self, charm: Charm, storage: dict[str, str]) -> dict[str, storages.StorageRequest]:
        if unknown := sorted(set(storage) - set(charm.storages)):
            raise Refused(f'charm "{charm.name}" has no store called "{unknown[0]}"')
        return {name: storages.parse_request(request) for name, request in storage.items()}

    def _set_bindings(self, app: Application, bindings: dict[str, str]) -> None:
        for endpoint, space in bindings.items():
            if endpoint and endpoint not in app.charm.endpoints:
                raise Refused(f'endpoint "{endpoint}" not found')
            if space not in self.topology.spaces():
                raise Refused(f'space "{space}" not found')
        app.default_space = bindings.get("", app.default_space)
        app.bindings.update({e: s for e, s in bindings.items() if e})

    # What a unit sees

    def facts(self, unit: Unit) -> events.Facts:
        """Return the model as this unit sees it, for `localjuju.state.events.next_hook`."""
        app = self.apps[unit.app]
        leader = app.lease.holder == unit.name
        return events.Facts(
            unit=unit.name,
            dying=unit.dying,
            leader=leader,
            config=self._config_version(app, unit),
            charm=app.charm.revision,
            relations={r.id: self._relation_facts(r, unit) for r in self.relations.of(unit.app)},
            leader_settings=app.leader_settings.version if self.juju.has_leader_settings else 0,
            secret_revisions=self.secrets.changed_for(unit.name),
            obsolete=self.secrets.obsolete_for(unit.name, leader),
            status_updates=unit.status_updates,
            storages=frozenset(s.id for s in self.storages.of(unit.name) if not s.is_detaching),
        )

    def _relation_facts(self, relation: Relation, unit: Unit) -> events.RelationFacts:
        remote = relation.remote(unit.app)
        app_version = 0 if relation.dying else relation.bag(remote).version
        is_peer = relation.is_peer and relation.id not in unit.seen.inherited
        is_ending = not is_peer and (relation.dying or unit.dying)
        return events.RelationFacts(
            relation.ends[unit.app], remote, relation.members(unit.name), app_version, is_ending, is_peer
        )

    def _config_version(self, app: Application, unit: Unit) -> str:
        """Return a string that changes whenever the settings, or the unit's addresses or bindings, change.

        Juju runs config-changed for all of these.
        """
        seen_addresses = {
            e: [[str(a) for a in d.addresses] for d in self.topology.bound(unit.machine, app.space(e))]
            for e in app.charm.endpoints
        }
        return repr((sorted(unit.config().items()), seen_addresses))


@contextlib.contextmanager
def _translate_relation_errors() -> Iterator[None]:
    """Re-raise BadRelation as Refused."""
    try:
        yield
    except BadRelation as error:
        raise Refused(str(error)) from None
