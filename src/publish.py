"""Shares this unit's address and state over the `db-cluster` relation, and installs the certificates it finds there."""

from __future__ import annotations

import dataclasses
import datetime
import json
from dataclasses import dataclass

import ops

import control_socket
import db_cluster
import leader
import paths
import workload
from controller.unit import hold
from dbaccessor.problems.catalogue import Code
from dbaccessor.status import Cluster
from dbaccessor.support import natural_order
from hook_facts import Facts
from hook_status import HookStatus
from removal import early_join
from tls import certificate_files


@dataclass(frozen=True)
class Published:
    """The result of `share_address`: the published topology, and the state of this unit's certificate."""

    # The application databag, or None while controller.conf cannot be rendered from it.
    app: db_cluster.AppBag | None = None
    has_certificate: bool = False
    certificate_changed: bool = False


def share_address(charm: ops.CharmBase, facts: Facts, address: str, status: HookStatus) -> Published:
    """Write this unit's databag and install its certificates. The leader unit also writes the application databag."""
    if facts.relation is None:
        status.add(Code.NO_PEER_RELATION())
        return Published()
    if awaited_units := _find_awaited_units(facts, address):
        # Juju shows the first of several waiting statuses, and this one is the cause of those that follow.
        status.add(Code.UNITS_STARTING(names=", ".join(natural_order.sort(awaited_units))))
    own_bag = _build_own_bag(facts, address)
    with status.report_disk_errors():
        own_bag = dataclasses.replace(own_bag, certificate_request=certificate_files.request(paths.STATE_DIR))
    has_certificate = False
    certificate_changed = False
    with status.report_disk_errors():
        installed = _install_certificates(charm.model, facts, own_bag.certificate_request, status)
        own_bag = dataclasses.replace(own_bag, certificate=installed.certificate_digest)
        has_certificate = bool(installed.certificate_digest)
        certificate_changed = installed.changed
    app = _resolve_app_bag(charm, facts, own_bag, status)
    db_cluster.write(facts.relation.data[charm.unit], own_bag.dump())
    return Published(app=app, has_certificate=has_certificate, certificate_changed=certificate_changed)


def _build_own_bag(facts: Facts, address: str) -> db_cluster.UnitBag:
    """Return this unit's databag as it should be now, apart from its certificate and its controller.conf."""
    # During a refresh, the other units wait indefinitely for a unit that has published the new code digest. Publish no
    # digest while an operator keeps controllerd stopped, so that they wait at most ten minutes.
    code = "" if hold.is_held(paths.STATE_DIR) else workload.installed_code()
    # Clear `serves_with` while a restart is due: controllerd may fail to start, even with code that it has run before.
    is_current = facts.own.serves_with == code and workload.restart_pending_seconds() is None
    return dataclasses.replace(
        facts.own,
        schema=db_cluster.SCHEMA,
        code=code,
        serves_with=code if is_current else "",
        resumed=code if facts.own.resumed == code else "",
        controller_id=facts.controller_id,
        address=address,
        candidates=facts.network.candidates,
        cluster_uuid=facts.node_identity.cluster_uuid or facts.own.cluster_uuid,
        db_state=facts.node_state or facts.own.db_state,
        adopted=facts.node_identity.adopted,
        management=_management_subnets(facts),
    )


def _find_awaited_units(facts: Facts, address: str) -> frozenset[str]:
    """Return the units that must enter the relation before the leader publishes this unit's address."""
    if facts.controller_id in facts.app.addresses or early_join.provisional_address(facts, facts.app, address):
        return frozenset()
    return facts.pending_units if facts.own.former_members or not facts.app.bootstrapped else frozenset()


def _management_subnets(facts: Facts) -> tuple[str, ...] | None:
    """Return the management space subnets to publish for this unit, or None if no space is configured."""
    request = facts.management
    if request.name is None:
        return facts.own.management
    return request.subnets if request.name else None


def _install_certificates(
    model: ops.Model, facts: Facts, request: str, status: HookStatus
) -> certificate_files.Installed:
    """Install the certificates that were published for this unit. Call this before controller.conf is written."""
    now = datetime.datetime.now(datetime.UTC)
    pki = facts.app.pki
    if not certificate_files.has_certificate(paths.STATE_DIR):
        pki = early_join.with_own_certificate(model, facts, request, now)
    installed = certificate_files.install(paths.STATE_DIR, pki, facts.controller_id, now)
    status.add(installed.problem)
    return installed


def _resolve_app_bag(
    charm: ops.CharmBase, facts: Facts, own_bag: db_cluster.UnitBag, status: HookStatus
) -> db_cluster.AppBag | None:
    """Return the application databag to render controller.conf from, or None if it is not usable yet.

    The leader unit updates and publishes the databag first. Other units use the published one.
    """
    if facts.problem:
        status.add(Code.INVALID_DATABAG(detail=facts.problem))
        return None
    if not facts.app.generation and facts.options.ports is None:
        return None  # The ports can't be changed later, so wait for valid ones. The status names the option.
    app = leader.publish(charm, facts, own_bag, status) if charm.unit.is_leader() else facts.app
    if app is None:
        status.add(Code.BOOTSTRAP_UNCONFIRMED())
        return None
    if not app.generation:
        status.add(Code.NOT_PUBLISHED(detail=status.incomplete_view_reason))
        return None
    if facts.controller_id in app.departed:
        status.add(Code.DEPARTED(id=facts.controller_id))
    elif own_bag.address and not (
        facts.controller_id in app.addresses or early_join.provisional_address(facts, app, own_bag.address)
    ):
        status.add(app.missing_address(own_bag.address))
    return app


def publish_state(charm: ops.CharmBase, facts: Facts) -> None:
    """Publish the node's new state in this hook, so that the other units need not wait for this unit's next hook."""
    state = control_socket.db_state(paths.STATE_DIR)
    if state and facts.relation is not None:
        db_cluster.write(facts.relation.data[charm.unit], {"db-state": state})


def publish_node(charm: ops.CharmBase, facts: Facts, node: control_socket.Status | None) -> None:
    """Publish the digest of the code that the node is running, and the list of members that don't respond to it.

    After a refresh, the new digest tells the next unit that it may restart. A change to the list triggers a hook on the
    unresponsive members' units, which updates their statuses. Only the unit of the first responding member publishes
    the list.
    """
    if facts.relation is None:
        return
    bag = facts.relation.data[charm.unit]
    if node is not None and node.is_ready and workload.restart_pending_seconds() is None:
        db_cluster.write(bag, {db_cluster.SERVES_WITH: workload.installed_code()})
    if node is not None and node.serves and facts.own.former_members:
        db_cluster.write(bag, {db_cluster.FORMER_MEMBERS: ""})
        workload.ask_for_hook(charm.charm_dir, charm.unit.name)  # The leader unit gets no hook for its own write.
    cluster = node.cluster if node is not None and node.cluster is not None else Cluster()
    silent = cluster.silent if next((member.here for member in cluster.members if member.answers), False) else ()
    db_cluster.write(bag, {db_cluster.SILENT: json.dumps(silent) if silent else ""})
