"""Decides what the leader unit publishes in the application databag, with a reason for each change. Pure.

Every hook on the leader unit recomputes the whole databag from the current facts, so it does not matter which unit was
the leader before. The rules are:

- Bootstrap and departures wait until the leader sees every unit that should exist, because a pending unit may bring a
  storage volume with data. Once the cluster exists, a visible unit's address is published without waiting.
- A controller id is removed from the address map only when goal-state no longer lists its unit. The relation cannot be
  used for this, because a leaving unit disappears from it immediately in Juju 3, and never in Juju 4.
- A member that joined early (`removal.early_join`) may lose its unit before any leader has published it. It departs
  once no unit is leaving and every unit has published another id.
- After all units have been removed, the members recorded on a reused volume don't depart until some unit's node has a
  leader. This way, Raft decides whether the attached volumes have the newest data, regardless of the order in which
  they were attached.
- A new generation is one higher than the highest generation in any unit's controller.conf, so the generation never
  decreases. Without this rule it could, because when a leader's hook fails, Juju discards the published generation, but
  the leader's controller.conf may already contain it.
- A cluster is bootstrapped once, by the bootstrap controller. The leader chooses another bootstrap controller only if
  the first has departed or has no address, and never after a unit has reported having the cluster's data. Each choice
  comes with a new cluster-uuid.
- If all units with the cluster's data have been removed, one of the remaining units bootstraps a new cluster. The
  databag then records the loss, until a unit reports that it has restored or recovered another cluster's data. A new
  epoch alone does not end the loss, because the empty cluster also starts one if it continues without a majority.

There is one case in which a cluster is bootstrapped twice: the bootstrap controller is removed by force within seconds
of the bootstrap, before the leader sees its first db-state. If another unit has joined the first cluster by then, the
second cluster does not contain the first one's data.
"""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from db_cluster import ID_STEP, SCHEMA, AppBag, UnitBag, assigned_id, controller_id
from dbaccessor import conf
from dbaccessor.state.identity import DbState
from dbaccessor.support import natural_order


@dataclass(frozen=True)
class Goal:
    """The application's units according to Juju's goal-state.

    A unit that is being removed is first listed as dying, and later not listed at all. `leaving_applications` are the
    related applications in this model whose relation or last unit Juju is removing.
    """

    alive: frozenset[str]
    dying: frozenset[str] = frozenset()
    leaving_applications: frozenset[str] = frozenset()

    @property
    def named(self) -> frozenset[str]:
        """All units that goal-state lists, whether alive or dying."""
        return self.alive | self.dying


@dataclass(frozen=True)
class Rendered:
    """The generation and digest of the controller.conf on a unit's disk."""

    generation: int = 0
    digest: str = ""


@dataclass(frozen=True)
class View:
    """What the leader unit knows: the application databag at the start of the hook, and all visible unit databags.

    A unit that goal-state no longer lists is not in `units`, even if it is still in the relation. `space` is the
    configured management space, or "" for none. It is None if the option is invalid, which leaves the published space
    unchanged. `member_ids` are the cluster members that the leader unit's node knew of before `goal` was read.
    """

    app: AppBag
    units: Mapping[str, UnitBag]
    goal: Goal | None
    rendered: Rendered = Rendered()
    space: str | None = ""
    today: datetime.date = datetime.date.min
    member_ids: frozenset[str] = frozenset()

    @property
    def staying(self) -> Mapping[str, UnitBag]:
        """The databags of the visible units that goal-state lists as alive."""
        alive = self.goal.alive if self.goal is not None else frozenset[str]()
        return {unit: bag for unit, bag in self.units.items() if unit in alive}


@dataclass(frozen=True)
class Proposal:
    """What to publish, and why. `incomplete_view_reason` is why bootstrap and departures must wait, or ""."""

    app: AppBag
    reasons: tuple[str, ...]
    incomplete_view_reason: str = ""

    def may_render_after(self, committed: AppBag) -> bool:
        """Return whether the leader may write this proposal to its own controller.conf in this hook.

        A new bootstrap controller or cluster-uuid is published first, and written to the file only in a later hook.
        Otherwise, a single hook could publish a new cluster, create it and then fail. Juju would discard what the hook
        had published, and the other units would not know about the cluster.
        """
        return (self.app.cluster_uuid, self.app.bootstrap_controller) == (
            committed.cluster_uuid,
            committed.bootstrap_controller,
        )


