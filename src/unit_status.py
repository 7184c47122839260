"""Turns the status of controllerd into one short line for `juju status`.

Pure. A unit is blocked only if a person must act, and then the line says what to do.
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
from dbaccessor.status import GROWING, NOT_HA, PROVIDER_ADVICE, VOTERS, Cluster, Line, without_node_ids
from dbaccessor.support import advisories, natural_order
from dbaccessor.support.sanitize import plain

_LOSS_SHOWN = datetime.timedelta(days=7)
_STATUSES = {"active": ops.ActiveStatus, "waiting": ops.WaitingStatus, "blocked": ops.BlockedStatus}


def of_node(status: Status | None, *notes: str | None) -> ops.StatusBase:
    """Return the unit's status, as far as its node determines it. `notes` are added to the status of a healthy node."""
    if status is None:
        return ops.WaitingStatus("controllerd does not answer yet")
    shown = _shown(status, status.headline.controller if status.headline is not None else None)
    if not isinstance(shown, ops.ActiveStatus):
        return shown
    unproven = "" if status.dqlite_proven else f"libdqlite {status.dqlite_version} is untested"
    advisory = advisories.for_libdqlite(status.dqlite_version)
    unsafe = f"{advisory.problem}: see `hactl status`" if advisory else ""
    return ops.ActiveStatus("; ".join(text for text in (shown.message, unsafe, unproven, *notes) if text))


def one_line(status: ops.StatusBase) -> ops.StatusBase:
    """Return the status with its message as one line of plain text, because it may quote errors from Juju or S3."""
    return type(status)(plain(status.message))


def of_disk(error: OSError, folder: Path) -> ops.StatusBase | None:
    """Return the status of a unit that cannot write to its disk; None if the error has another cause.

    If the error names no file, the status names `folder`.
    """
    place = Path(error.filename).parent if error.filename else folder
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return ops.BlockedStatus(full_disk(place))
    if error.errno in (errno.EIO, errno.EROFS):
        return ops.BlockedStatus(
            f"the disk containing {place} has failed ({error.strerror}): see `dmesg` on the machine"
        )
    return None


def full_disk(folder: object) -> str:
    return f"{free_space.full(folder)}; {free_space.REMEDY}"


def awaiting_units(units: Collection[str]) -> ops.StatusBase:
    """Return the status of a new unit that the leader cannot admit, because these units have not started."""
    named = ", ".join(natural_order.sort(units))
    return ops.WaitingStatus(f"waiting for {named} to start")


def held(unit: str) -> ops.StatusBase:
    """Return the status of a unit whose controllerd an operator keeps stopped."""
    return ops.MaintenanceStatus(f"controllerd was stopped on purpose; to start it: juju run {unit} start-service")


def of_cluster(status: Status | None, notes: str = "", units: Collection[str] = ()) -> ops.StatusBase:
    """Return the application's status: the cluster in a few words, as the leader unit's node sees it.

    `notes` is appended, and says for example why the leader cannot publish new addresses. An operator need act only if
    a note persists. `units` are those that should exist. controllerd may not know the newest of them yet.
    """
    if status is None:
        shown: ops.StatusBase = ops.WaitingStatus("the leader's controllerd does not answer yet")
    else:
        shown = _shown(status, status.headline.cluster if status.headline is not None else None)
        cluster = status.cluster
        if cluster is not None and cluster.advice.startswith(NOT_HA) and len(units) >= VOTERS:
            shown = type(shown)(shown.message.replace(cluster.advice, GROWING))
    return type(shown)(f"{shown.message}; {notes}") if notes else shown


def after_loss(previous: PreviousCluster | None, status: Status | None, today: datetime.date) -> str | None:
    """Return a note for the application's status if this cluster began empty, in place of another one; else None.

    The note ends after a week, or with the cluster's first epoch: restoring or recovering data begins a new one.
    """
    epoch = status.cluster.epoch.number if status is not None and status.cluster is not None else 1
    if previous is None or epoch > 1 or today - previous.ended > _LOSS_SHOWN:
        return None
    return (
        f"new, empty cluster since {previous.ended}: the data of cluster {previous.uuid[:8]} was removed with its last"
        " unit; to recover it, deploy a new application with that unit's storage, or restore a backup"
    )


def _shown(status: Status, line: Line | None) -> ops.StatusBase:
    """Return a status with controllerd's `line`. An older controllerd sends no line: then build one from its state."""
    if line is None:
        line = Line("active" if status.serves else "waiting", f"controllerd is {status.state}")
    text = line.text
    if (cluster := status.cluster) is not None and cluster.advice == PROVIDER_ADVICE:
        # LXD's problems are long, and `juju status` cuts off their remedies.
        text = text.replace(cluster.problem, f"see `hactl status`: {cluster.problem}", 1)
    return _STATUSES[line.level](text)


def action_results(status: Status, *, json: bool = True) -> dict[str, str]:
    """Return the results of the action get-cluster: flat keys, and with `json` the whole status as one text."""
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
        "advice": cluster.advice,
        "reason": without_node_ids(status.reason),
        "address-notes": "; ".join(status.address_notes),
        **({"json": status.raw} if json else {}),
    }
