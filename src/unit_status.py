"""Converts controllerd's status into a short message for `juju status`. Pure.

A unit is blocked only if an operator must act, and the message then explains what to do. Juju cuts a long message
short, so the facts are ordered by seriousness: lost data, what stops writes, reduced fault tolerance, and notes.
"""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

import ops

from control_socket import Status
from controller.unit import data_loss
from dbaccessor.state import free_space
from dbaccessor.status import GROWING, NOT_HA, VOTERS, Cluster, Line, without_node_ids
from dbaccessor.support import natural_order, status_line
from dbaccessor.support.sanitize import plain

_STATUSES = {"active": ops.ActiveStatus, "waiting": ops.WaitingStatus, "blocked": ops.BlockedStatus}
_POINTER = "see --format=yaml"  # In that format, `juju status` shows the whole message.


@dataclass(frozen=True)
class DataLoss:
    """The loss of all of the application's data, which blocks the application and its units."""

    lost_on: str
    application: str

    def add_to(self, status: ops.StatusBase) -> ops.StatusBase:
        """Return a blocked status with the loss and its remedy. It replaces an active status, and precedes others."""
        problem = data_loss.problem(self.lost_on)
        remedy = f"restore a backup, or {data_loss.accept_command(self.application)}"
        if isinstance(status, ops.ActiveStatus):
            return with_pointer(ops.BlockedStatus(f"{problem}; {remedy}"))
        # Leave room for the current problem, which a restore would not solve.
        return ops.BlockedStatus(f"{problem} ({_POINTER}); {status.message}; for the lost data, {remedy}")


def from_node(status: Status | None, *notes: str | None, lost_writes: str | None = None) -> ops.StatusBase:
    """Return the unit status that corresponds to the node's status.

    If the node is healthy, `lost_writes` precedes its message, and `notes` follow it.
    """
    if status is None:
        return ops.WaitingStatus("controllerd is not responding yet")
    node_status = _to_juju_status(status, status.headline.controller if status.headline is not None else None)
    if not isinstance(node_status, ops.ActiveStatus):
        return node_status
    message = _append(node_status.message, *notes)
    return ops.ActiveStatus("; ".join(filter(None, (lost_writes, message))))


def stops_writes(status: Status | None) -> bool:
    """Return whether the node reports a problem of the cluster that stops writes.

    A node that cannot listen on its address is excluded, because the charm's own status has the remedy for that.
    """
    if status is None or status.cluster is None or any(wait.for_ == "listen" for wait in status.waits):
        return False
    return status.cluster.stall is not None or (bool(status.cluster.problem) and not status.serves)


def with_pointer(status: ops.StatusBase) -> ops.StatusBase:
    """Return the status. If `juju status` would cut its message short, the message says where to find the rest."""
    return type(status)(status_line.with_pointer(status.message, _POINTER))


def one_line(status: ops.StatusBase) -> ops.StatusBase:
    """Return the status with its message as one line of plain text, because it may quote errors from Juju or S3."""
    return type(status)(plain(status.message))


def from_disk_error(error: OSError, folder: Path) -> ops.StatusBase | None:
    """Return the status of a unit that cannot write to its disk, or None if the error has another cause.

    If the error names no file, the status names `folder`.
    """
    directory = Path(error.filename).parent if error.filename else folder
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return ops.BlockedStatus(full_disk(directory))
    if error.errno in (errno.EIO, errno.EROFS):
        return ops.BlockedStatus(
            f"the disk containing {directory} has failed ({error.strerror}): see `dmesg` on the machine"
        )
    return None


def full_disk(folder: object) -> str:
    return f"{free_space.full(folder)}; {free_space.REMEDY}"


def awaiting_units(units: Collection[str]) -> ops.StatusBase:
    """Return the status of a new unit that the leader cannot admit, because these units have not started."""
    names = ", ".join(natural_order.sort(units))
    return ops.WaitingStatus(f"waiting for {names} to start")


def stopped_by_operator(unit: str) -> ops.StatusBase:
    """Return the status of a unit on which an operator keeps controllerd stopped."""
    return ops.MaintenanceStatus(f"controllerd was stopped on purpose; to start it: juju run {unit} start-service")


def application_status(status: Status | None, *notes: str, units: Collection[str] = ()) -> ops.StatusBase:
    """Return the application status: a summary of the cluster, as seen by the leader unit's node.

    `notes` follow the summary, and explain for example why the leader cannot publish new addresses. An operator needs
    to act only if a note persists. `units` are the units that should exist, including new ones that controllerd may not
    know about yet.
    """
    if status is None:
        app_status: ops.StatusBase = ops.WaitingStatus(
            "see the units' status: the leader unit has no report from its own controllerd yet"
        )
    else:
        app_status = _to_juju_status(status, status.headline.cluster if status.headline is not None else None)
        cluster = status.cluster
        if cluster is not None and cluster.advice.startswith(NOT_HA) and len(units) >= VOTERS:
            app_status = type(app_status)(app_status.message.replace(cluster.advice, GROWING))
    return type(app_status)(_append(app_status.message, *notes))


def _append(message: str, *notes: str | None) -> str:
    """Return the message, followed by the notes. The first note gets a pointer if it doesn't fit."""
    present = [note for note in notes if note]
    first = [status_line.with_pointer(note, _POINTER, len(f"{message}; ")) for note in present[:1]]
    return "; ".join([message, *first, *present[1:]])


def _to_juju_status(status: Status, line: Line | None) -> ops.StatusBase:
    """Convert controllerd's status line into a Juju status. If the document has none, use the state instead."""
    if line is None:
        line = Line("active" if status.serves else "waiting", f"controllerd is {status.state}")
    return _STATUSES[line.level](line.text)


def action_results(status: Status, *, json: bool = True) -> dict[str, str]:
    """Return the results of the get-cluster action. With `json`, they include the complete status document."""
    cluster = status.cluster or Cluster()
    roles = Counter(member.role for member in cluster.members)
    return {
        "state": status.state,
        "health": cluster.health,
        "ha": "true" if cluster.ha else "false",
        "may-lose": str(cluster.may_lose),
        "leader": cluster.leader or "",
        "members": str(len(cluster.members)),
        "voters": str(roles["voter"]),
        "stand-bys": str(roles["stand-by"]),
        "spares": str(roles["spare"]),
        "cluster-uuid": cluster.uuid,
        "epoch": str(cluster.epoch.number),
        "generation": str(status.conf.generation),
        "problem": cluster.problem,
        "advice": cluster.advice,
        "reason": without_node_ids(status.reason, units=cluster.units),
        "address-notes": "; ".join(status.address_notes),
        **({"json": status.raw} if json else {}),
    }
