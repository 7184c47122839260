"""Takes a leaving unit's node out of the cluster, and blocks the hook until the unit can safely be removed.

The unit waits only for as long as it may hold the last copy of the data (`last_copy`) or of a backup, or a
scheduled job is running on it. A charm cannot refuse a removal, but Juju proceeds only after the hook has succeeded.
"""

from __future__ import annotations

import dataclasses
import logging
import math
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import ops

import control_socket
import db_cluster
import hook_facts
import paths
import unit_status
from backup import archives, names
from controller.unit import hold
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.store import Store
from dbaccessor.support.sanitize import plain
from jobs import runs
from removal import last_copy

logger = logging.getLogger(__name__)

# Longer than a cloud takes to provision a machine. After this, the hook fails and Juju retries it.
DEADLINE_SECONDS = 1800.0
POLL_SECONDS = 1.0
BACKUP_RETRY_SECONDS = 3.0


class RemovalBlocked(Exception):
    """The unit must not be removed yet, so the hook has to fail. The message gives the reason and the remedy."""


def leave(charm: ops.CharmBase, relation: ops.Relation | None, revive: Callable[[], None]) -> None:
    """Block until the node has left the cluster, or the unit can safely be removed anyway. Raises RemovalBlocked.

    `relation` is the peer relation, or None to ask the model for it. `revive` starts controllerd if it is stopped.
    """
    app = _read_app_bag(charm, relation)
    deadline = time.monotonic() + DEADLINE_SECONDS
    refusal = None
    last_status: ops.StatusBase | None = None
    has_waited = False
    leaderless_since = math.inf
    while True:
        revive()
        view = _read_view(charm.unit.name, app, refusal)
        disk = hook_facts.identity()
        is_outside_cluster = not disk.cluster_uuid or disk.has_left
        may_leave = is_outside_cluster or last_copy.can_leave(view) or last_copy.has_successor(view)
        drain_reason = runs.drain() if may_leave else None
        lost_writes = _find_lost_writes(view)
        must_wait = not may_leave or drain_reason is not None or lost_writes is not None
        if not must_wait:
            if has_waited:  # Leaving can take a minute, during which the reason for the wait would be outdated.
                charm.unit.status = last_status = unit_status.of(Code.LEAVING())
            has_left, refusal = control_socket.leave(paths.STATE_DIR)
            logger.info("this unit %s", refusal)
            if has_left or is_outside_cluster or last_copy.can_leave(view := _read_view(charm.unit.name, app, refusal)):
                return
        has_waited = must_wait
        now = time.monotonic()
        leaderless_since = math.inf if view.members else min(leaderless_since, now)
        status = unit_status.of(
            Code.LEAVING_AFTER_JOBS(detail=drain_reason)
            if drain_reason
            else lost_writes or last_copy.explain_wait(view, leaderless_seconds=max(0.0, now - leaderless_since))
        )
        if status != last_status:
            logger.info("unit status: %s", status.message)
            charm.unit.status = last_status = status  # Juju shows this immediately.
        # The deadline doesn't apply while waiting for a run, which has its own time limit.
        if drain_reason is None and now >= deadline:
            raise RemovalBlocked(f"{charm.unit.name} {status.message}")
        time.sleep(POLL_SECONDS)


def _find_lost_writes(view: last_copy.View) -> Problem | None:
    """Return why the unit must stay if it has acknowledged writes that the remaining units lost in a rollback."""
    directory = Store(paths.STATE_DIR).lost_writes()
    return Code.LAST_COPY_ROLLED_BACK(directory=directory) if directory and not _is_final(view) else None


def _is_final(view: last_copy.View) -> bool:
    """Return whether waiting is pointless, because no unit stays or Juju has already removed this one."""
    return view.goal is not None and (not view.staying or view.unit not in view.goal.named)


def hand_over_backups(charm: ops.CharmBase, relation: ops.Relation | None) -> Problem | None:
    """Block until the units that stay have this unit's backups, or the operator has moved them. Raises RemovalBlocked.

    If no unit stays, return a note about the backups that are lost. Otherwise return None.
    """
    app = _read_app_bag(charm, relation)
    deadline = time.monotonic() + DEADLINE_SECONDS
    copied = set[Path]()
    last_problem = None
    while files := [file for file in archives.local_files() if file not in copied]:
        view = last_copy.View(charm.unit.name, hook_facts.goal_state(), app, None)
        if _is_final(view):
            note = Code.BACKUPS_LOST(files=", ".join(plain(file.name) for file in files))
            logger.error("%s", note)
            return note
        if last_problem is None:
            charm.unit.status = unit_status.of(Code.COPYING_BACKUPS())
        refusals = _copy_backups(view, files)
        copied.update(file for file in files if file not in refusals)
        if not refusals:
            continue  # A scheduled backup may have finished in the meantime.
        file, reason = next(iter(refusals.items()))
        problem = Code.BACKUPS_NOT_COPIED(
            count=len(refusals), file=plain(file.name), detail=reason, directory=paths.BACKUPS
        )
        if problem != last_problem:
            logger.warning("unit status: %s", problem)
            charm.unit.status = unit_status.of(last_problem := problem)
        if time.monotonic() >= deadline:
            raise RemovalBlocked(f"{charm.unit.name}: {problem}")
        time.sleep(BACKUP_RETRY_SECONDS)
    return None


def _copy_backups(view: last_copy.View, files: Sequence[Path]) -> dict[Path, str]:
    """Try once to copy each file to a unit that stays. Return the reason for each file that none has taken."""
    # Imported lazily because it loads asyncio and the TLS code, which other hooks don't need.
    from controller.unit import backup_handover

    # Other units may have files with the same name, unless the charm has chosen it.
    prefix = view.unit.replace("/", "-")
    new_names = {file: file.name if names.parse(file.name) else f"{prefix}-{plain(file.name)}" for file in files}
    return backup_handover.hand_over(paths.STATE_DIR, Store(paths.STATE_DIR).members(), new_names, view.staying_units)


def _read_view(unit: str, app: db_cluster.AppBag, refusal: str | None) -> last_copy.View:
    view = last_copy.View(unit, hook_facts.goal_state(), app, control_socket.status(paths.STATE_DIR), refusal)
    if hold.is_held(paths.STATE_DIR):
        return dataclasses.replace(view, held_on=os.environ.get("JUJU_MACHINE_ID", "N"))
    return view


def _read_app_bag(charm: ops.CharmBase, relation: ops.Relation | None) -> db_cluster.AppBag:
    """Return the application databag. If it is unreadable, return an empty one, so that only controllerd decides."""
    try:
        relation = relation or charm.model.get_relation(db_cluster.ENDPOINT)
        return db_cluster.AppBag.parse(relation.data[charm.app] if relation else {})
    except (ops.ModelError, db_cluster.InvalidDatabag) as error:
        logger.warning("the application databag cannot be read: %s", error)
        return db_cluster.AppBag()