def propose(view: View, new_uuid: Callable[[], str]) -> Proposal:
    """Return what the leader publishes now. If nothing has to change, the proposal contains `view.app` unchanged."""
    reasons: list[str] = []
    original_view, view = view, _without_refused(view)
    app = view.app
    incomplete_view_reason = explain_incomplete_view(view)
    is_complete = incomplete_view_reason is None
    if is_complete:
        app = _with_members(view, app, reasons)
    elif app.bootstrapped:
        app = _with_visible_members(view, app, reasons)
    app = _with_space(view, app, is_complete, reasons)
    app = _with_cluster(view, app, is_complete, new_uuid, reasons)
    if app.data_lost_on and any(bag.adopted and bag.cluster_uuid == app.cluster_uuid for bag in view.units.values()):
        reasons.append("the lost data has been restored")
        app = dataclasses.replace(app, data_lost_on="")
    app = dataclasses.replace(app, db_state=newest_state(view, app.cluster_uuid))
    return Proposal(_assign_generation(original_view, app, reasons), tuple(reasons), incomplete_view_reason or "")


def _without_refused(view: View) -> View:
    """Return the view without the units that run no controller, because another unit uses their machine.

    These units never had an address or data. So their ids do not count as departed, and each unit can still use its id
    when its machine is free.
    """
    refused = {unit for unit, bag in view.units.items() if bag.refused}
    ids = {i for i, unit in view.app.units.items() if unit in refused and i in view.app.unresolved}
    if not refused or view.goal is None:
        return view
    app = dataclasses.replace(
        view.app,
        units={i: unit for i, unit in view.app.units.items() if i not in ids},
        unresolved=tuple(i for i in view.app.unresolved if i not in ids),
    )
    units = {unit: bag for unit, bag in view.units.items() if unit not in refused}
    goal = dataclasses.replace(view.goal, alive=view.goal.alive - refused)
    return dataclasses.replace(view, app=app, units=units, goal=goal)


def explain_incomplete_view(view: View) -> str | None:
    """Return the reason why the leader's view is incomplete, or None if it sees all units that should exist."""
    if view.goal is None:
        return "goal-state is unavailable"
    if unseen_units := natural_order.sort(view.goal.alive - view.units.keys()):
        # A new leader unit sees its peers one at a time, including those that have long been members.
        if new_units := [unit for unit in unseen_units if not _is_member(unit, view)]:
            return f"not in the relation yet: {', '.join(new_units)}"
        return "the leader unit is still discovering its peers"
    if newer_units := natural_order.sort(unit for unit, bag in view.units.items() if bag.schema > SCHEMA):
        return f"{', '.join(newer_units)} uses a newer schema: refresh this unit"
    return None


def _is_member(unit: str, view: View) -> bool:
    published_id = next((i for i, name in view.app.units.items() if name == unit), None)
    return (published_id or assigned_id(unit, view.app)) in {*view.member_ids, *view.app.addresses}


def newest_state(view: View, cluster_uuid: str) -> str:
    """Return the newest db-state of this cluster that any unit has published, verbatim.

    The result is never older than the db-state that is already in the app bag.
    """
    best = ""
    best_rank = (0, 0, -1)
    for text in (view.app.db_state, *(bag.db_state for _, bag in sorted(view.units.items()))):
        state = DbState.parse(text)
        if state is None or state.cluster_uuid != cluster_uuid:
            continue
        rank = (state.epoch.number, state.last_term, state.last_index)
        if rank > best_rank:
            best = text
            best_rank = rank
    return best


