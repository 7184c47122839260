"""Flow 1, hops 2 and 3: the facts of a hook -> this unit's databag, its certificates and controller.conf."""

from __future__ import annotations

import dataclasses
import datetime
import json
import logging
from dataclasses import dataclass

import ops

import controllerconf
import controlsocket
import dbcluster
import leader
import paths
import workload
from dbaccessor import unixhttp
from dbaccessor.state import hold
from dbaccessor.status import Cluster
from facts import Facts
from hookstatus import HookStatus
from removal import earlyjoin
from tls import certificatefiles

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Published:
    """`has_news`: the node has a new controller.conf or its first certificate. `certified`: it has a certificate."""

    has_news: bool = False
    certified: bool = False


def publish(charm: ops.CharmBase, now: Facts, address: str, status: HookStatus) -> Published:
    """Write this unit's databag, its certificates and controller.conf. The leader also writes the app databag."""
    if now.relation is None:
        status.say(ops.WaitingStatus("waiting for the db-cluster peer relation"))
        return Published()
    # During a refresh, the other units wait without a limit for a unit that has published the new code's digest.
    # So publish no digest while an operator keeps controllerd stopped. Then they wait at most ten minutes.
    code = "" if hold.is_held(paths.STATE_DIR) else workload.installed_code()
    # Clear `serves_with` while a restart is due: controllerd may fail to start, even with code that it has run before.
    is_kept = now.own.serves_with == code and workload.due_seconds() is None
    request = now.own.request
    with status.writing():
        request = certificatefiles.request(paths.STATE_DIR)
    own = dataclasses.replace(
        now.own,
        schema=dbcluster.SCHEMA,
        code=code,
        serves_with=code if is_kept else "",
        resumed=code if now.own.resumed == code else "",
        controller_id=now.controller_id,
        address=address,
        candidates=now.network.candidates,
        cluster_uuid=now.disk.cluster_uuid or now.own.cluster_uuid,
        db_state=now.node_state or now.own.db_state,
        request=request,
        management=_subnets(now),
    )
    installed, certified = certificatefiles.Installed(now.own.certificate), False
    with status.writing():
        installed = _certify(charm.model, now, request, status)
        certified = bool(installed.uses)
    own = dataclasses.replace(own, certificate=installed.uses)
    app = _decisions(charm, now, own, status)
    changed = False
    with status.writing():
        changed = app is not None and _render(charm, now, app, address, status)
    if installed.changed and not changed:
        unixhttp.reload(paths.STATE_DIR)
    if on_disk := controllerconf.read(paths.STATE_DIR):
        own = dataclasses.replace(own, rendered=on_disk.generation, digest=dbcluster.digest(on_disk))
    dbcluster.write(now.relation.data[charm.unit], own.dump())
    # `has_news` makes the hook wait until the node serves. Set it for the first certificate, which lets the node start.
    # Do not set it for a renewed certificate: the wait could be in vain, because the cluster may have no quorum until a
    # later hook writes a new controller.conf.
    return Published(changed or (installed.changed and not now.own.certificate), certified)


def _subnets(now: Facts) -> tuple[str, ...] | None:
    """Return this unit's subnets in the management space, for its bag; None if no space is wanted."""
    wish = now.management
    if wish.name is None:
        return now.own.management
    return wish.subnets if wish.name else None


def _certify(model: ops.Model, now: Facts, request: str, status: HookStatus) -> certificatefiles.Installed:
    """Install the certificates that were published for this unit. Call this before controller.conf is written."""
    clock = datetime.datetime.now(datetime.UTC)
    papers = now.app.papers
    if not certificatefiles.has_certificate(paths.STATE_DIR):
        papers = earlyjoin.with_own_certificate(model, now, request, clock)
    installed = certificatefiles.install(paths.STATE_DIR, papers, now.controller_id, clock)
    if installed.waiting:
        status.say(ops.WaitingStatus(installed.waiting))
    return installed


