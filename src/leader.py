"""The part of a hook that only the leader unit runs: it publishes decisions and certificates."""

from __future__ import annotations

import dataclasses
import datetime
import logging
import uuid

import ops

import control_socket
import db_cluster
import paths
import topology
import workload
from hook_facts import Facts
from hook_status import HookStatus
from tls import api_links, certificates
from topology import Rendered

logger = logging.getLogger(__name__)


def publish(
    charm: ops.CharmBase, facts: Facts, own: db_cluster.UnitBag, status: HookStatus
) -> db_cluster.AppBag | None:
    """Publish the leader's decisions, and return them; None if only a later hook may write them to controller.conf."""
    assert facts.relation is not None
    on_disk = Rendered(facts.on_disk.generation, db_cluster.digest(facts.on_disk)) if facts.on_disk else Rendered()
    units = {**facts.peers, facts.unit: own}
    today = datetime.datetime.now(datetime.UTC).date()
    view = topology.View(facts.app, units, facts.goal, on_disk, facts.management.name, today)
    proposal = topology.propose(view, lambda: str(uuid.uuid4()))
    pki = api_links.add(charm, _certificates(charm.model, view, proposal.app, status))
    app = dataclasses.replace(proposal.app, pki=pki, ports=facts.ports)
    status.map_problem = proposal.map_problem
    if proposal.map_problem:
        logger.info("leader: bootstrap and departures must wait: %s", proposal.map_problem)
    if proposal.app != facts.app:
        for reason in proposal.reasons:
            logger.info("leader: %s", reason)
    db_cluster.write(facts.relation.data[charm.app], app.dump())
    acts = proposal.acts_on(facts.app)
    if not acts or app.pki.in_use(facts.controller_id) != facts.app.pki.in_use(facts.controller_id):
        workload.ask_for_hook(charm.charm_dir, charm.unit.name)
    return app if acts else None


def _certificates(
    model: ops.Model, view: topology.View, app: db_cluster.AppBag, status: HookStatus
) -> certificates.PublishedCertificates:
    """Return what the leader publishes about certificates. Reads the authority's key only if it must sign."""
    dying = view.goal.dying if view.goal is not None else frozenset[str]()
    units = {
        i: certificates.CertificateRequest(bag.request, bag.certificate) if (bag := view.units.get(unit)) else None
        for i, unit in app.units.items()
        if unit not in dying and i not in app.departed
    }
    clock = datetime.datetime.now(datetime.UTC)
    pki = certificates.settle(view.app.pki, units)
    if dying and pki != view.app.pki and _has_other_members({*units, *app.departed}):
        pki = view.app.pki  # A leaving unit installs no new certificate, but may vote until its replacement has joined.
    reasons = certificates.due(pki, units, app.departed, clock)
    if not reasons:
        return pki
    for reason in reasons:
        logger.info("leader: %s", reason)
    # Import it only here: it loads the cryptography package, which most hooks do not need.
    from tls import certificate_secret

    try:
        pki, problems = certificate_secret.Vault(model).issue(pki, units, app.departed, clock)
    except certificate_secret.Refused as error:
        logger.warning("leader: %s", error)
        status.add(ops.BlockedStatus(str(error)))
        return pki
    for problem in problems:
        logger.warning("leader: %s", problem)
        status.add(ops.WaitingStatus(problem))
    return pki


def _has_other_members(controller_ids: set[str]) -> bool:
    """Return whether a member other than these answers. Assume so if this unit's node cannot tell."""
    node = control_socket.status(paths.STATE_DIR)
    if node is None or node.cluster is None or not node.serves:
        return True
    return any(member.answers and member.controller_id not in controller_ids for member in node.cluster.members)
