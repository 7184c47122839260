"""Flow 1, hop 2 to 3: the part of a hook that only the leader unit runs: it publishes decisions and certificates."""

from __future__ import annotations

import dataclasses
import datetime
import logging
import uuid

import ops

import dbcluster
import topology
import workload
from facts import Facts
from hookstatus import HookStatus
from tls import apilinks, certificates
from topology import Rendered

logger = logging.getLogger(__name__)


def publish(charm: ops.CharmBase, now: Facts, own: dbcluster.UnitBag, status: HookStatus) -> dbcluster.AppBag | None:
    """Publish the leader's decisions, and return them; None if only a later hook may write them to controller.conf."""
    assert now.relation is not None
    on_disk = Rendered(now.on_disk.generation, dbcluster.digest(now.on_disk)) if now.on_disk else Rendered()
    units, today = {**now.peers, now.unit: own}, datetime.datetime.now(datetime.UTC).date()
    view = topology.View(now.app, units, now.goal, on_disk, now.management.name, today)
    proposal = topology.propose(view, lambda: str(uuid.uuid4()))
    papers = apilinks.add(charm, _papers(charm.model, view, proposal.app, status))
    app = dataclasses.replace(proposal.app, papers=papers, ports=now.ports)
    status.map_problem = proposal.map_problem
    if proposal.map_problem:
        logger.info("leader: the map of controllers cannot change now: %s", proposal.map_problem)
    if proposal.app != now.app:
        for reason in proposal.reasons:
            logger.info("leader: %s", reason)
    dbcluster.write(now.relation.data[charm.app], app.dump())
    acts = proposal.acts_on(now.app)
    if not acts or app.papers.in_use(now.controller_id) != now.app.papers.in_use(now.controller_id):
        workload.ask_for_hook(charm.charm_dir, charm.unit.name)
    return app if acts else None


def _papers(model: ops.Model, view: topology.View, app: dbcluster.AppBag, status: HookStatus) -> certificates.Papers:
    """Return what the leader publishes about certificates. Reads the authority's key only if it must sign."""
    dying = view.goal.dying if view.goal is not None else frozenset[str]()
    units = {
        i: certificates.Applicant(bag.request, bag.certificate) if (bag := view.units.get(unit)) else None
        for i, unit in app.units.items()
        if unit not in dying and i not in app.departed
    }
    clock = datetime.datetime.now(datetime.UTC)
    papers = certificates.settle(view.app.papers, units)
    reasons = certificates.due(papers, units, app.departed, clock)
    if not reasons:
        return papers
    for reason in reasons:
        logger.info("leader: %s", reason)
    # Import it only here: it loads the cryptography package, which most hooks do not need.
    from tls import certificatesecret

    try:
        papers, problems = certificatesecret.Vault(model).issue(papers, units, app.departed, clock)
    except certificatesecret.Refused as error:
        logger.warning("leader: %s", error)
        status.say(ops.BlockedStatus(str(error)))
        return papers
    for problem in problems:
        logger.warning("leader: %s", problem)
        status.say(ops.WaitingStatus(problem))
    return papers
