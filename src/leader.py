"""The part of a hook that only the leader unit runs: publishing the cluster topology and the certificates."""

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
from dbaccessor.problems.catalogue import Code
from hook_facts import Facts
from hook_status import HookStatus
from tls import api_links, certificates
from topology import Rendered

logger = logging.getLogger(__name__)


def publish(
    charm: ops.CharmBase, facts: Facts, own: db_cluster.UnitBag, status: HookStatus
) -> db_cluster.AppBag | None:
    """Write the application databag and return it, or return None if it must not be rendered until a later hook."""
    assert facts.relation is not None
    conf_on_disk = (
        Rendered(facts.conf_on_disk.generation, db_cluster.digest(facts.conf_on_disk))
        if facts.conf_on_disk
        else Rendered()
    )
    units = {**facts.peers, facts.unit: own}
    today = datetime.datetime.now(datetime.UTC).date()
    view = topology.View(facts.app, units, facts.goal, conf_on_disk, facts.management.name, today, facts.member_ids)
    proposal = topology.propose(view, lambda: str(uuid.uuid4()))
    pki = api_links.add(charm, _update_certificates(charm.model, view, proposal.app, status))
    app = dataclasses.replace(proposal.app, pki=pki, ports=facts.ports)
    status.incomplete_view_reason = proposal.incomplete_view_reason
    if proposal.incomplete_view_reason:
        logger.info("leader: bootstrap and departures must wait: %s", proposal.incomplete_view_reason)
    if proposal.app != facts.app:
        for reason in proposal.reasons:
            logger.info("leader: %s", reason)
    db_cluster.write(facts.relation.data[charm.app], app.dump())
    may_render = proposal.may_render_after(facts.app)
    if not may_render or app.pki.in_use(facts.controller_id) != facts.app.pki.in_use(facts.controller_id):
        workload.ask_for_hook(charm.charm_dir, charm.unit.name)
    return app if may_render else None


def _update_certificates(
    model: ops.Model, view: topology.View, app: db_cluster.AppBag, status: HookStatus
) -> certificates.PublishedCertificates:
    """Return the certificates to publish. The CA key is read only if something needs to be signed."""
    dying = view.goal.dying if view.goal is not None else frozenset[str]()
    requests = {
        i: certificates.CertificateRequest(bag.certificate_request, bag.certificate)
        if (bag := view.units.get(unit))
        else None
        for i, unit in app.units.items()
        if unit not in dying and i not in app.departed
    }
    now = datetime.datetime.now(datetime.UTC)
    pki = certificates.retire_old_authorities(view.app.pki, requests)
    if dying and pki != view.app.pki and _has_other_members({*requests, *app.departed}):
        # Keep trusting the old CA. A leaving unit installs no new certificate, but may hold the last copy.
        pki = view.app.pki
    if view.member_ids.intersection(app.departed) - {*view.app.departed, *pki.issued}:
        pki = certificates.with_rotation_due(pki)  # The departing member signed its own certificate.
    reasons = certificates.signing_reasons(pki, requests, app.departed, now)
    if not reasons:
        return pki
    for reason in reasons:
        logger.info("leader: %s", reason)
    # Imported lazily because it loads the cryptography package, which most hooks don't need.
    from tls import certificate_secret

    try:
        pki, problems = certificate_secret.Vault(model).issue(pki, requests, app.departed, now)
    except certificate_secret.Refused as error:
        logger.warning("leader: %s", error)
        status.add(Code.SIGNING_REFUSED(detail=error))
        return pki
    for problem in problems:
        logger.warning("leader: %s", problem)
        status.add(Code.SIGNING_DELAYED(detail=problem))
    return pki


def _has_other_members(controller_ids: set[str]) -> bool:
    """Return whether any member other than these is responding. Assume so if this unit's node cannot tell."""
    node = control_socket.status(paths.STATE_DIR)
    if node is None or node.cluster is None or not node.serves:
        return True
    return any(member.answers and member.controller_id not in controller_ids for member in node.cluster.members)
