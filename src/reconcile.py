"""Flow 1, hops 1 to 3: the work of a hook, in its order: read all facts, publish, write files, run controllerd.

The charm uses no StoredState. If a hook runs twice, the second run changes nothing.
"""

from __future__ import annotations

import datetime
import logging

import ops
from charmlibs import systemd

import controllerconf
import controlsocket
import facts
import paths
import publish
import storage
import turns
import unitstatus
import workload
from addresses import bindaddress
from applications import clientrelation
from backup import hookwork, s3relation, schedule
from dbaccessor.state import hold
from facts import Facts
from hookstatus import HookStatus
from monitoring import endpoint, relations
from removal import handover, olddata
from tls import apicertificate

logger = logging.getLogger(__name__)

_LEAVING = "leaving the cluster"


class Reconciler:
    """Does the work of one hook. `status` collects what `juju status` will show."""

    def __init__(self, charm: ops.CharmBase) -> None:
        self._charm = charm
        self._unit = charm.unit
        self._node: controlsocket.Status | None = None
        self._has_seen_node = False
        self.status = HookStatus()
        self.s3_library = s3relation.requirer(charm)

    def reconcile(self, event: ops.EventBase, *, resumes: bool = False) -> None:
        """Bring databags, controller.conf and the service in line with all facts.

        If `resumes` is true, this unit's controllerd may restart even though the refresh is paused.
        """
        workload.clear_predecessor(self._unit.name)
        now = facts.read(self._charm, event)
        if now.leaving:
            logger.info("this unit is leaving: nothing is published or rendered")
            self.status.say(ops.MaintenanceStatus(_LEAVING))
            self._revive(now.disk)
            controlsocket.unit_leaves(paths.STATE_DIR)
            return
        with self.status.writing():
            if storage.adopt(self._charm.model) or storage.follow(self._charm.model, now.own):
                now = facts.read(self._charm, event)
        if absence := storage.absence(self._charm.model):
            self.status.say(absence)
            return
        with self.status.writing():
            if storage.is_used():
                now = olddata.take_over(self._charm.model, now)
        restart_due = False
        with self.status.writing():
            restart_due = workload.install(self._charm.charm_dir, self._unit.name, now.options)
        backup_note = ""
        with self.status.writing():
            backup_note = hookwork.follow(self._charm, self.s3_library, now.options)
        # `juju expose` shows these ports to the world. Dqlite's is not among them: units reach each other without it.
        self._unit.set_ports(now.ports.api, *endpoint.open_ports(now.metrics))
        relations.publish(self._charm, now.metrics)
        if problems := now.options.against(now.ports):
            self.status.say(ops.BlockedStatus("; ".join(problems)))
        shared = self._shared_address(now)
        self._show_management_space(now)
        published = publish.publish(self._charm, now, shared, self.status)
        changed = self._run_controllerd(event, now, restart_due, resumes) or published.has_news
        if changed and _is_named() and published.certified:
            self._node = controlsocket.wait_until_serving(paths.STATE_DIR, controlsocket.SERVING_TIMEOUT_SECONDS)
            publish.publish_state(self._charm, now)
        else:
            self._node = controlsocket.status(paths.STATE_DIR)
        publish.publish_node(self._charm, now, self._node)
        clients = clientrelation.follow(self._charm, self._node, self.status)
        api_note = ""
        with self.status.writing():
            api_note = apicertificate.follow(self._charm, now.app.papers, self._node, now.options.hostnames)
        if not isinstance(event, ops.InstallEvent):
            if storage.is_used() and (about_old_data := olddata.status(now, self._node)):
                self.status.say(about_old_data)
            notes = (storage.unused(self._charm.model), olddata.note(self._node), backup_note, api_note)
            self.status.say(unitstatus.of_node(self._node, *notes))
            controlsocket.has_shown(paths.STATE_DIR, self._node, of_cluster=self._unit.is_leader(), clients=clients)
            self._has_seen_node = True
            today = datetime.datetime.now(datetime.UTC).date()
            self.status.previous_note = unitstatus.after_loss(now.app.previous, self._node, today)
        if self._node is not None and self._node.version:
            self._unit.set_workload_version(self._node.version)
        if hold.is_held(paths.STATE_DIR):
            # Show only this status. All others can wait until the operator starts controllerd again.
            self.status.say_only(unitstatus.held(self._unit.name))

    def stop(self, relation: ops.Relation | None = None) -> None:
        """Leave the cluster for good, and stop controllerd. Waits while this unit may hold the last copy.

        Pass the peer relation during its relation-broken hook, in which the model no longer lists it.
        """
        if paths.UNIT_FILE.exists():
            self._unit.status = ops.MaintenanceStatus(_LEAVING)  # Juju shows this at once. Leaving can take a minute.
            handover.leave(self._charm, relation, self._revive_and_wait)
            workload.stop()
        self.status.say_only(ops.MaintenanceStatus("controllerd stopped"))

    def remove(self) -> None:
        schedule.remove()
        s3relation.forget()
        outcome = workload.remove()
        logger.info("service removed; %s", outcome)
        self.status.say_only(ops.MaintenanceStatus(outcome))

    def let_storage_go(self, event: ops.StorageDetachingEvent) -> None:
        """Close all files in the storage, because Juju detaches it after this hook.

        If the unit is being removed, also leave the cluster now. This is the first hook of the removal, and the later
        hooks no longer have the data.
        """
        if not storage.is_used():
            return
        if facts.leaving(self._charm, event, facts.goal_state()):
            self.stop()
            self.remove()
        else:
            workload.stop()
            self.status.say(storage.DETACHED)

    def let_relation_go(self, event: ops.RelationBrokenEvent) -> None:
        """If the unit is being removed, leave the cluster now, because Juju may not wait for the later hooks.

        Juju runs this hook for a peer relation if the unit's agent has restarted since it entered the relation. Juju 4
        then deletes the unit and its machine seconds after this hook, even during the hook stop.
        """
        goal = facts.goal_state()
        if goal is not None and self._unit.name in goal.alive:
            self.reconcile(event)
        else:
            self.stop(event.relation)
            self.remove()

    def application_status(self) -> ops.StatusBase | None:
        """Return the application's status; None if this event sets none."""
        if not self._has_seen_node:
            return None
        if hold.is_held(paths.STATE_DIR):
            return unitstatus.held(self._unit.name)
        return unitstatus.one_line(unitstatus.of_cluster(self._node, self.status.notes))

    def _shared_address(self, now: Facts) -> str:
        """Return the address to publish, and report any problem of the binding in the status."""
        match now.network.choice:
            case bindaddress.Ambiguous() | bindaddress.NoneLocal() as choice:
                self.status.say(ops.BlockedStatus(choice.reason(self._charm.app.name)))
            case bindaddress.Missing() as choice:
                self.status.say(ops.WaitingStatus(choice.reason))
            case None:
                self.status.say(ops.WaitingStatus(now.network.failure))
            case bindaddress.Unique():
                pass
        return bindaddress.share(now.network.choice, now.own.address)

    def _show_management_space(self, now: Facts) -> None:
        self.status.space_note = now.management.note
        if now.management.blocked:
            self.status.say(ops.BlockedStatus(now.management.blocked))
        if now.management.waiting:
            self.status.say(ops.WaitingStatus(now.management.waiting))

    def _run_controllerd(self, event: ops.EventBase, now: Facts, restart_due: bool, resumes: bool) -> bool:
        """Start or restart controllerd if that is due. Return whether its node is starting as a result."""
        # While controller.conf has no address for this controller, its node can only wait, so most hooks do not start
        # controllerd. The events below start it anyway, so that the status shows why the node waits.
        expected = isinstance(event, ops.StartEvent | ops.UpdateStatusEvent | ops.ActionEvent)
        if isinstance(event, ops.InstallEvent) or not (expected or _is_named() or restart_due):
            return False
        permitted = False
        with self.status.writing():
            permitted = workload.permit_start()
        may_restart = (
            restart_due and workload.is_running() and turns.is_its_turn(self._unit, now, self.status, resumes=resumes)
        )
        return self._start(restart=may_restart) or permitted

    def _start(self, *, restart: bool) -> bool:
        try:
            return workload.ensure_running(restart=restart)
        except systemd.SystemdError as error:
            logger.error("%s", error)
            problem = f"{workload.SERVICE} does not start: see `journalctl -u {workload.SERVICE}`"
            self.status.say(ops.BlockedStatus(problem))
            return False

    def _revive_and_wait(self) -> None:
        if self._revive(facts.identity()):
            controlsocket.wait_until_serving(paths.STATE_DIR, controlsocket.REVIVAL_TIMEOUT_SECONDS)

    def _revive(self, disk: facts.Identity) -> bool:
        """Start a stopped member whose unit is leaving, and return whether that was needed.

        The machine may have rebooted since the last hook. Without this member's vote, the cluster may have no quorum,
        and without a quorum the member cannot be removed.
        """
        if not disk.cluster_uuid or not paths.UNIT_FILE.exists():
            return False
        permitted = False
        with self.status.writing():
            permitted = workload.permit_start()
        return self._start(restart=False) or permitted


def _is_named() -> bool:
    """Return whether controller.conf gives this controller an address."""
    on_disk = controllerconf.read(paths.STATE_DIR)
    return on_disk is not None and on_disk.own_address is not None
