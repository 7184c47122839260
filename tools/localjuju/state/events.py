"""Chooses a unit's next hook by comparing what the charm has seen with the model's current state. No I/O.

Like Juju's uniter, this has no event queue. If a change is undone before its hook runs, the charm never sees it. Ten
changes to one databag cause one relation-changed. A failed hook is simply chosen again.
"""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Hook:
    """One hook. `name` is the file that Juju would run under hooks/. `endpoint` may also be a storage name."""

    kind: str
    endpoint: str = ""
    relation_id: int | None = None
    remote_unit: str = ""
    remote_app: str = ""
    departing_unit: str = ""
    secret_id: str = ""
    secret_revision: int = 0
    storage_id: str = ""

    @property
    def name(self) -> str:
        return f"{self.endpoint}-{self.kind}" if self.endpoint else self.kind


@dataclass
class SeenRelation:
    """What the charm has seen of one relation. `members` maps each unit to the last databag version seen."""

    members: dict[str, int] = field(default_factory=dict)
    owed: str = ""  # A unit whose relation-joined has run. Its first relation-changed must come next.
    app_version: int = 0


@dataclass
class Seen:
    """What the charm of one unit has seen so far."""

    installed: bool = False
    started: bool = False
    rebooted: bool = False  # The host has rebooted, so the start hook is due again.
    stopped: bool = False
    removed: bool = False
    leader: bool = False
    leader_settings: int = 0
    config: str | None = None
    charm: int = 0
    relations: dict[int, SeenRelation] = field(default_factory=dict)
    # The relations that predate the agent's last restart. Juju's agent no longer treats these as peer relations.
    inherited: set[int] = field(default_factory=set)
    secret_revisions: dict[str, int] = field(default_factory=dict)
    obsolete_told: set[tuple[str, int, int]] = field(default_factory=set)
    storages: set[str] = field(default_factory=set)
    status_updates: int = 0
    failed: Hook | None = None

    def knows(self, relation_id: int) -> bool:
        """Return whether the charm has seen this relation, including in a hook that is running or has failed."""
        return relation_id in self.relations or (self.failed is not None and self.failed.relation_id == relation_id)

    def reboot(self) -> None:
        """Make start due again, because the host has rebooted."""
        self.rebooted = self.started
        self.restart_agent()

    def restart_agent(self) -> None:
        """Forget what Juju's agent keeps only in memory."""
        self.leader_settings, self.inherited = 0, set(self.relations)


@dataclass(frozen=True)
class RelationFacts:
    endpoint: str
    app: str
    members: dict[str, int]  # The other units that are in the relation's scope.
    app_version: int  # 0 if the databag has never been written.
    is_ending: bool = False  # relation-broken is due as soon as all members have departed.
    is_peer: bool = True


@dataclass(frozen=True)
class Facts:
    """The model's current state, as one unit sees it."""

    unit: str
    dying: bool
    leader: bool
    config: str
    charm: int
    relations: dict[int, RelationFacts]
    leader_settings: int = 0  # The version of the leader settings, or 0 if this Juju version has none.
    secret_revisions: dict[str, int] = field(default_factory=dict)
    obsolete: tuple[tuple[str, int, int], ...] = ()  # Secret id, revision and a counter that triggers a repeat.
    status_updates: int = 0
    storages: frozenset[str] = frozenset()


def next_hook(seen: Seen, facts: Facts) -> Hook | None:
    """Return the hook that is due now, or None if the charm has seen everything or was removed."""
    if seen.removed:
        return None
    if seen.failed is not None:
        return seen.failed
    if seen.rebooted:
        return Hook("start")
    if not seen.installed:
        return None if facts.dying else _storage_hook(seen, facts.storages) or Hook("install")
    if facts.dying:
        return _teardown_hook(seen, facts)
    if facts.charm != seen.charm:
        return Hook("upgrade-charm")
    if storage := _storage_hook(seen, facts.storages):
        return storage
    for rid, relation in sorted(facts.relations.items()):
        if rid not in seen.relations and not relation.is_ending:
            return Hook("relation-created", relation.endpoint, rid, remote_app=relation.app)
    if facts.leader and not seen.leader:
        return Hook("leader-elected")
    is_upgrading = seen.started and seen.config is None  # In that case config-changed comes first.
    if not facts.leader and facts.leader_settings != seen.leader_settings and not is_upgrading:
        return Hook("leader-settings-changed")
    is_starting = not seen.started and seen.config is not None  # In that case start comes first.
    if not is_upgrading and not is_starting and (secret := _secret_hook(seen, facts)):
        return secret
    if facts.config != seen.config:
        return Hook("config-changed")
    if not seen.started:
        return Hook("start")
    return _relation_hook(seen, facts) or _periodic_hook(seen, facts)


def _teardown_hook(seen: Seen, facts: Facts) -> Hook:
    """Return a dying unit's next hook: storage-detaching, then each relation's final hooks, then stop and remove.

    A peer relation gets relation-broken only if the agent has restarted since it joined.
    """
    if storage := _storage_hook(seen, frozenset()):
        return storage
    for rid, seen_relation in _peers_last(seen, facts):
        relation = facts.relations[rid]
        if seen_relation.owed:
            return Hook("relation-changed", relation.endpoint, rid, seen_relation.owed, relation.app)
        for unit in sorted(seen_relation.members):
            return Hook("relation-departed", relation.endpoint, rid, unit, relation.app, departing_unit=facts.unit)
        if relation.is_ending:
            return Hook("relation-broken", relation.endpoint, rid, remote_app=relation.app)
    return Hook("stop") if seen.started and not seen.stopped else Hook("remove")