def _with_members(view: View, old: AppBag, reasons: list[str]) -> AppBag:
    """Return the databag with all members, addresses and departures updated. The view must be complete."""
    assert view.goal is not None
    former = {i for bag in view.staying.values() for i in bag.former_members}
    if not old.units and (numbers := [int(i) for i in former if i.isdecimal()]):
        old = dataclasses.replace(old, first_id=ID_STEP * (1 + max(numbers) // ID_STEP))
    ids = {unit: controller_id(unit, bag, old) for unit, bag in view.staying.items()}
    leaving = {i: unit for i, unit in old.units.items() if unit in view.goal.dying}
    units = {**leaving, **{i: unit for unit, i in ids.items() if i not in old.departed}}
    removed = set(old.units) - set(units)
    if _awaits_storage(view, old):
        units, removed = {**dict.fromkeys(sorted((removed | former) - set(old.departed)), ""), **units}, set()
    else:
        removed |= _find_members_without_unit(view, units)
    departed = tuple(sorted({*old.departed, *removed}))
    if removed:
        reasons.append(f"departed: {', '.join(natural_order.sort(removed))} (goal-state no longer lists the unit)")

    addresses = _assign_addresses(view, old, units, reasons)
    unresolved = tuple(sorted(set(units) - set(addresses)))
    storages = {i: bag.storage for unit, i in ids.items() if (bag := view.units[unit]).storage}
    new = dataclasses.replace(old, addresses=dict(sorted(addresses.items())), unresolved=unresolved, storages=storages)
    return dataclasses.replace(new, departed=departed, units=units)


def _find_members_without_unit(view: View, units: Mapping[str, str]) -> frozenset[str]:
    """Return the members that no unit can be running, and that have not departed. The view must be complete.

    Any member might belong to a unit that is leaving, or that has not published a valid id yet.
    """
    assert view.goal is not None
    if view.goal.dying or any(bag.controller_id not in units for bag in view.staying.values()):
        return frozenset()
    return view.member_ids - {*units, *view.app.departed}


def _with_visible_members(view: View, old: AppBag, reasons: list[str]) -> AppBag:
    """Add the visible units and their addresses while other units are pending. No controller departs.

    A pending unit may have joined already (`removal.early_join`), and members rely on a new generation to list every
    controller that joined before it. So the ids of pending units are listed as unresolved.
    """
    if view.goal is None or not old.units or any(bag.schema > SCHEMA for bag in view.units.values()):
        return old
    # A unit with a reused volume waits for the complete view, which also adds the members recorded in its data.
    visible = {controller_id(unit, bag, old): unit for unit, bag in view.staying.items() if not bag.former_members}
    units = {**old.units, **{i: unit for i, unit in visible.items() if i not in old.departed}}
    addresses = _assign_addresses(view, old, units, reasons)
    if addresses == old.addresses:
        return old
    pending = {assigned_id(unit, old) for unit in view.goal.alive - set(units.values())}
    unresolved = tuple(sorted({*units, *pending} - set(addresses)))
    return dataclasses.replace(old, addresses=dict(sorted(addresses.items())), unresolved=unresolved, units=units)


def _awaits_storage(view: View, app: AppBag) -> bool:
    """Return whether some units have the cluster's old data, but none of their nodes has had a leader yet."""
    bags = view.staying.values()
    has_data = any(bag.former_members or (app.bootstrapped and bag.cluster_uuid == app.cluster_uuid) for bag in bags)
    db_states = (DbState.parse(bag.db_state) for bag in bags if not bag.former_members)
    return has_data and not any(state and state.cluster_uuid == app.cluster_uuid for state in db_states)


def _assign_addresses(view: View, old: AppBag, units: Mapping[str, str], reasons: list[str]) -> dict[str, str]:
    """Return the address of each controller: the one that its unit publishes now, or else the last known one.

    A controller keeps its address until it publishes a new one, or until another controller gets this address. If two
    controllers publish the same address, the one that had it before keeps it. If neither had it, the controller with
    the lower id gets it. Addresses that units publish now take precedence over old ones, because two units may swap
    addresses, and a whole subnet may be renumbered. Addresses of staying units take precedence over those of leaving
    units, which no longer update their bags.
    """
    assert view.goal is not None
    dying = view.goal.dying
    claims: dict[str, str] = {}
    for i, unit in units.items():
        bag = view.units.get(unit)
        if bag is not None and bag.controller_id and bag.address:
            claims[i] = bag.address
        elif bag is None and unit in view.goal.alive and i in old.addresses:
            claims[i] = old.addresses[i]  # A new leader has not seen this unit yet.
    owners: dict[str, str] = {}
    for i in sorted(claims, key=lambda i: (units[i] in dying, claims[i] != old.addresses.get(i), natural_order.key(i))):
        owner = owners.setdefault(claims[i], i)
        if owner != i:
            reasons.append(f"controller {i} cannot use {claims[i]}: controller {owner} already has that address")
    for i in natural_order.sort(set(units) - set(owners.values())):
        if i in old.addresses:
            owners.setdefault(old.addresses[i], i)
    addresses = {i: address for address, i in owners.items()}
    changed_ids = [i for i in natural_order.sort(addresses) if old.addresses.get(i) != addresses[i]]
    reasons.extend(f"controller {i} has address {addresses[i]}" for i in changed_ids)
    return addresses


def _with_space(view: View, app: AppBag, is_complete: bool, reasons: list[str]) -> AppBag:
    """Return the databag with the management space updated. The option gives its name, and the units its subnets.

    The old space is kept until every unit has reported its subnets, so it does not change while a unit runs a version
    without management spaces. If the operator unsets the option, the space is removed immediately.
    """
    space: conf.ManagementSpace | None = None
    if view.space is None:
        return app
    if view.space:
        unit_subnets = [bag.management for bag in view.staying.values()]
        if not is_complete or None in unit_subnets:
            return app
        space = conf.ManagementSpace(view.space, tuple(sorted({s for subnets in unit_subnets for s in subnets or ()})))
    if space != app.management_space:
        summary = f"{space.name} ({', '.join(space.subnets) or 'without a subnet'})" if space is not None else "not set"
        reasons.append(f"the management space is {summary}")
    return dataclasses.replace(app, management_space=space)


def _with_cluster(
    view: View, app: AppBag, is_complete: bool, new_uuid: Callable[[], str], reasons: list[str]
) -> AppBag:
    """Return the databag with the cluster UUID, the bootstrap controller and the `bootstrapped` flag updated."""
    db_states = [s for s in map(DbState.parse, (view.units[u].db_state for u in sorted(view.units))) if s is not None]
    reported_uuids = [s.cluster_uuid for s in db_states]
    reported_uuids += [view.units[u].cluster_uuid for u in sorted(view.units) if view.units[u].cluster_uuid]
    if is_complete and not reported_uuids and _is_cluster_lost(view, app):
        bootstrap_id = _choose_bootstrap_controller(view, app)
        if bootstrap_id is None:
            return app
        reasons.append(
            f"no remaining unit has the data of cluster {app.cluster_uuid}:"
            f" controller {bootstrap_id} will bootstrap a new one"
        )
        app = dataclasses.replace(app, data_lost_on=view.today.isoformat())
        return dataclasses.replace(app, cluster_uuid=new_uuid(), bootstrap_controller=bootstrap_id, bootstrapped=False)
    if app.bootstrapped and app.cluster_uuid:
        return app
    if db_states:
        uuid = app.cluster_uuid if app.cluster_uuid in reported_uuids else db_states[0].cluster_uuid
        reasons.append(f"cluster {uuid} exists: controller {db_states[0].controller_id} is a member")
        bootstrap_id = app.bootstrap_controller or db_states[0].controller_id
        return dataclasses.replace(app, cluster_uuid=uuid, bootstrap_controller=bootstrap_id, bootstrapped=True)
    if not app.cluster_uuid and reported_uuids:
        reasons.append(f"the cluster UUID is {reported_uuids[0]}, because a unit has that cluster's data")
        return dataclasses.replace(app, cluster_uuid=reported_uuids[0])
    if not is_complete or app.cluster_uuid in reported_uuids or app.bootstrapped:
        return app
    if app.bootstrap_controller and app.bootstrap_controller not in (*app.departed, *app.unresolved):
        return app
    bootstrap_id = _choose_bootstrap_controller(view, app)
    if bootstrap_id is None:
        return app
    reasons.append(f"controller {bootstrap_id} will bootstrap the cluster")
    return dataclasses.replace(app, cluster_uuid=new_uuid(), bootstrap_controller=bootstrap_id)


def _is_cluster_lost(view: View, app: AppBag) -> bool:
    """Return whether the cluster existed, but none of the remaining units can have been a member.

    This is certain only if all of these hold:

    - No unit is leaving.
    - No unit is the bootstrap controller or one of the last known voters.
    - Each unit has reported what is on its disk since the last removal: its controller.conf has the current generation.
      A unit that never wrote a controller.conf is exempt, because it cannot have joined the cluster.
    """
    staying = view.staying
    db_state = DbState.parse(app.db_state)
    members = {app.bootstrap_controller, *(db_state.voters if db_state else ())}
    current_generation = view.app.generation if set(view.app.units.values()) <= staying.keys() else 0
    return (
        app.bootstrapped
        and set(app.units.values()) <= staying.keys()
        and members.isdisjoint(app.units)
        and all(bag.rendered_generation in (0, current_generation) for bag in staying.values())
    )


def _choose_bootstrap_controller(view: View, app: AppBag) -> str | None:
    candidates = [i for i in app.addresses if app.units.get(i) in view.staying]
    return min(candidates, key=natural_order.key, default=None)


def _assign_generation(view: View, app: AppBag, reasons: list[str]) -> AppBag:
    """Return `app` with a new generation if its content has changed, or if a unit has rendered unpublished content."""
    rendered_confs = [Rendered(bag.rendered_generation, bag.digest) for bag in view.units.values()] + [view.rendered]
    old_digest = view.app.digest()
    unpublished = [
        rendered
        for rendered in rendered_confs
        if rendered.generation > view.app.generation
        or (rendered.generation == view.app.generation > 0 and rendered.digest != old_digest)
    ]
    if app.digest() == old_digest and not unpublished:
        return app
    generation = 1 + max([view.app.generation, *(rendered.generation for rendered in rendered_confs)])
    if unpublished:
        reasons.append(
            f"a unit's controller.conf has generation {unpublished[0].generation} with content that was never published"
        )
    reasons.append(f"advancing from generation {view.app.generation} to {generation}")
    return dataclasses.replace(app, generation=generation)
