"""The actions that manage the cluster and the controllerd service, by calling controllerd, hactl or systemd."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable

import ops
from charmlibs import systemd

import control_socket
import db_cluster
import hactl_process
import hook_facts
import paths
import unit_status
import workload
from actions import data_repair, parameters, preparation, results
from backup import archives
from controller.unit import control_client, hold
from controller.unit.failure import Failure
from dbaccessor import conf
from dbaccessor.problems.catalogue import Code
from jobs import runs
from tls import certificates


class UnitActions(ops.Object):
    """Handles the actions. `reconcile` is the charm's method, which updates the unit's status after a change."""

    def __init__(self, charm: ops.CharmBase, reconcile: Callable[..., None]) -> None:
        super().__init__(charm, "actions")
        self._charm = charm
        self._unit = charm.unit.name
        self._reconcile = reconcile

    # The cluster

    def get_cluster(self, event: ops.ActionEvent) -> None:
        status = self._read_status()
        if isinstance(status, str):
            event.fail(status)
        else:
            event.set_results(unit_status.action_results(status, json=event.load_params(parameters.GetCluster).json))

    def switchover(self, event: ops.ActionEvent) -> None:
        status, (_, app), target = (
            self._read_status(),
            self._read_bags(),
            event.load_params(parameters.Switchover).to.strip(),
        )
        if not target and (problem := preparation.switchover_problem(status, app.units)):
            event.fail(problem)
            return
        with results.fail_on_error(event):
            event.set_results({"result": control_client.switch_over(paths.STATE_DIR, target or None)})

    def pre_refresh_check(self, event: ops.ActionEvent) -> None:
        units, app = self._read_bags()
        if problems := preparation.refresh_problem(self._read_status(), units):
            event.fail("; ".join(problems))
            return
        impact = (
            "the units will restart one at a time"
            if len(units) > 2
            else "each restart will interrupt writes for a few seconds"
        )
        if (active_runs := runs.describe_in_progress(app.units)) is not None:
            event.set_results({"runs-in-progress": active_runs})
            if len(units) == 2:  # A lease cannot be renewed while one of two voters is away.
                impact += (
                    "; restarting one unit may interrupt a job run on the other,"
                    " so wait for the runs to finish before you refresh"
                )
            else:
                impact += "; each unit will first wait up to an hour for its job runs in progress"
        command = f"juju refresh {self._charm.app.name} --path FILE  # omit --path to use Charmhub"
        event.set_results({"result": f"ready; {impact}", "next": results.command(command)})

    def resume_refresh(self, event: ops.ActionEvent) -> None:
        if workload.restart_pending_seconds() is None:
            event.fail("no restart is pending on this unit: run `juju status` to see which unit is waiting")
            return
        self._reconcile(event, resume=True)
        if workload.restart_pending_seconds() is None:
            event.set_results({"result": "controllerd is running the new code"})
        elif (own_bag := self._read_bags()[0].get(self._unit)) is not None and own_bag.resumed:
            event.set_results({"result": "refresh resumed; this unit's status shows what its restart is waiting for"})
        else:
            event.fail("controllerd has not restarted yet: see this unit's status for the reason")

    def rebuild_cluster(self, event: ops.ActionEvent) -> None:
        force = event.load_params(parameters.RebuildCluster).force
        with results.fail_on_error(event):
            outcome = control_client.command(
                paths.STATE_DIR, "/rebuild", {"force": force}, control_client.REBUILD_SECONDS
            )
            event.set_results({"result": outcome})

    def _read_status(self) -> control_socket.Status | str:
        """Return controllerd's status or, if it is not responding, a message with the reason and the remedy."""
        if (status := control_socket.status(paths.STATE_DIR)) is not None:
            return status
        if hold.is_held(paths.STATE_DIR):
            return str(Code.DAEMON_HELD(unit=self._unit))
        if not (paths.STATE_DIR / conf.FILE_NAME).exists():
            return f"{self._unit} is not set up yet: try again when `juju status` shows it as active"
        return "controllerd is not responding on this unit: see `journalctl -u ha-controller`"

    def _read_bags(self) -> tuple[dict[str, db_cluster.UnitBag], db_cluster.AppBag]:
        """Return all unit databags, by unit name, and the application databag."""
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        if relation is None:
            return {}, db_cluster.AppBag()
        own_bag = db_cluster.UnitBag.parse(relation.data[self._charm.unit])
        peers = hook_facts.peers(relation, self._charm.unit, hook_facts.goal_state())
        return {self._unit: own_bag, **peers}, db_cluster.AppBag.parse(relation.data[self._charm.app])

    def rotate_certificates(self, event: ops.ActionEvent) -> None:
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        if relation is None or not self._charm.unit.is_leader():
            event.fail(
                f"this action must run on the leader unit: juju run {self._charm.app.name}/leader rotate-certificates"
            )
            return
        _, app = self._read_bags()
        pki = app.pki
        if problem := certificates.rotation_problem(pki):
            event.fail(problem)
            return
        db_cluster.write(relation.data[self._charm.app], {"certificates": certificates.with_rotation_due(pki).dump()})
        self._reconcile(event)
        _, app = self._read_bags()
        if app.pki.authority == pki.authority:
            event.fail("the new CA has not been created yet; the next hook will retry: see this unit's status")
            return
        event.set_results(
            {"authority": app.pki.authority, "result": "the units will replace their certificates one at a time"}
        )

    # The service

    def stop_service(self, event: ops.ActionEvent) -> None:
        def show(reason: str) -> None:
            event.log(reason)
            self._charm.unit.status = unit_status.of(Code.DAEMON_STOPPING(detail=reason))

        runs.wait_until_finished(show)
        warning = preparation.quorum_warning(self._read_status())
        try:
            hold.hold(paths.STATE_DIR)
            workload.stop()
        except (OSError, systemd.SystemdError) as error:
            event.fail(f"controllerd may still be running: {error}")
            return
        self._reconcile(event)
        event.set_results(
            {
                "result": "controllerd is stopped, and will stay stopped across hooks and reboots",
                "next": results.command(f"juju run {self._unit} start-service"),
                **({"careful": warning} if warning else {}),
            }
        )

    def start_service(self, event: ops.ActionEvent) -> None:
        hold.release(paths.STATE_DIR)
        self._reconcile(event)
        if workload.is_running():
            event.set_results({"result": "controllerd is running"})
        else:
            event.fail(f"controllerd failed to start: see `journalctl -u {workload.SERVICE}`")

    # The data

    def restore_backup(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.RestoreBackup)

        def work(apply: bool) -> dict[str, str]:
            file = str(archives.fetch(self._charm, params.file))
            switches = {"new_cluster": params.new_cluster, "partial": params.partial, "apply": apply}
            return data_repair.restore(self._unit, file, **switches, log=event.log)

        self._repair(event, params.apply, work)

    def recover_cluster(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.RecoverCluster)

        def work(apply: bool) -> dict[str, str]:
            switches = {"salvage": params.salvage, "force": params.force, "apply": apply}
            return data_repair.recover(self._unit, params.directories.split(), **switches, log=event.log)

        self._repair(event, params.apply, work)

    def resume_copy(self, event: ops.ActionEvent) -> None:
        with results.fail_on_error(event):
            hactl_process.run(["controller-config"], ["paused-copy="], event.log)
            event.set_results({"result": "jobs, manifolds and the provisioner are no longer paused"})

    def accept_data_loss(self, event: ops.ActionEvent) -> None:
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        if relation is None or not self._charm.unit.is_leader():
            event.fail(
                f"this action must run on the leader unit: juju run {self._charm.app.name}/leader accept-data-loss"
            )
            return
        _, app = self._read_bags()
        if not app.data_lost_on:
            event.set_results({"result": "no loss of data is being reported, so nothing was changed"})
            return
        db_cluster.write(relation.data[self._charm.app], dataclasses.replace(app, data_lost_on="").dump())
        self._reconcile(event)
        event.set_results({"result": f"the cluster continues without the data that was lost on {app.data_lost_on}"})

    def _repair(self, event: ops.ActionEvent, confirmed_unit: str, work: Callable[[bool], dict[str, str]]) -> None:
        """Run a restore or a recovery. It is a dry run unless `confirmed_unit` names this unit."""
        apply = False
        try:
            apply = data_repair.is_confirmed(self._unit, confirmed_unit)
            if apply:
                self._charm.unit.status = unit_status.of(Code.REPLACING_DATA())
            outcome = work(apply)
            event.set_results(outcome | ({"next": results.command(outcome["next"])} if "next" in outcome else {}))
        except (Failure, OSError) as error:
            event.fail(str(error))
        if apply:
            if not hold.is_held(paths.STATE_DIR):
                control_socket.wait_until_serving(paths.STATE_DIR, control_socket.SERVING_TIMEOUT_SECONDS)
            self._reconcile(event)
