#!/usr/bin/env python3
"""The charm's entry point. It routes most events to `Reconciler.reconcile`, which does all the work of a hook.

The event handlers contain no logic.
"""

from __future__ import annotations

import python_check  # noqa: F401

# isort: split

import logging
import os
import sqlite3
import sys
from pathlib import Path

import ops
from ops import hookcmds
from ops.log import JujuLogHandler

import db_cluster
import hook_facts
import lxd_options
import paths
import unit_status
import workload
from actions import application_databases, backups, jobs, users, workers
from actions.cluster import UnitActions
from applications import client_relation
from backup import s3_relation
from dbaccessor.state import free_space
from dbaccessor.support.sanitize import PlainFormatter
from jobs import settings_file
from monitoring import endpoint, relations
from reconcile import Reconciler
from removal import handover
from shared_machine import SharedMachine
from tls import tls_relation

# Drop the DEBUG records of these two packages. Each record starts a process (juju-log), which in total took longer than
# the hook's own work, and operators do not need them.
for chatty in ("ops", "charmlibs.systemd"):
    logging.getLogger(chatty).setLevel(logging.INFO)
# Also drop the DEBUG records that ops writes to the root logger. This needs a filter, because ops would later overwrite
# the root logger's level.
logging.getLogger().addFilter(lambda record: record.levelno > logging.DEBUG)

_LAST_HOOKS = ("hooks/stop", "hooks/remove")
_STORAGE_HOOKS = ("hooks/data-storage-attached", "hooks/data-storage-detaching")


class ControllerEvents(ops.CharmEvents):
    """Juju's events, plus the custom event that controllerd triggers when its state changes."""

    db_state_changed = ops.EventSource(ops.EventBase)


