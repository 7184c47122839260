"""Decides which hook a unit runs next, from what the charm has seen and from the present state of the model. Pure.

Juju's own uniter works in the same way, without a queue of events. If a change is undone before its hook runs, the
charm never sees it. Ten changes of one databag cause one relation-changed. A failed hook is simply the next one again.
"""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Hook:
    """One hook. `name` is the file name that Juju would run under hooks/. `endpoint` may be the name of a storage."""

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
    """What the charm has seen of one relation. `members` has the version of each unit's databag that it saw last."""

    members: dict[str, int] = field(default_factory=dict)
    owed: str = ""  # A unit whose relation-joined has run. Its first relation-changed must come next.
    app_version: int = 0


@dataclass
class Seen:
    """What the charm of one unit has seen so far."""

    installed: bool = False
    started: bool = False
    rebooted: bool = False  # Its host has, and start is to tell it so.
    stopped: bool = False
    removed: bool = False
    leader: bool = False
    leader_settings: int = 0
    config: str | None = None
    charm: int = 0
    relations: dict[int, SeenRelation] = field(default_factory=dict)
    # The relations from before the agent's last restart. Juju's agent then takes none of them for a peer relation.
    inherited: set[int] = field(default_factory=set)
    secret_revisions: dict[str, int] = field(default_factory=dict)
    obsolete_told: set[tuple[str, int, int]] = field(default_factory=set)
    storages: set[str] = field(default_factory=set)
    status_updates: int = 0
    failed: Hook | None = None

    def knows(self, relation_id: int) -> bool:
        """Return whether a hook has told the charm of this relation, or just does."""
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
    """The present state of the model, as one unit sees it."""

    unit: str
    dying: bool
    leader: bool
    config: str
    charm: int
    relations: dict[int, RelationFacts]
    leader_settings: int = 0  # Their version, or 0 if this Juju has none.
    secret_revisions: dict[str, int] = field(default_factory=dict)
    obsolete: tuple[tuple[str, int, int], ...] = ()  # Secret, revision, and a number that repeats the request.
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
        return _leaving(seen, facts)
    if facts.charm != seen.charm:
        return Hook("upgrade-charm")
    if storage := _storage_hook(seen, facts.storages):
        return storage
    for rid, relation in sorted(facts.relations.items()):
        if rid not in seen.relations and not relation.is_ending:
            return Hook("relation-created", relation.endpoint, rid, remote_app=relation.app)
    if facts.leader and not seen.leader:
        return Hook("leader-elected")
    is_upgrading = seen.started and seen.config is None  # Then config-changed comes first.
    if not facts.leader and facts.leader_settings != seen.leader_settings and not is_upgrading:
        return Hook("leader-settings-changed")
    is_starting = not seen.started and seen.config is not None  # Then start comes first.
    if not is_upgrading and not is_starting and (secret := _secret_hook(seen, facts)):
        return secret
    if facts.config != seen.config:
        return Hook("config-changed")
    if not seen.started:
        return Hook("start")
    return _relation_hook(seen, facts) or _periodic(seen, facts)


def _leaving(seen: Seen, facts: Facts) -> Hook:
    """Return the next hook of a unit that leaves: storage-detaching, the end of each relation, stop, remove.

    A peer relation gets relation-broken only if the agent has restarted since it joined.
    """
    if storage := _storage_hook(seen, frozenset()):
        return storage
    for rid, known in _peers_last(seen, facts):
        relation = facts.relations[rid]
        if known.owed:
            return Hook("relation-changed", relation.endpoint, rid, known.owed, relation.app)
        for unit in sorted(known.members):
            return Hook("relation-departed", relation.endpoint, rid, unit, relation.app, departing_unit=facts.unit)
        if relation.is_ending:
            return Hook("relation-broken", relation.endpoint, rid, remote_app=relation.app)
    return Hook("stop") if seen.started and not seen.stopped else Hook("remove")


def _peers_last(seen: Seen, facts: Facts) -> list[tuple[int, SeenRelation]]:
    """Return the known relations in the order in which Juju runs their hooks."""
    return sorted(seen.relations.items(), key=lambda item: (facts.relations[item[0]].is_peer, item[0]))


def _storage_hook(seen: Seen, wanted: frozenset[str]) -> Hook | None:
    for kind, storages in (("storage-detaching", seen.storages - wanted), ("storage-attached", wanted - seen.storages)):
        for storage in sorted(storages):
            return Hook(kind, storage.partition("/")[0], storage_id=storage)
    return None


def _relation_hook(seen: Seen, facts: Facts) -> Hook | None:
    for rid, known in _peers_last(seen, facts):
        now = facts.relations[rid]

        def hook(kind: str, unit: str = "", departing: str = "", rid: int = rid, now: RelationFacts = now) -> Hook:
            return Hook(kind, now.endpoint, rid, unit, now.app, departing)

        if known.owed:
            return hook("relation-changed", known.owed)
        for unit in sorted(set(known.members) - set(now.members)):
            return hook("relation-departed", unit, unit)
        if now.is_ending:
            return hook("relation-broken")
        if now.app_version > known.app_version:
            return hook("relation-changed")
        for unit in sorted(set(now.members) - set(known.members)):
            return hook("relation-joined", unit)
        for unit, version in sorted(now.members.items()):
            if version != known.members[unit]:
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


def _periodic(seen: Seen, facts: Facts) -> Hook | None:
    return Hook("update-status") if facts.status_updates > seen.status_updates else None


def begin(seen: Seen, hook: Hook) -> dict[int, set[str]]:
    """Return the members of each relation as this hook sees them.

    A unit that joins is included, and one that departs is not.
    """
    shown = {rid: set(r.members) for rid, r in seen.relations.items()}
    if hook.relation_id is not None:
        members = shown.setdefault(hook.relation_id, set())
        if hook.kind == "relation-joined":
            members.add(hook.remote_unit)
        elif hook.kind == "relation-departed":
            members.discard(hook.remote_unit)
    return shown


def commit(seen: Seen, hook: Hook, facts: Facts) -> None:
    """Record that the charm has seen this hook, and the versions in `facts`, which are from the hook's beginning."""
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


def _commit_relation(known: SeenRelation, hook: Hook, facts: Facts) -> None:
    assert hook.relation_id is not None
    now = facts.relations[hook.relation_id]
    unit = hook.remote_unit
    match hook.kind:
        case "relation-joined":
            known.members[unit] = now.members.get(unit, 0)
            known.owed = unit
        case "relation-changed" if unit:
            known.owed = "" if known.owed == unit else known.owed
            known.members[unit] = now.members.get(unit, known.members.get(unit, 0))
        case "relation-changed":
            known.app_version = max(known.app_version, now.app_version)
        case "relation-departed":
            known.members.pop(unit, None)
        case _:
            pass


def stand_down(seen: Seen, facts: Facts) -> None:
    """Record the loss of the lease. No hook runs for that, as in Juju, but leader-elected runs after a new lease."""
    if not facts.leader:
        seen.leader = False