def _decisions(charm: ops.CharmBase, now: Facts, own: dbcluster.UnitBag, status: HookStatus) -> dbcluster.AppBag | None:
    """Return the app bag for controller.conf: the leader's new bag, or else the published one. None if unusable."""
    if now.problem:
        status.say(ops.BlockedStatus(now.problem))
        return None
    if not now.app.generation and now.options.ports is None:
        return None  # The ports of a cluster can never change, so wait for valid ones. The status names the option.
    app = leader.publish(charm, now, own, status) if charm.unit.is_leader() else now.app
    if app is None:
        status.say(ops.WaitingStatus("waiting for the next hook: it confirms which controller founds the cluster"))
        return None
    if not app.generation:
        reason = status.map_problem or "the leader has not published the controllers yet"
        status.say(ops.WaitingStatus(f"waiting: {reason}"))
        return None
    if now.controller_id in app.departed:
        gone = f"controller {now.controller_id} has departed for good: remove this unit, add another"
        status.say(ops.BlockedStatus(gone))
    elif own.address and not (
        now.controller_id in app.addresses or earlyjoin.provisional_address(now, app, own.address)
    ):
        status.say(ops.WaitingStatus(app.missing_address(own.address)))
    return app


def _render(charm: ops.CharmBase, now: Facts, app: dbcluster.AppBag, address: str, status: HookStatus) -> bool:
    """Write controller.conf and notify controllerd. Return whether the file changed."""
    view = app.conf(
        now.controller_id,
        network_latency_ms=now.options.latency_ms,
        lease_seconds=now.options.lease_seconds,
        extra=now.on_disk.extra if now.on_disk else {},
        application=charm.app.name,
        dying=now.goal.dying if now.goal is not None else (),
        metrics=now.metrics,
        provisional_address=earlyjoin.provisional_address(now, app, address),
        failure_domain=now.zone,
    )
    try:
        changed = controllerconf.write(view, paths.STATE_DIR)
    except controllerconf.NotRendered as error:
        logger.warning("controller.conf stays as it is: %s", error)
        status.say(ops.WaitingStatus(f"controller.conf not written: {error}"))
        return False
    if changed:
        heard = unixhttp.reload(paths.STATE_DIR)
        reader = "reads it" if heard else "does not run yet"
        logger.info("controller.conf has generation %s, and controllerd %s", view.generation, reader)
    return changed


def publish_state(charm: ops.CharmBase, now: Facts) -> None:
    """Publish the node's new state in this hook, so that the other units need not wait for this unit's next hook."""
    state = controlsocket.db_state(paths.STATE_DIR)
    if state and now.relation is not None:
        dbcluster.write(now.relation.data[charm.unit], {"db-state": state})


def publish_node(charm: ops.CharmBase, now: Facts, node: controlsocket.Status | None) -> None:
    """Publish the digest of the code that the node runs, and the list of members that do not answer the node.

    After a refresh, the new digest tells the next unit that it may restart. A change of the list makes Juju run a hook
    on the silent members' units, which updates their statuses. Only one unit publishes this list: the unit whose node
    comes first among the members that answer.
    """
    if now.relation is None:
        return
    bag = now.relation.data[charm.unit]
    if node is not None and node.is_ready and workload.due_seconds() is None:
        dbcluster.write(bag, {dbcluster.SERVES_WITH: workload.installed_code()})
    if node is not None and node.serves and now.own.former_members:
        dbcluster.write(bag, {dbcluster.FORMER_MEMBERS: ""})
        workload.ask_for_hook(charm.charm_dir, charm.unit.name)  # The leader unit gets no hook for its own write.
    cluster = node.cluster if node is not None and node.cluster is not None else Cluster()
    silent = cluster.silent if next((member.here for member in cluster.members if member.answers), False) else ()
    dbcluster.write(bag, {dbcluster.SILENT: json.dumps(silent) if silent else ""})
