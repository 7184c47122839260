"""Converts controllerd's status into a short message for `juju status`. Pure.

A unit is blocked only if an operator must act, and the message then explains what to do. Juju cuts a long message
short, so the facts are ordered by seriousness: lost data, what stops writes, reduced fault tolerance, and notes.
"""

from __future__ import annotations

import datetime
import errno
from collections import Counter
from collections.abc import Collection
from pathlib import Path

import ops

from control_socket import Status
from db_cluster import PreviousCluster
from dbaccessor.state import free_space
from dbaccessor.status import GROWING, NOT_HA, VOTERS, Cluster, Line, without_node_ids
from dbaccessor.support import advisories, natural_order, status_line
from dbaccessor.support.sanitize import plain

_LOSS_NOTE_DURATION = datetime.timedelta(days=7)
_STATUSES = {"active": ops.ActiveStatus, "waiting": ops.WaitingStatus, "blocked": ops.BlockedStatus}
_POINTER = "see --format=yaml"  # In that format, `juju status` shows the whole message.


def from_node(status: Status | None, *notes: str | None, data_loss: str | None = None) -> ops.StatusBase:
    """Return the unit status that corresponds to the node's status.

    If the node is healthy, `data_loss` precedes its message, and `notes` follow it.
    """
    if status is None:
        return ops.WaitingStatus("controllerd is not responding yet")
    node_status = _to_juju_status(status, status.headline.controller if status.headline is not None else None)
    if not isinstance(node_status, ops.ActiveStatus):
        return node_status
    untested_note = "" if status.dqlite_proven else f"libdqlite {status.dqlite_version} is untested"
    advisory = advisories.for_libdqlite(status.dqlite_version)
    advisory_note = f"{advisory.problem}: see `hactl status`" if advisory else ""
    message = _append(node_status.message, *notes, untested_note)
    return ops.ActiveStatus("; ".join(filter(None, (data_loss, advisory_note, message))))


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


def application_status(
    status: Status | None, *notes: str, data_loss: str | None = None, units: Collection[str] = ()
) -> ops.StatusBase:
    """Return the application status: a summary of the cluster, as seen by the leader unit's node.

    `data_loss` precedes the summary. `notes` follow it, and explain for example why the leader cannot publish new
    addresses. An operator needs to act only if a note persists. `units` are the units that should exist, including new
    ones that controllerd may not know about yet.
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
    message = _append(app_status.message, *notes)
    if data_loss and not isinstance(app_status, ops.ActiveStatus):
        # Leave room for the current problem, which a restore would not solve.
        loss, _, remedy = data_loss.partition("; ")
        return type(app_status)(f"{loss} ({_POINTER}); {message}; for the lost data, {remedy}")
    return type(app_status)("; ".join(filter(None, (data_loss, message))))


def data_loss_note(previous: PreviousCluster | None, status: Status | None, today: datetime.date) -> str | None:
    """Return a note for the application status if this cluster started empty in place of a lost one, or else None.

    The note disappears after a week, or when a restore or a recovery starts a new epoch.
    """
    epoch = status.cluster.epoch.number if status is not None and status.cluster is not None else 1
    if previous is None or epoch > 1 or today - previous.ended > _LOSS_NOTE_DURATION:
        return None
    return (
        f"data lost: new, empty cluster since {previous.ended}; deploy a new application with the old storage, or"
        " restore a backup"
    )


def _append(message: str, *notes: str | None) -> str:
    """Return the message, followed by the notes. The first note gets a pointer if it doesn't fit."""
    present = [note for note in notes if note]
    first = [status_line.with_pointer(note, _POINTER, len(f"{message}; ")) for note in present[:1]]
    return "; ".join([message, *first, *present[1:]])


def _to_juju_status(status: Status, line: Line | None) -> ops.StatusBase:
    """Convert controllerd's status line into a Juju status. Older versions send no line, so use the state instead."""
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
