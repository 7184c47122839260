"""Takes a removed unit's node out of the cluster, and keeps the hook running until the unit may go.

The unit waits for its replacements (`replacements`), and while it may hold the last copy of the data (`last_copy`).
A charm cannot refuse a removal. But Juju continues only when the hook has succeeded.
"""

from __future__ import annotations

import dataclasses
import logging
import os
import time
from collections.abc import Callable

import ops

import control_socket
import db_cluster
import hook_facts
import paths
import unit_status
from controller.unit import control_client, hold
from controller.unit.failure import Failure
from jobs import runs
from removal import last_copy, replacements

logger = logging.getLogger(__name__)

# Longer than a cloud needs for a new machine. After this time the hook fails, and Juju runs it again.
DEADLINE_SECONDS = 1800.0
POLL_SECONDS = 1.0


class Unfinished(Exception):
    """The unit must not go yet, so the hook has to fail. The message says why, and how to go on."""


def leave(charm: ops.CharmBase, relation: ops.Relation | None, revive: Callable[[], None]) -> None:
    """Return when the node has left the cluster, or when the unit may go without that. Raises Unfinished.

    `relation` is the peer relation, or None to ask the model for it. `revive` starts controllerd if it is stopped.
    """
    app = _app_bag(charm, relation)
    deadline = time.monotonic() + DEADLINE_SECONDS
    replacement_wait = replacements.Wait(time.monotonic(), time.time())
    has_tried_switchover = False
    refusal = None
    shown = None
    while True:
        revive()
        view = _view(charm.unit.name, app, refusal)
        disk = hook_facts.identity()
        is_free = not disk.cluster_uuid or disk.has_left
        voting = None if is_free else replacement_wait.status(view, time.monotonic())
        if voting is not None and not has_tried_switchover and (successor := replacements.successor(view)):
            has_tried_switchover = True
            _switch_over(successor)
        may_leave = voting is None and (is_free or last_copy.may_go(view) or last_copy.has_successor(view))
        run = runs.drain() if may_leave else None
        if may_leave and run is None:
            has_left, refusal = control_socket.leave(paths.STATE_DIR)
            logger.info("this unit %s", refusal)
            if has_left or is_free or last_copy.may_go(view := _view(charm.unit.name, app, refusal)):
                return
        status = unit_status.one_line(
            ops.MaintenanceStatus(f"will leave the cluster after {run}") if run else voting or last_copy.holding(view)
        )
        if status != shown:
            logger.info("unit status: %s", status.message)
            charm.unit.status = shown = status  # Juju shows this at once.
        if run is None and voting is None and time.monotonic() >= deadline:  # controllerd ends the wait for a run.
            raise Unfinished(f"{charm.unit.name} {status.message}")
        time.sleep(POLL_SECONDS)


def _switch_over(successor: str) -> None:
    """Hand the database over. A waiting unit gets no new grants or addresses, so it should not lead."""
    try:
        logger.info("%s", control_client.switch_over(paths.STATE_DIR, successor))
    except Failure as error:
        logger.info("switchover failed, so this unit is still the database leader: %s", error)


def _view(unit: str, app: db_cluster.AppBag, refusal: str | None) -> last_copy.View:
    view = last_copy.View(unit, hook_facts.goal_state(), app, control_socket.status(paths.STATE_DIR), refusal)
    if hold.is_held(paths.STATE_DIR):
        return dataclasses.replace(view, held_on=os.environ.get("JUJU_MACHINE_ID", "N"))
    return view


def _app_bag(charm: ops.CharmBase, relation: ops.Relation | None) -> db_cluster.AppBag:
    """Return the app bag. If it cannot be read, return an empty one: then only controllerd can let the unit go."""
    try:
        relation = relation or charm.model.get_relation(db_cluster.ENDPOINT)
        return db_cluster.AppBag.parse(relation.data[charm.app] if relation else {})
    except (ops.ModelError, db_cluster.BadBag) as error:
        logger.warning("the application databag cannot be read: %s", error)
        return db_cluster.AppBag()
