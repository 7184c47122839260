"""Does the work of a hook, in order: read the facts, publish to the databags, write the files, run controllerd.

The charm uses no StoredState, and hooks are idempotent.
"""

from __future__ import annotations

import logging

import ops
from charmlibs import systemd

import control_socket
import controller_conf
import dbaccessor
import hook_facts
import installed_copy
import lxd_options
import old_release
import paths
import publish
import rendering
import storage
import unit_status
import workload
from addresses import bind_address
from applications import client_relation, databases
from backup import hook_work, last_backup, s3_relation, schedule
from control_socket import ClientUpdate
from controller.unit import hold
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from hook_facts import Facts
from hook_status import HookStatus
from jobs import settings_file
from monitoring import endpoint, relations
from refresh import rolling_restart
from removal import handover, old_data
from tls import api_certificate

logger = logging.getLogger(__name__)


class Reconciler:
    """Does the work of one hook. `status` collects what `juju status` will show."""

    def __init__(self, charm: ops.CharmBase) -> None:
        self._charm = charm
        self._unit = charm.unit
        self._node: control_socket.Status | None = None
        self._has_seen_node = False
        self._is_start_postponed = False
        self._staying_units = frozenset[str]()
        self._space_note: Problem | None = None
        self._backup_notes: list[Problem | None] = []
        self._api_note: str | None = None
        self.status = HookStatus()
        self.s3_library = s3_relation.requirer(charm)

    def reconcile(self, event: ops.EventBase, *, resume: bool = False) -> None:
        """Bring the databags, controller.conf and the service in line with the current state of Juju and the machine.

        If `resume` is true, this unit's controllerd may restart even though the refresh is paused.
        """
        workload.clear_predecessor(self._unit.name)
        facts = hook_facts.read(self._charm, event)
        if facts.leaving:
            self._keep_voting_until_removed(facts)
            return
        facts = self._adopt_storage(event, facts)
        if storage_problem := storage.missing_volume_problem(self._charm.model):
            self.status.add(storage_problem)
            return
        facts = self._take_over_old_data(facts)
        try:
            restart_due = self._install_controllerd(facts)
        except old_release.StillRunning as error:
            self.status.add(error.problem)
            return
        self._apply_options(facts)

        databases.write_grants(self._charm, facts, self.status)
        address = self._choose_bind_address(facts)
        published = publish.share_address(self._charm, facts, address, self.status)
        has_new_conf = rendering.render_controller_conf(self._charm, facts, address, published, self.status)
        if (lost_on := (published.app or facts.app).data_lost_on) and not facts.node_identity.adopted:
            self.status.add_data_loss(lost_on, self._charm.app.name)

        is_starting = self._run_controllerd(event, facts, restart_due=restart_due, resume=resume)
        self._observe_node(facts, wait=(is_starting or has_new_conf) and published.has_certificate)
        clients = self._serve_relations(facts)
        self._report_status(event, facts, clients)

    def stop(self, relation: ops.Relation | None = None) -> None:
        """Leave the cluster permanently and stop controllerd. Blocks while this unit may hold the last copy.

        Pass the peer relation during its relation-broken hook, in which the model no longer lists it.
        """
        lost_backups = None
        if paths.UNIT_FILE.exists():
            self._unit.status = unit_status.of(Code.LEAVING())  # Set it now, because leaving can take a minute.
            handover.leave(self._charm, relation, self._start_leaving_member_and_wait)
            workload.stop()
            lost_backups = handover.hand_over_backups(self._charm, relation)
        self.status.replace(lost_backups or Code.DAEMON_STOPPED())

    def remove(self) -> None:
        schedule.remove()
        s3_relation.forget()
        outcome = workload.remove()
        logger.info("service removed; %s", outcome)
        self.status.replace(Code.SERVICE_REMOVED(detail=outcome))

    def on_storage_detaching(self, event: ops.StorageDetachingEvent) -> None:
        """Handle storage-detaching by closing all files on the volume, which Juju detaches after this hook.

        If the unit is being removed, also leave the cluster now. This is the first hook of the removal, and the later
        hooks no longer have the data.
        """
        if not storage.is_used():
            return
        if hook_facts.is_unit_leaving(self._charm, event, hook_facts.goal_state()):
            self.stop()
            self.remove()
        else:
            workload.stop()
            self.status.add(Code.STORAGE_DETACHED())

    def on_peer_relation_broken(self, event: ops.RelationBrokenEvent) -> None:
        """Handle relation-broken on the peer relation. If the unit is being removed, leave the cluster now.

        Juju runs this hook for a peer relation if the unit's agent has restarted since it entered the relation. Juju 4
        then deletes the unit and its machine seconds after this hook, even if the stop hook is still running.
        """
        goal = hook_facts.goal_state()
        if goal is not None and self._unit.name in goal.alive:
            self.reconcile(event)
        else:
            self.stop(event.relation)
            self.remove()

    def application_status(self) -> ops.StatusBase | None:
        """Return the application status, or None if this event does not set one."""
        if not self._has_seen_node:
            return None
        if hold.is_held(paths.STATE_DIR):
            return unit_status.of(Code.DAEMON_HELD(unit=self._unit.name))
        reason = self.status.incomplete_view_reason
        notes = (Code.INCOMPLETE_VIEW(detail=reason) if reason else None, self._space_note)
        cluster = unit_status.from_cluster(self._node, self._staying_units)
        return self.status.with_data_loss(unit_status.of(*cluster, *notes))

    def _keep_voting_until_removed(self, facts: Facts) -> None:
        logger.info("this unit is leaving: not publishing or rendering anything")
        self.status.add(Code.LEAVING())
        self._start_leaving_member(facts.node_identity)
        control_socket.announce_departure(paths.STATE_DIR)

    def _adopt_storage(self, event: ops.EventBase, facts: Facts) -> Facts:
        """Put the state directory on the unit's storage volume, if it has one. Return the updated facts."""
        with self.status.report_disk_errors():
            if storage.adopt(self._charm.model) or storage.sync(self._charm.model, facts.own):
                return hook_facts.read(self._charm, event)
        return facts

    def _take_over_old_data(self, facts: Facts) -> Facts:
        """Take over any data that another unit has left on the storage volume. Return the updated facts."""
        with self.status.report_disk_errors():
            if storage.is_used():
                return old_data.take_over(self._charm.model, facts)
        return facts

    def _install_controllerd(self, facts: Facts) -> bool:
        """Install controllerd's code and service, and return whether it must restart to use them."""
        try:
            with self.status.report_disk_errors():
                return workload.install(self._charm.charm_dir, self._unit.name, facts.options)
        except installed_copy.CannotStart as error:
            self.status.add(error.problem)
        return False

    def _apply_options(self, facts: Facts) -> None:
        """Set up backups, jobs, LXD, ports and monitoring. Block the unit if an option is invalid."""
        with self.status.report_disk_errors():
            self._backup_notes = hook_work.sync(self._charm, self.s3_library, facts.options)
        problems = facts.options.find_problems(facts.ports)
        with self.status.report_disk_errors():
            problems += tuple(settings_file.sync(self._charm.model))
            problems += tuple(lxd_options.sync(self._charm.model))
        self._open_ports(facts)
        relations.publish(self._charm, facts.metrics)
        if problems:
            self.status.add(Code.INVALID_OPTION(detail="; ".join(problems)))

    def _open_ports(self, facts: Facts) -> None:
        """Open the unit's ports. Dqlite's port is opened only if an application in another model has a database.

        `juju expose` makes every opened port public. Units in the same model can reach each other on any port, but a
        cloud's firewall lets other models reach only opened ports.
        """
        ports = [facts.ports.api, *endpoint.open_ports(facts.metrics)]
        if databases.serves_another_model(self._charm):
            ports.append(facts.ports.dqlite)
        self._unit.set_ports(*ports)

    def _choose_bind_address(self, facts: Facts) -> str:
        """Return the address to publish, and report binding and management space problems in the status."""
        choice = facts.network.choice
        if choice is None:
            self.status.add(Code.NETWORK_UNKNOWN(detail=facts.network.failure))
        elif not isinstance(choice, bind_address.Unique):
            self.status.add(choice.problem(self._charm.app.name))
        self.status.add(facts.management.problem)
        self._space_note = facts.management.note
        return bind_address.address_to_publish(choice, facts.own.address)

    def _run_controllerd(self, event: ops.EventBase, facts: Facts, *, restart_due: bool, resume: bool) -> bool:
        """Start or restart controllerd if that is due. Return whether its node is starting as a result."""
        # Until controller.conf has an address for this controller, its node can only wait, so most hooks don't start
        # controllerd. These events start it anyway, so that the status shows what the node is waiting for.
        always_start = isinstance(event, ops.StartEvent | ops.UpdateStatusEvent | ops.ActionEvent)
        is_too_early = isinstance(event, ops.InstallEvent) or not (
            always_start or _has_address_in_conf() or restart_due
        )
        is_new = not facts.node_identity.cluster_uuid
        # A new unit sees its relations one at a time, and must not join before it has the grants for all of them.
        if is_too_early or (is_new and isinstance(event, ops.RelationCreatedEvent)):
            self._is_start_postponed = is_new
            return False
        newly_permitted = self._permit_start()
        may_restart = (
            restart_due
            and workload.is_running()
            and rolling_restart.may_restart_now(self._unit, facts, self.status, resume=resume)
        )
        return self._start(restart=may_restart) or newly_permitted

    def _observe_node(self, facts: Facts, *, wait: bool) -> None:
        """Read the node's status, and publish it. If `wait` is true, first give a starting node time to serve."""
        if wait and _has_address_in_conf():
            self._node = control_socket.wait_until_serving(paths.STATE_DIR, control_socket.SERVING_TIMEOUT_SECONDS)
            publish.publish_state(self._charm, facts)
        else:
            self._node = control_socket.status(paths.STATE_DIR)
        publish.publish_node(self._charm, facts, self._node)

    def _serve_relations(self, facts: Facts) -> ClientUpdate:
        """Give related applications their addresses and databases, and the API its certificate."""
        clients = client_relation.sync(self._charm, self._node, self.status)
        serves = self._node is not None and self._node.serves
        has_all_databases = databases.sync(self._charm, facts, self.status, serves=serves)
        with self.status.report_disk_errors():
            self._api_note = api_certificate.sync(self._charm, facts.app.pki, self._node, facts.options.hostnames)
        return ClientUpdate(clients.digest, clients.is_complete and has_all_databases)

    def _report_status(self, event: ops.EventBase, facts: Facts, clients: ClientUpdate) -> None:
        if not isinstance(event, ops.InstallEvent):
            self._add_node_status(facts)
            control_socket.report_displayed_status(
                paths.STATE_DIR, self._node, include_cluster=self._unit.is_leader(), clients=clients
            )
        if self._node is not None and self._node.version:
            self._unit.set_workload_version(self._node.version)
        elif isinstance(event, ops.InstallEvent):
            # Juju shows the newest unit's version as the application's, even if it is empty.
            self._unit.set_workload_version(dbaccessor.__version__)
        if hold.is_held(paths.STATE_DIR):
            # Show only this status. All others can wait until the operator starts controllerd again.
            self.status.replace(Code.DAEMON_HELD(unit=self._unit.name))

    def _add_node_status(self, facts: Facts) -> None:
        if storage.is_used():
            self.status.add(old_data.problem(facts, self._node))
        if self._node is None and self._is_start_postponed:
            self.status.add(Code.DAEMON_STATE(state="starting"))
        self.status.add(
            *unit_status.from_node(self._node),
            old_data.note(self._node),
            *self._backup_notes,
            Code.API_CERTIFICATE(detail=self._api_note) if self._api_note else None,
            storage.unused_volume_note(self._charm.model),
            workload.confinement_note(),
            last_backup.success_note(),
        )
        self._has_seen_node = True
        self._staying_units = facts.goal.alive if facts.goal is not None else frozenset()

    def _permit_start(self) -> bool:
        with self.status.report_disk_errors():
            return workload.permit_start()
        return False

    def _start(self, *, restart: bool) -> bool:
        try:
            with self.status.report_disk_errors():
                return workload.ensure_running(restart=restart)
        except systemd.SystemdError as error:
            logger.error("%s", error)
            self.status.add(Code.DAEMON_FAILED(service=workload.SERVICE))
        return False

    def _start_leaving_member_and_wait(self) -> None:
        if self._start_leaving_member(hook_facts.identity()):
            control_socket.wait_until_serving(paths.STATE_DIR, control_socket.REVIVAL_TIMEOUT_SECONDS)

    def _start_leaving_member(self, disk: hook_facts.Identity) -> bool:
        """Start a stopped member whose unit is leaving, and return whether that was needed.

        The machine may have rebooted since the last hook. Without this member's vote, the cluster may have no quorum,
        and without a quorum the member cannot be removed.
        """
        if not disk.cluster_uuid or not paths.UNIT_FILE.exists():
            return False
        newly_permitted = self._permit_start()
        return self._start(restart=False) or newly_permitted


def _has_address_in_conf() -> bool:
    """Return whether controller.conf has an address for this controller."""
    conf_on_disk = controller_conf.read(paths.STATE_DIR)
    return conf_on_disk is not None and conf_on_disk.local_address is not None