def _peers_last(seen: Seen, facts: Facts) -> list[tuple[int, SeenRelation]]:
    """Return the known relations in the order in which Juju runs their hooks."""
    return sorted(seen.relations.items(), key=lambda item: (facts.relations[item[0]].is_peer, item[0]))


def _storage_hook(seen: Seen, attached: frozenset[str]) -> Hook | None:
    for kind, storages in (
        ("storage-detaching", seen.storages - attached),
        ("storage-attached", attached - seen.storages),
    ):
        for storage in sorted(storages):
            return Hook(kind, storage.partition("/")[0], storage_id=storage)
    return None


def _relation_hook(seen: Seen, facts: Facts) -> Hook | None:
    for rid, seen_relation in _peers_last(seen, facts):
        current = facts.relations[rid]

        def hook(
            kind: str, unit: str = "", departing: str = "", rid: int = rid, current: RelationFacts = current
        ) -> Hook:
            return Hook(kind, current.endpoint, rid, unit, current.app, departing)

        if seen_relation.owed:
            return hook("relation-changed", seen_relation.owed)
        for unit in sorted(set(seen_relation.members) - set(current.members)):
            return hook("relation-departed", unit, unit)
        if current.is_ending:
            return hook("relation-broken")
        if current.app_version > seen_relation.app_version:
            return hook("relation-changed")
        for unit in sorted(set(current.members) - set(seen_relation.members)):
            return hook("relation-joined", unit)
        for unit, version in sorted(current.members.items()):
            if version != seen_relation.members[unit]:
                return hook("relation-changed", unit)
    return None


def _secret_hook(seen: Seen, facts: Facts) -> Hook | None:
    for secret, revision in sorted(facts.secret_revisions.items()):
        if seen.secret_revisions.get(secret, 0) < revision:
            return Hook("secret-changed", secret_id=secret)
    for request in facts.obsolete:
        if request not in seen.obsolete_told:
            return Hook("secret-remove", secret_id=request[0], secret_revision=request[1])
    return None


def _periodic_hook(seen: Seen, facts: Facts) -> Hook | None:
    return Hook("update-status") if facts.status_updates > seen.status_updates else None


def begin(seen: Seen, hook: Hook) -> dict[int, set[str]]:
    """Return the members of each relation as this hook sees them.

    A unit that joins is included, and one that departs is not.
    """
    members_by_relation = {rid: set(r.members) for rid, r in seen.relations.items()}
    if hook.relation_id is not None:
        members = members_by_relation.setdefault(hook.relation_id, set())
        if hook.kind == "relation-joined":
            members.add(hook.remote_unit)
        elif hook.kind == "relation-departed":
            members.discard(hook.remote_unit)
    return members_by_relation


def commit(seen: Seen, hook: Hook, facts: Facts) -> None:
    """Record that the charm has seen this hook and the versions in `facts`, which date from the start of the hook."""
    seen.failed = None
    if not facts.leader:
        seen.leader = False
    seen.status_updates = max(seen.status_updates, facts.status_updates)
    match hook.kind:
        case "install":
            seen.installed, seen.charm = True, facts.charm
        case "upgrade-charm":
            seen.charm, seen.config, seen.leader_settings = facts.charm, None, 0
        case "leader-elected":
            seen.leader = True
        case "leader-settings-changed":
            seen.leader_settings = facts.leader_settings
        case "config-changed":
            seen.config = facts.config
        case "start":
            seen.started, seen.rebooted = True, False
        case "stop":
            seen.stopped = True
        case "remove":
            seen.removed = True
        case "storage-attached":
            seen.storages.add(hook.storage_id)
        case "storage-detaching":
            seen.storages.discard(hook.storage_id)
        case "secret-changed":
            seen.secret_revisions[hook.secret_id] = facts.secret_revisions.get(hook.secret_id, 0)
        case "secret-remove":
            seen.obsolete_told.update(r for r in facts.obsolete if r[:2] == (hook.secret_id, hook.secret_revision))
        case "relation-broken" if hook.relation_id is not None:
            seen.relations.pop(hook.relation_id, None)
        case _ if hook.relation_id is not None:
            _commit_relation(seen.relations.setdefault(hook.relation_id, SeenRelation()), hook, facts)
        case _:
            pass


def _commit_relation(seen_relation: SeenRelation, hook: Hook, facts: Facts) -> None:
    assert hook.relation_id is not None
    current = facts.relations[hook.relation_id]
    unit = hook.remote_unit
    match hook.kind:
        case "relation-joined":
            seen_relation.members[unit] = current.members.get(unit, 0)
            seen_relation.owed = unit
        case "relation-changed" if unit:
            seen_relation.owed = "" if seen_relation.owed == unit else seen_relation.owed
            seen_relation.members[unit] = current.members.get(unit, seen_relation.members.get(unit, 0))
        case "relation-changed":
            seen_relation.app_version = max(seen_relation.app_version, current.app_version)
        case "relation-departed":
            seen_relation.members.pop(unit, None)
        case _:
            pass


def stand_down(seen: Seen, facts: Facts) -> None:
    """Record a loss of leadership. As in Juju, no hook runs now, but leader-elected runs if the lease is regained."""
    if not facts.leader:
        seen.leader = False
