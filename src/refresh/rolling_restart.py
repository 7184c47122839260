"""Waits in a hook for this unit's turn to restart controllerd after a refresh. The rules are in `restarts`."""

from __future__ import annotations

import dataclasses
import logging
import time

import ops

import control_socket
import db_cluster
import hook_facts
import paths
import workload
from controller.unit import planned_stop
from hook_facts import Facts
from hook_status import HookStatus
from jobs import runs
from refresh import restarts

logger = logging.getLogger(__name__)

POLL_SECONDS = 0.2


def is_its_turn(unit: ops.Unit, facts: Facts, report: HookStatus, *, resumes: bool = False) -> bool:
    """Return whether this hook may do the restart that is due. If the answer may soon change to yes, wait for that.

    `resumes` says that an operator has permitted this restart, so the refresh does not pause before it.

    A scheduled run delays the restart. controllerd requests a hook when it has ended, which checks the quorum again.
    """
    leaving = (facts.goal.dying if facts.goal else frozenset[str]()) | {
        name for i, name in facts.app.units.items() if i in facts.app.departed
    }
    peers = hook_facts.peers(facts.relation, unit, facts.goal) if facts.relation else {}
    view = restarts.View(
        facts.controller_id,
        workload.installed_code(),
        workload.due_seconds() or 0.0,
        None,
        peers={name: bag for name, bag in peers.items() if name not in leaving},
        pause=facts.options.pause,
        resumes=resumes or facts.own.resumed == workload.installed_code(),
    )
    begin = unwell_since = time.monotonic()
    shown = ""
    while True:
        status = control_socket.status(paths.STATE_DIR)
        clock = time.monotonic()
        if status is not None and status.cluster is not None and status.cluster.leader is not None:
            unwell_since = clock
        if status is not None and workload.is_taken_back(status.code):
            logger.info("the refresh was rolled back before controllerd restarted")
            workload.settle()
            return False
        match restarts.decide(dataclasses.replace(view, status=status, unwell_seconds=clock - unwell_since)):
            case restarts.Restart(reason):
                if resumes and facts.relation is not None:
                    facts.relation.data[unit][db_cluster.RESUMED] = view.code
                if status is not None and status.code == view.code != "":
                    logger.info("controllerd has already restarted and is running the new code")
                    workload.settle()
                    return False
                if status is not None and (run := runs.drain(planned_stop.REFRESH_SECONDS)) is not None:
                    if not view.expired:
                        workload.stop_count()  # The run must not use up the time for which the quorum is protected.
                    report.add(ops.WaitingStatus(f"restart pending: {run}"))
                    return False
                logger.info("restarting after a refresh: %s", reason)
                return True
            case restarts.Pause(after):
                workload.stop_count()
                resume = f"juju run {unit.name} resume-refresh"
                report.add(ops.BlockedStatus(f"restart pending: paused after {after}; to continue: {resume}"))
                return False
            case restarts.Wait(reason, soon, unlimited):
                if unlimited:
                    workload.stop_count()
                else:
                    workload.start_count()
                pending = ops.WaitingStatus(f"restart pending: {reason}")
                if not soon or clock - begin >= restarts.TIMEOUT_SECONDS:
                    report.add(pending)
                    return False
                if reason != shown:
                    unit.status, shown = pending, reason  # Set the status now, because this hook may run for long.
        time.sleep(POLL_SECONDS)
