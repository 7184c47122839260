"""Decides what the leader unit publishes in the app bag, with a reason for each change.

Pure. Every hook of the leader computes the whole bag again from all facts, so it does not matter which unit led before.
The rules are:

- Bootstrap and departures wait until the leader sees every unit that should exist, because a pending unit may bring a
  storage with data. Once the cluster exists, the address of a visible unit is published without waiting.
- An id leaves the map only when goal-state no longer names its unit. The relation does not show this moment: a leaving
  unit disappears from it at once in Juju 3, and never in Juju 4.
- After all units were removed, the members that an old storage names do not depart until some unit's node has a
  leader. So raft decides whether the attached storages have the newest data, and not the order of attaching.
- A new generation is one higher than the highest generation in any unit's controller.conf. So the generation never goes
  back. Without this rule it could: if a leader's hook fails, Juju drops the published generation, but the leader's
  controller.conf may already have it.
- A cluster is founded once, by the bootstrap controller. The leader chooses another bootstrap controller only if the
  first one has departed or has no address. It never does so after a unit has reported data of the cluster. Each choice
  comes with a new cluster-uuid.
- If all units with the cluster's data were removed, one of the remaining units founds a new cluster. The app bag
  then names the previous cluster, so that the application's status can report the loss.

In one case, a cluster is founded twice: the bootstrap controller is removed by force within seconds after the founding,
before the leader sees its first db-state. If another unit has joined the first cluster by then, the second cluster does
not contain the data of the first.
"""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from db_cluster import ID_STEP, SCHEMA, AppBag, PreviousCluster, UnitBag, assigned_id, controller_id
from dbaccessor import conf
from dbaccessor.state.identity import DbState
from dbaccessor.support import natural_order


@dataclass(frozen=True)
class Goal:
    """The units as Juju's goal-state names them.

    A unit that is being removed is first dying, and later goal-state does not name it. `leaving_applications` are the
    related applications of this model whose relation or last unit Juju is removing.
    """

    alive: frozenset[str]
    dying: frozenset[str] = frozenset()
    leaving_applications: frozenset[str] = frozenset()

    @property
    def named(self) -> frozenset[str]:
        return self.alive | self.dying


@dataclass(frozen=True)
class Rendered:
    """The generation and digest of the controller.conf on a unit's disk."""

    generation: int = 0
    digest: str = ""


@dataclass(frozen=True)
class View:
    """Everything that the leader knows: the app bag as of the hook's start, and all unit bags that it can see.

    A unit that goal-state no longer names is not in `units`, even if it is still in the relation. `space` is the
    management space that the operator wants, "" for none. If the option is not valid, `space` is None, and the
    published space stays.
    """

    app: AppBag
    units: Mapping[str, UnitBag]
    goal: Goal | None
    rendered: Rendered = Rendered()
    space: str | None = ""
    today: datetime.date = datetime.date.min

    @property
    def staying(self) -> Mapping[str, UnitBag]:
        """The bags of the units that the leader sees and goal-state names as alive."""
        alive = self.goal.alive if self.goal is not None else frozenset[str]()
        return {unit: bag for unit, bag in self.units.items() if unit in alive}


@dataclass(frozen=True)
class Proposal:
    """What to publish, and why. `map_problem` says why bootstrap and departures must wait, "" if they need not."""

    app: AppBag
    reasons: tuple[str, ...]
    map_problem: str = ""

    def acts_on(self, committed: AppBag) -> bool:
        """Return whether the leader may write this proposal to its own controller.conf in this hook.

        The leader first publishes a new bootstrap controller or cluster-uuid, and writes it to the file only in a later
        hook. Otherwise one hook could publish a new cluster, create it and then fail. Juju would then drop what the
        hook had published, and the other units would not know of the cluster.
        """
        return (self.app.cluster_uuid, self.app.bootstrap_controller) == (
            committed.cluster_uuid,
            committed.bootstrap_controller,
        )


def propose(view: View, new_uuid: Callable[[], str]) -> Proposal:
    """Return what the leader publishes now. If nothing has to change, the proposal contains `view.app` unchanged."""
    reasons: list[str] = []
    committed, view = view, _without_refused(view)
    app = view.app
    map_problem = incomplete(view)
    whole = map_problem is None
    if whole:
        app = _with_members(view, app, reasons)
    elif app.bootstrapped:
        app = _with_visible_members(view, app, reasons)
    app = _with_space(view, app, whole, reasons)
    app = _with_cluster(view, app, whole, new_uuid, reasons)
    app = dataclasses.replace(app, db_state=newest_state(view, app.cluster_uuid))
    return Proposal(_numbered(committed, app, reasons), tuple(reasons), map_problem or "")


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


