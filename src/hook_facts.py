"""Gathers the state of Juju and the machine at the start of a hook, before the hook writes anything.

A hook sees its own writes immediately, but Juju usually discards them if the hook fails later. `Facts` therefore
contains only what was true when the hook started. Other units' databags can safely be reread later, because the hook
cannot write to them.
"""

from __future__ import annotations

import dataclasses
import logging
import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import ops
from ops import hookcmds

import control_socket
import controller_conf
import db_cluster
import options
import paths
import workload
from addresses import bind_address, local_addresses, management_space
from db_cluster import AppBag, UnitBag
from dbaccessor import conf
from dbaccessor.epoch import Epoch
from dbaccessor.state.identity import Members
from monitoring import endpoint
from options import Options, Ports
from topology import Goal

logger = logging.getLogger(__name__)

_IDENTITY_FILE = "identity.json"
_MEMBERS_FILE = "members.json"


@dataclass(frozen=True)
class Network:
    """The address chosen for the binding. If network-get failed, `choice` is None and `failure` is the error."""

    choice: bind_address.Choice | None
    failure: str = ""

    @property
    def candidates(self) -> tuple[str, ...]:
        """All usable addresses, if there are several. Other units compare them with their own addresses."""
        usable_addresses = self.choice.usable_addresses if self.choice is not None else frozenset[str]()
        return tuple(sorted(usable_addresses)) if len(usable_addresses) > 1 else ()


class Identity(msgspec.Struct, frozen=True, rename="kebab"):
    """The fields of identity.json that the charm uses. They are empty if the file is missing or unreadable."""

    cluster_uuid: str = ""
    state: str = ""
    controller_id: str = ""
    epoch: Epoch | None = None
    adopted: bool = False

    @property
    def has_left(self) -> bool:
        return self.state == "left"


@dataclass(frozen=True)
class Facts:
    """What was true when this hook started.

    `peers` is filled in only on the leader unit. Other units read their peers' databags later in the hook, if they need
    to know whose turn it is to restart. `problem` is the reason why the application databag is unusable, or "".
    `member_ids` are the controllers that this unit's node has recorded as members of the published cluster.
    """

    unit: str
    network: Network
    management: management_space.SpaceRequest = field(default_factory=management_space.SpaceRequest)
    options: Options = field(default_factory=Options)
    relation: ops.Relation | None = None
    app: AppBag = field(default_factory=AppBag)
    own: UnitBag = field(default_factory=UnitBag)
    peers: dict[str, UnitBag] = field(default_factory=dict[str, UnitBag])
    goal: Goal | None = None
    leaving: bool = False
    conf_on_disk: conf.ControllerConf | None = None
    node_identity: Identity = field(default_factory=Identity)
    member_ids: frozenset[str] = frozenset()
    node_state: str = ""
    problem: str = ""
    metrics: conf.MetricsEndpoint | None = None
    zone: str = ""  # Juju's availability zone of this machine, if the cloud has zones.

    @property
    def controller_id(self) -> str:
        """The id of this unit's controller. Once it is in controller.conf, it stays with the data."""
        if self.conf_on_disk is not None:
            return self.own.controller_id or self.conf_on_disk.controller_id
        return db_cluster.controller_id(self.unit, self.own, self.app)

    @property
    def pending_units(self) -> frozenset[str]:
        """The units that Juju has added, but that neither the leader nor this unit has seen in the relation."""
        if self.goal is None or self.relation is None:
            return frozenset()
        return self.goal.alive - {self.unit, *self.app.units.values(), *(unit.name for unit in self.relation.units)}

    @property
    def ports(self) -> Ports:
        """The ports that all controllers use. They never change once published."""
        return self.app.ports if self.app.generation else self.options.ports or Ports()


def read(charm: ops.CharmBase, event: ops.EventBase) -> Facts:
    """Gather the facts for this hook."""
    state_dir = paths.STATE_DIR
    unit = charm.unit
    # Read the members before goal-state. Otherwise, a unit that was added in between would seem to have been removed.
    member_ids = _read_member_ids()
    goal = goal_state()
    # A unit cannot use the peer databags before it has entered the relation, which happens after its install hook.
    relation = None if isinstance(event, ops.InstallEvent) else charm.model.get_relation(db_cluster.ENDPOINT)
    own_bag = UnitBag.parse(relation.data[unit]) if relation else UnitBag()

    def read_staying_bags() -> list[UnitBag]:
        peer_bags = peers(relation, unit, goal) if relation and goal else {}
        return [bag for name, bag in peer_bags.items() if goal and name in goal.alive]

    conf_on_disk = controller_conf.read(state_dir)
    charm_options = checked_options(charm, conf_on_disk)
    facts = Facts(
        unit=unit.name,
        options=charm_options,
        metrics=endpoint.choose_metrics_endpoint(
            charm.model, charm_options.metrics_port, conf_on_disk.metrics if conf_on_disk is not None else None
        ),
        goal=goal,
        leaving=is_unit_leaving(charm, event, goal),
        network=network(charm.model, own_bag.address, read_staying_bags),
        management=management(charm, charm_options.space),
        conf_on_disk=conf_on_disk,
        node_identity=identity(),
        zone=os.environ.get("JUJU_AVAILABILITY_ZONE", ""),
        node_state=control_socket.db_state(state_dir) or "",
    )
    if relation is None:
        return facts
    problem = ""
    app = AppBag()
    try:
        app = AppBag.parse(relation.data[charm.app])
    except db_cluster.InvalidDatabag as error:
        problem = str(error)
    return dataclasses.replace(
        facts,
        relation=relation,
        app=app,
        own=own_bag,
        member_ids=member_ids if facts.node_identity.cluster_uuid == app.cluster_uuid != "" else frozenset(),
        peers=peers(relation, unit, goal) if unit.is_leader() else {},
        problem=problem,
    )


