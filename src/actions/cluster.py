"""The charm's actions. Each one asks controllerd, hactl or systemd, and returns flat results for people."""

from __future__ import annotations

from collections.abc import Callable

import ops
from charmlibs import systemd

import control_socket
import db_cluster
import hook_facts
import paths
import unit_status
import workload
from actions import data_repair, parameters, preparation, results
from backup import archives
from controller.unit import control_client, hold
from controller.unit.failure import Failure
from dbaccessor import conf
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
        status = self._status()
        if isinstance(status, str):
            event.fail(status)
        else:
            event.set_results(unit_status.action_results(status, json=event.load_params(parameters.GetCluster).json))

    def switchover(self, event: ops.ActionEvent) -> None:
        status, (_, app), target = self._status(), self._bags(), event.load_params(parameters.Switchover).to.strip()
        if not target and (problem := preparation.against_switchover(status, app.units)):
            event.fail(problem)
            return
        with results.failing(event):
            event.set_results({"result": control_client.switch_over(paths.STATE_DIR, target or None)})

    def pre_refresh_check(self, event: ops.ActionEvent) -> None:
        units, app = self._bags()
        if problems := preparation.against_refresh(self._status(), units):
            event.fail("; ".join(problems))
            return
        writes = "the units restart one by one" if len(units) > 2 else "writes stop for some seconds at each restart"
        if (running := runs.in_cluster(app.units)) is not None:
            event.set_results({"runs-in-progress": running})
            if len(units) == 2:  # A lease cannot be renewed while one of two voters is away.
                writes += "; one unit's restart may interrupt a run on the other, so refresh when the runs have ended"
            else:
                writes += "; each unit first waits up to an hour for its runs in progress"
        command = f"juju refresh {self._charm.app.name} --path FILE  # from Charmhub: omit --path"
        event.set_results({"result": f"ready; {writes}", "next": command})

    def resume_refresh(self, event: ops.ActionEvent) -> None:
        if workload.due_seconds() is None:
            event.fail("no restart is pending on this unit: `juju status` names the unit that waits")
            return
        self._reconcile(event, resumes=True)
        if workload.due_seconds() is None:
            event.set_results({"result": "controllerd runs with the new code"})
        elif (own := self._bags()[0].get(self._unit)) is not None and own.resumed:
            event.set_results({"result": "the refresh is resumed; this unit's status says what its restart waits for"})
        else:
            event.fail("controllerd has not restarted yet: this unit's status says why")

    def rebuild_cluster(self, event: ops.ActionEvent) -> None:
        force = event.load_params(parameters.RebuildCluster).force
        with results.failing(event):
            done = control_client.command(paths.STATE_DIR, "/rebuild", {"force": force}, control_client.REBUILD_SECONDS)
            event.set_results({"result": done})

    def _status(self) -> control_socket.Status | str:
        """Return controllerd's status, or why it does not answer and what to do."""
        if (status := control_socket.status(paths.STATE_DIR)) is not None:
            return status
        if hold.is_held(paths.STATE_DIR):
            return unit_status.held(self._unit).message
        if not (paths.STATE_DIR / conf.FILE_NAME).exists():
            return f"{self._unit} is not set up yet: run this again when `juju status` shows it as active"
        return "controllerd does not answer on this unit: see `journalctl -u ha-controller`"

    def _bags(self) -> tuple[dict[str, db_cluster.UnitBag], db_cluster.AppBag]:
        """Return the databags of all units, and of the application."""
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        if relation is None:
            return {}, db_cluster.AppBag()
        own = db_cluster.UnitBag.parse(relation.data[self._charm.unit])
        peers = hook_facts.peers(relation, self._charm.unit, hook_facts.goal_state())
        return {self._unit: own, **peers}, db_cluster.AppBag.parse(relation.data[self._charm.app])

    def rotate_certificates(self, event: ops.ActionEvent) -> None:
        relation = self.model.get_relation(db_cluster.ENDPOINT)
        if relation is None or not self._charm.unit.is_leader():
            event.fail(f"only the leader can do this: juju run {self._charm.app.name}/leader rotate-certificates")
            return
        _, app = self._bags()
        pki = app.pki
        if problem := certificates.against_rotation(pki):
            event.fail(problem)
            return
        db_cluster.write(relation.data[self._charm.app], {"certificates": certificates.expired(pki).dump()})
        self._reconcile(event)
        _, app = self._bags()
        if app.pki.authority == pki.authority:
            event.fail("there is no new authority yet, and the next hook tries again: see this unit's status")
            return
        event.set_results(
            {"authority": app.pki.authority, "result": "the units replace their certificates one after another"}
        )

    # The service

    def stop_service(self, event: ops.ActionEvent) -> None:
        def show(reason: str) -> None:
            event.log(reason)
            self._charm.unit.status = ops.MaintenanceStatus(f"a stop is {reason}")

        runs.wait_until_finished(show)
        cost = preparation.cost_of_stop(self._status())
        try:
            hold.hold(paths.STATE_DIR)
            workload.stop()
        except (OSError, systemd.SystemdError) as error:
            event.fail(f"controllerd may still run: {error}")
            return
        self._reconcile(event)
        event.set_results(
            {
                "result": "controllerd is stopped; neither a hook nor a reboot starts it",
                "next": f"juju run {self._unit} start-service",
                **({"careful": cost} if cost else {}),
            }
        )

    def start_service(self, event: ops.ActionEvent) -> None:
        hold.release(paths.STATE_DIR)
        self._reconcile(event)
        if workload.is_running():
            event.set_results({"result": "controllerd runs"})
        else:
            event.fail(f"controllerd does not start: see `journalctl -u {workload.SERVICE}`")

    # The data

    def restore_backup(self, event: ops.ActionEvent) -> None:
        wanted = event.load_params(parameters.RestoreBackup)

        def work(apply: bool) -> dict[str, str]:
            file = archives.fetched(wanted.file)
            new_cluster = wanted.new_cluster
            return data_repair.restore(self._unit, file, new_cluster=new_cluster, apply=apply, log=event.log)

        self._repair(event, wanted.apply, work)

    def recover_cluster(self, event: ops.ActionEvent) -> None:
        wanted = event.load_params(parameters.RecoverCluster)

        def work(apply: bool) -> dict[str, str]:
            switches = {"salvage": wanted.salvage, "force": wanted.force, "apply": apply}
            return data_repair.recover(self._unit, wanted.directories.split(), **switches, log=event.log)

        self._repair(event, wanted.apply, work)

    def _repair(self, event: ops.ActionEvent, unit: str, work: Callable[[bool], dict[str, str]]) -> None:
        apply = False
        try:
            apply = data_repair.is_confirmed(self._unit, unit)
            if apply:
                self._charm.unit.status = ops.MaintenanceStatus("replacing the cluster's data")
            event.set_results(work(apply))
        except (Failure, OSError) as error:
            event.fail(str(error))
        if apply:
            if not hold.is_held(paths.STATE_DIR):
                control_socket.wait_until_serving(paths.STATE_DIR, control_socket.SERVING_TIMEOUT_SECONDS)
            self._reconcile(event)