def incomplete(view: View) -> str | None:
    """Return why the leader's view is incomplete; None if the leader sees all units that should exist."""
    if view.goal is None:
        return "goal-state is unavailable"
    if unseen := natural_order.sort(view.goal.alive - view.units.keys()):
        return f"{', '.join(unseen)} not in the relation yet"
    if newer := natural_order.sort(unit for unit, bag in view.units.items() if bag.schema > SCHEMA):
        return f"{', '.join(newer)} uses a newer schema: refresh this unit"
    return None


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
    assert view.goal is not None
    former = {i for bag in view.staying.values() for i in bag.former_members}
    if not old.units and (numbers := [int(i) for i in former if i.isdecimal()]):
        old = dataclasses.replace(old, first_id=ID_STEP * (1 + max(numbers) // ID_STEP))
    ids = {unit: controller_id(unit, bag, old) for unit, bag in view.staying.items()}
    leaving = {i: unit for i, unit in old.units.items() if unit in view.goal.dying}
    units = {**leaving, **{i: unit for unit, i in ids.items() if i not in old.departed}}
    gone = set(old.units) - set(units)
    if _awaits_storage(view, old):
        units, gone = {**dict.fromkeys(sorted((gone | former) - set(old.departed)), ""), **units}, set()
    departed = tuple(sorted({*old.departed, *gone}))
    if gone:
        reasons.append(f"departed: {', '.join(natural_order.sort(gone))} (goal-state no longer lists the unit)")

    addresses = _addresses(view, old, units, reasons)
    unresolved = tuple(sorted(set(units) - set(addresses)))
    storages = {i: bag.storage for unit, i in ids.items() if (bag := view.units[unit]).storage}
    new = dataclasses.replace(old, addresses=dict(sorted(addresses.items())), unresolved=unresolved, storages=storages)
    return dataclasses.replace(new, departed=departed, units=units)


def _with_visible_members(view: View, old: AppBag, reasons: list[str]) -> AppBag:
    """Add the visible units and their addresses while other units are pending. No controller departs.

    A pending unit may have joined already (`removal.early_join`), and members trust a new generation to name every
    controller that joined before it. So the ids of pending units are listed as unresolved.
    """
    if view.goal is None or not old.units or any(bag.schema > SCHEMA for bag in view.units.values()):
        return old
    # A unit with an old storage waits for the complete view, which also lists the members that its data names.
    visible = {controller_id(unit, bag, old): unit for unit, bag in view.staying.items() if not bag.former_members}
    units = {**old.units, **{i: unit for i, unit in visible.items() if i not in old.departed}}
    addresses = _addresses(view, old, units, reasons)
    if addresses == old.addresses:
        return old
    pending = {assigned_id(unit, old) for unit in view.goal.alive - set(units.values())}
    unresolved = tuple(sorted({*units, *pending} - set(addresses)))
    return dataclasses.replace(old, addresses=dict(sorted(addresses.items())), unresolved=unresolved, units=units)


def _awaits_storage(view: View, app: AppBag) -> bool:
    """Return whether units have old data of the cluster, but none of their nodes has had a leader yet."""
    bags = view.staying.values()
    has_data = any(bag.former_members or (app.bootstrapped and bag.cluster_uuid == app.cluster_uuid) for bag in bags)
    served = (DbState.parse(bag.db_state) for bag in bags if not bag.former_members)
    return has_data and not any(state and state.cluster_uuid == app.cluster_uuid for state in served)


def _addresses(view: View, old: AppBag, units: Mapping[str, str], reasons: list[str]) -> dict[str, str]:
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
    changed = [i for i in natural_order.sort(addresses) if old.addresses.get(i) != addresses[i]]
    reasons.extend(f"controller {i} has address {addresses[i]}" for i in changed)
    return addresses


def _with_space(view: View, app: AppBag, whole: bool, reasons: list[str]) -> AppBag:
    """Return the bag with the management space. The operator names the space, and the units' bindings give its subnets.

    Until every unit has reported its subnets, the old space stays. So the space does not change while a unit runs a
    version without management spaces. If the operator wants no space any more, the leader removes it without waiting
    for reports.
    """
    space: conf.ManagementSpace | None = None
    if view.space is None:
        return app
    if view.space:
        said = [bag.management for bag in view.staying.values()]
        if not whole or None in said:
            return app
        space = conf.ManagementSpace(view.space, tuple(sorted({s for subnets in said for s in subnets or ()})))
    if space != app.management_space:
        told = f"{space.name} ({', '.join(space.subnets) or 'without a subnet'})" if space is not None else "not set"
        reasons.append(f"the management space is {told}")
    return dataclasses.replace(app, management_space=space)


def _with_cluster(view: View, app: AppBag, whole: bool, new_uuid: Callable[[], str], reasons: list[str]) -> AppBag:
    members = [s for s in map(DbState.parse, (view.units[u].db_state for u in sorted(view.units))) if s is not None]
    shown = [s.cluster_uuid for s in members]
    shown += [view.units[u].cluster_uuid for u in sorted(view.units) if view.units[u].cluster_uuid]
    if whole and not shown and _is_lost(view, app):
        founder = _founder(view, app)
        if founder is None:
            return app
        reasons.append(
            f"no remaining unit has the data of cluster {app.cluster_uuid}:"
            f" controller {founder} will bootstrap a new one"
        )
        app = dataclasses.replace(app, previous=PreviousCluster(app.cluster_uuid, view.today))
        return dataclasses.replace(app, cluster_uuid=new_uuid(), bootstrap_controller=founder, bootstrapped=False)
    if app.bootstrapped and app.cluster_uuid:
        return app
    if members:
        uuid = app.cluster_uuid if app.cluster_uuid in shown else members[0].cluster_uuid
        reasons.append(f"cluster {uuid} exists: controller {members[0].controller_id} is a member")
        founder = app.bootstrap_controller or members[0].controller_id
        return dataclasses.replace(app, cluster_uuid=uuid, bootstrap_controller=founder, bootstrapped=True)
    if not app.cluster_uuid and shown:
        reasons.append(f"the cluster UUID is {shown[0]}, because a unit has that cluster's data")
        return dataclasses.replace(app, cluster_uuid=shown[0])
    if not whole or app.cluster_uuid in shown or app.bootstrapped:
        return app
    if app.bootstrap_controller and app.bootstrap_controller not in (*app.departed, *app.unresolved):
        return app
    founder = _founder(view, app)
    if founder is None:
        return app
    reasons.append(f"controller {founder} will bootstrap the cluster")
    return dataclasses.replace(app, cluster_uuid=new_uuid(), bootstrap_controller=founder)


def _is_lost(view: View, app: AppBag) -> bool:
    """Return whether the cluster existed, and none of the units that are left can have been a member.

    This is certain only if all of these hold:

    - No unit is leaving.
    - No unit is the bootstrap controller or one of the last known voters.
    - Each unit has reported what is on its disk since the last removal: its controller.conf has the current generation.
      A unit that never wrote a controller.conf is exempt, because it cannot have joined the cluster.
    """
    staying = view.staying
    newest = DbState.parse(app.db_state)
    members = {app.bootstrap_controller, *(newest.voters if newest else ())}
    told = view.app.generation if set(view.app.units.values()) <= staying.keys() else 0
    return (
        app.bootstrapped
        and set(app.units.values()) <= staying.keys()
        and members.isdisjoint(app.units)
        and all(bag.rendered in (0, told) for bag in staying.values())
    )


def _founder(view: View, app: AppBag) -> str | None:
    fit = [i for i in app.addresses if app.units.get(i) in view.staying]
    return min(fit, key=natural_order.key, default=None)


def _numbered(view: View, app: AppBag, reasons: list[str]) -> AppBag:
    known = [Rendered(bag.rendered, bag.digest) for bag in view.units.values()] + [view.rendered]
    old_digest = view.app.digest()
    stale = [
        r
        for r in known
        if r.generation > view.app.generation or (r.generation == view.app.generation > 0 and r.digest != old_digest)
    ]
    if app.digest() == old_digest and not stale:
        return app
    generation = 1 + max([view.app.generation, *(r.generation for r in known)])
    if stale:
        reasons.append(
            f"a unit's controller.conf has generation {stale[0].generation} with content that was never published"
        )
    reasons.append(f"advancing from generation {view.app.generation} to {generation}")
    return dataclasses.replace(app, generation=generation)