def is_unit_leaving(charm: ops.CharmBase, event: ops.EventBase, goal: Goal | None) -> bool:
    """Return whether this unit is leaving. A leaving unit must not publish or render anything."""
    if isinstance(event, ops.RelationBrokenEvent) and event.relation.name == db_cluster.ENDPOINT:
        return True
    departing = event.departing_unit if isinstance(event, ops.RelationDepartedEvent) else None
    if departing is not None and departing.name == charm.unit.name:
        return True
    return goal is not None and charm.unit.name not in goal.alive


def goal_state() -> Goal | None:
    """Return this application's units according to Juju's goal-state, or None if goal-state fails."""
    try:
        goal_state = hookcmds.goal_state()
    except hookcmds.Error as error:
        logger.warning("goal-state failed: %s", error.stderr.strip() or error)
        return None
    dying = frozenset(name for name, goal in goal_state.units.items() if goal.status == "dying")
    related = {name: goal.status for goals in goal_state.relations.values() for name, goal in goals.items()}
    return Goal(
        alive=frozenset(goal_state.units) - dying, dying=dying, leaving_applications=_find_leaving_applications(related)
    )


def _find_leaving_applications(related: dict[str, str]) -> frozenset[str]:
    """Return the applications whose relation or last unit is being removed.

    `related` maps both application names and unit names to their goal status.
    """
    with_live_units = {name.partition("/")[0] for name, status in related.items() if "/" in name and status != "dying"}
    applications = {name: status for name, status in related.items() if "/" not in name}
    return frozenset(
        name for name, status in applications.items() if status in ("dying", "broken") or name not in with_live_units
    )


def network(model: ops.Model, published_address: str = "", others: Callable[[], Iterable[UnitBag]] = tuple) -> Network:
    """Choose an address from the binding. Failures are returned, not raised, so that the unit can wait.

    `others` reads the other units' databags. It is called only if there are several addresses, because reading each
    databag starts a process.
    """
    candidates, failure = _read_candidates(model, db_cluster.ENDPOINT)
    if failure:
        return Network(None, failure)
    choice = bind_address.choose(candidates, published_address)
    if len(choice.usable_addresses) > 1:
        elsewhere = {address for bag in others() for address in (bag.address, *bag.candidates)}
        choice = bind_address.choose(candidates, published_address, elsewhere)
    return Network(choice)


def checked_options(charm: ops.CharmBase, conf_on_disk: conf.ControllerConf | None = None) -> Options:
    """Return the charm's options. An invalid value is replaced with the value that is currently in use."""
    latency_ms = conf_on_disk.network_latency_ms if conf_on_disk is not None else options.LATENCY_DEFAULT
    lease_seconds = conf_on_disk.lease_seconds if conf_on_disk is not None else options.LEASE_DEFAULT
    return options.read(
        charm.config, latency_ms=latency_ms, lease_seconds=lease_seconds, log_level=workload.log_level()
    )


def management(charm: ops.CharmBase, name: str | None) -> management_space.SpaceRequest:
    """Return this unit's subnets in the management space `name`. Juju is queried only if a space is configured."""
    if not name:
        return management_space.SpaceRequest(name)
    others, _ = _read_candidates(charm.model, db_cluster.ENDPOINT)
    return management_space.find(name, charm.app.name, *_read_candidates(charm.model, management_space.BINDING), others)


def _read_candidates(model: ops.Model, binding: str) -> tuple[list[bind_address.Candidate], str]:
    """Return the binding's addresses and "", or an empty list and the error message if network-get fails.

    Addresses that other machines also have, or that may move, are marked as such.
    """
    try:
        interfaces = model.get_binding(binding).network.interfaces
    except (
        ops.ModelError,
        ValueError,
    ) as error:  # ValueError: ops cannot parse an address or subnet in the reply.
        message = " ".join(str(error).split()) or type(error).__name__
        return [], f"network-get failed: {message}"
    local = local_addresses.read()
    candidates = [
        local.mark(bind_address.Candidate(str(i.address), i.name or "", str(i.subnet) if i.subnet else ""))
        for i in interfaces
        if i.address is not None
    ]
    return candidates, ""


def peers(relation: ops.Relation, own: ops.Unit, goal: Goal | None = None) -> dict[str, UnitBag]:
    """Return the other units' databags. Safe to call late in a hook, because the hook's own writes cannot change them.

    Units that goal-state does not list are omitted. They have been permanently removed, but Juju 4 still shows their
    databags.
    """
    peer_units = {peer for peer in relation.units if peer != own and (goal is None or peer.name in goal.named)}
    return {peer.name: UnitBag.parse(relation.data[peer]) for peer in peer_units}


def identity(folder: Path | None = None) -> Identity:
    """Return the identity of the node whose data is in the state directory, or in `folder`."""
    try:
        return msgspec.json.decode(((folder or paths.STATE_DIR) / _IDENTITY_FILE).read_bytes(), type=Identity)
    except FileNotFoundError:
        pass
    except msgspec.DecodeError as error:
        logger.warning("%s cannot be read: %s", _IDENTITY_FILE, error)
    return Identity()


def members() -> Members:
    """Return what the local node has recorded about the members. It is empty if the file is missing or unreadable."""
    try:
        return msgspec.json.decode((paths.STATE_DIR / _MEMBERS_FILE).read_bytes(), type=Members)
    except (OSError, msgspec.DecodeError):
        return Members()


def _read_member_ids() -> frozenset[str]:
    """Return the ids of the controllers that the local node has seen as members, and has not dropped."""
    return frozenset(member.controller_id for member in members().known if member.role and not member.dropped)
