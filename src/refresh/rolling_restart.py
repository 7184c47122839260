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
import unit_status
import workload
from controller.unit import planned_stop
from dbaccessor.problems.catalogue import Code
from hook_facts import Facts
from hook_status import HookStatus
from jobs import runs
from refresh import restarts

logger = logging.getLogger(__name__)

POLL_SECONDS = 0.2


def may_restart_now(unit: ops.Unit, facts: Facts, report: HookStatus, *, resume: bool = False) -> bool:
    """Return whether this hook may perform the pending restart. Polls briefly if that may soon become true.

    `resume` means that an operator has approved this restart, so the refresh does not pause before it.

    A scheduled run delays the restart. When the run ends, controllerd requests a hook, which checks the quorum again.
    """
    leaving = (facts.goal.dying if facts.goal else frozenset[str]()) | {
        name for i, name in facts.app.units.items() if i in facts.app.departed
    }
    peers = hook_facts.peers(facts.relation, unit, facts.goal) if facts.relation else {}
    view = restarts.View(
        facts.controller_id,
        workload.installed_code(),
        workload.restart_pending_seconds() or 0.0,
        None,
        peers={name: bag for name, bag in peers.items() if name not in leaving},
        pause=facts.options.pause,
        resume=resume or facts.own.resumed == workload.installed_code(),
    )
    started_at = leaderless_since = time.monotonic()
    last_reason = ""
    while True:
        status = control_socket.status(paths.STATE_DIR)
        now = time.monotonic()
        if status is not None and status.cluster is not None and status.cluster.leader is not None:
            leaderless_since = now
        if status is not None and workload.is_refresh_rolled_back(status.code):
            logger.info("the refresh was rolled back before controllerd restarted")
            workload.clear_pending_restart()
            return False
        match restarts.decide(dataclasses.replace(view, status=status, leaderless_seconds=now - leaderless_since)):
            case restarts.Restart(reason):
                if resume and facts.relation is not None:
                    facts.relation.data[unit][db_cluster.RESUMED] = view.code
                if status is not None and status.code == view.code != "":
                    logger.info("controllerd has already restarted and is running the new code")
                    workload.clear_pending_restart()
                    return False
                if status is not None and (drain_reason := runs.drain(planned_stop.REFRESH_SECONDS)) is not None:
                    if not view.expired:
                        # Waiting for the run must not use up the deadline that protects the quorum.
                        workload.pause_restart_timer()
                    report.add(Code.RESTART_PENDING(detail=drain_reason))
                    return False
                logger.info("restarting to apply new code or options: %s", reason)
                return True
            case restarts.Pause(after):
                workload.pause_restart_timer()
                report.add(Code.REFRESH_PAUSED(after=after, unit=unit.name))
                return False
            case restarts.Wait(reason, should_poll, unlimited):
                if unlimited:
                    workload.pause_restart_timer()
                else:
                    workload.resume_restart_timer()
                pending = Code.RESTART_PENDING(detail=reason)
                if not should_poll or now - started_at >= restarts.TIMEOUT_SECONDS:
                    report.add(pending)
                    return False
                if reason != last_reason:
                    unit.status = unit_status.of(pending)  # Set it now, because this hook may take a while.
                    last_reason = reason
        time.sleep(POLL_SECONDS)