class ControllerCharm(ops.CharmBase):
    """The controller charm. Each unit runs one controllerd, and together they form one Dqlite cluster."""

    on = ControllerEvents()

    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        for handler in logging.getLogger().handlers:
            if isinstance(handler, JujuLogHandler):
                handler.setFormatter(PlainFormatter())
        if other_unit := workload.other_unit(self.unit.name, lambda: hook_facts.goal_state()):
            self._shared_machine = SharedMachine(self, other_unit)
            return
        self._reconciler = Reconciler(self)
        cluster = self.on[db_cluster.ENDPOINT]
        s3 = self.on[s3_relation.ENDPOINT]
        certificates = self.on[tls_relation.ENDPOINT]
        prometheus = self.on[endpoint.SCRAPE]
        agent = self.on[relations.AGENT]
        application = self.on[client_relation.ENDPOINT]
        for event in (
            self.on.install,
            self.on.config_changed,
            self.on.start,
            self.on.update_status,
            self.on.upgrade_charm,
            self.on.leader_elected,
            self.on.db_state_changed,
            cluster.relation_created,
            cluster.relation_joined,
            cluster.relation_changed,
            cluster.relation_departed,
            s3.relation_created,
            s3.relation_changed,
            s3.relation_broken,
            certificates.relation_created,
            certificates.relation_changed,
            certificates.relation_broken,
            prometheus.relation_created,
            prometheus.relation_joined,
            prometheus.relation_broken,
            agent.relation_created,
            agent.relation_joined,
            application.relation_created,
            application.relation_changed,
            application.relation_broken,
        ):
            framework.observe(event, self._on_event)
        framework.observe(cluster.relation_broken, self._on_cluster_broken)
        framework.observe(self.on.data_storage_attached, self._on_data_attached)
        framework.observe(self.on.data_storage_detaching, self._on_data_detaching)
        framework.observe(self.on.secret_changed, self._on_secret_changed)
        framework.observe(self.on.secret_remove, self._on_secret_remove)
        framework.observe(self.on.stop, self._on_stop)
        framework.observe(self.on.remove, self._on_remove)
        self._observe_actions(framework)
        framework.observe(self.on.collect_unit_status, self._on_collect_unit_status)
        framework.observe(self.on.collect_app_status, self._on_collect_app_status)

    def _observe_actions(self, framework: ops.Framework) -> None:
        self._unit_actions = UnitActions(self, self._reconciler.reconcile)
        framework.observe(self.on.get_cluster_action, self._unit_actions.get_cluster)
        framework.observe(self.on.switchover_action, self._unit_actions.switchover)
        framework.observe(self.on.pre_refresh_check_action, self._unit_actions.pre_refresh_check)
        framework.observe(self.on.resume_refresh_action, self._unit_actions.resume_refresh)
        framework.observe(self.on.rotate_certificates_action, self._unit_actions.rotate_certificates)
        framework.observe(self.on.rebuild_cluster_action, self._unit_actions.rebuild_cluster)
        framework.observe(self.on.stop_service_action, self._unit_actions.stop_service)
        framework.observe(self.on.start_service_action, self._unit_actions.start_service)
        framework.observe(self.on.restore_backup_action, self._unit_actions.restore_backup)
        framework.observe(self.on.recover_cluster_action, self._unit_actions.recover_cluster)
        framework.observe(self.on.resume_copy_action, self._unit_actions.resume_copy)
        framework.observe(self.on.accept_data_loss_action, self._unit_actions.accept_data_loss)
        self._user_actions = users.UserActions(self)
        framework.observe(self.on.list_users_action, self._user_actions.list_users)
        framework.observe(self.on.add_user_action, self._user_actions.add_user)
        framework.observe(self.on.disable_user_action, self._user_actions.disable_user)
        framework.observe(self.on.enable_user_action, self._user_actions.enable_user)
        framework.observe(self.on.remove_user_action, self._user_actions.remove_user)
        framework.observe(self.on.get_client_config_action, self._user_actions.get_client_config)
        self._backup_actions = backups.BackupActions(self)
        framework.observe(self.on.create_backup_action, self._backup_actions.create_backup)
        framework.observe(self.on.list_backups_action, self._backup_actions.list_backups)
        self._database_actions = application_databases.DatabaseActions(self, self._reconciler.reconcile)
        framework.observe(self.on.list_databases_action, self._database_actions.list_databases)
        framework.observe(self.on.hand_over_database_action, self._database_actions.hand_over_database)
        framework.observe(self.on.restore_database_action, self._database_actions.restore_database)
        framework.observe(self.on.drop_database_action, self._database_actions.drop_database)
        self._worker_actions = workers.WorkerActions(self)
        framework.observe(self.on.install_workers_action, self._worker_actions.install_workers)
        framework.observe(self.on.list_workers_action, self._worker_actions.list_workers)
        framework.observe(self.on.remove_workers_action, self._worker_actions.remove_workers)
        self._job_actions = jobs.JobActions(self)
        framework.observe(self.on.list_jobs_action, self._job_actions.list_jobs)
        framework.observe(self.on.list_job_runs_action, self._job_actions.list_job_runs)
        framework.observe(self.on.pause_job_action, self._job_actions.pause_job)
        framework.observe(self.on.resume_job_action, self._job_actions.resume_job)
        framework.observe(self.on.run_job_action, self._job_actions.run_job)
        framework.observe(self.on.move_job_action, self._job_actions.move_job)

    def _on_event(self, event: ops.EventBase) -> None:
        self._reconciler.reconcile(event)

    def _on_cluster_broken(self, event: ops.RelationBrokenEvent) -> None:
        self._reconciler.on_peer_relation_broken(event)

    def _on_data_attached(self, event: ops.StorageAttachedEvent) -> None:
        if paths.UNIT_FILE.exists():  # On a new unit, leave the work to the install hook, which comes next.
            self._reconciler.reconcile(event)

    def _on_data_detaching(self, event: ops.StorageDetachingEvent) -> None:
        self._reconciler.on_storage_detaching(event)

    def _on_secret_changed(self, event: ops.SecretChangedEvent) -> None:
        from tls import certificate_secret

        certificate_secret.track_newest_revision(event)
        if settings_file.is_for_jobs(self.model, event.secret) or lxd_options.is_credential(self.model, event.secret):
            self._reconciler.reconcile(event)
        with self._reconciler.status.report_disk_errors():
            s3_relation.sync(self, self._reconciler.s3_library)

    def _on_secret_remove(self, event: ops.SecretRemoveEvent) -> None:
        from tls import certificate_secret

        certificate_secret.forget_old_revision(event)

    def _on_stop(self, _: ops.StopEvent) -> None:
        self._reconciler.stop()

    def _on_remove(self, _: ops.RemoveEvent) -> None:
        self._reconciler.remove()

    def _on_collect_unit_status(self, event: ops.CollectStatusEvent) -> None:
        if status := self._reconciler.status.combine():
            event.add_status(status)

    def _on_collect_app_status(self, event: ops.CollectStatusEvent) -> None:
        if status := self._reconciler.application_status():
            event.add_status(status)


def main() -> None:
    """Run the hook or action that Juju has dispatched.

    ops writes a file in the charm directory before it calls a handler. If that disk is full, report it in the unit
    status and leave the work to the next hook. Actions and the unit's last hooks (stop and remove) fail instead.
    """
    event = os.environ.get("JUJU_DISPATCH_PATH", "")
    if event in _STORAGE_HOOKS and not os.environ.get("JUJU_STORAGE_ID"):
        return  # The storage is not mounted, so no file is open on it. Without the id, ops would fail on every retry.
    try:
        ops.main(ControllerCharm)
    except handover.RemovalBlocked as error:
        sys.exit(f"{error}. Failing this hook so that Juju retries it")
    except ops.ModelError as error:
        # After db-cluster-relation-broken has removed the service, Juju 4 may delete the unit before its last hooks.
        is_deleted = f'unit "{os.environ.get("JUJU_UNIT_NAME")}" not found' in str(error)
        if not (is_deleted and event in _LAST_HOOKS) or paths.UNIT_FILE.exists():
            raise
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_FULL or not event.startswith("hooks/") or event in _LAST_HOOKS:
            raise
        hookcmds.status_set("blocked", unit_status.of(free_space.full(Path.cwd())).message)


if __name__ == "__main__":  # pragma: no cover
    main()
