"""Converts problems, and controllerd's status, into what Juju shows. Pure."""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path

import ops

from control_socket import Status
from dbaccessor.problems import status_line
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state import free_space
from dbaccessor.status import VOTERS, Cluster, Line, without_node_ids

_STATUSES = {
    kind.name: kind for kind in (ops.ActiveStatus, ops.WaitingStatus, ops.MaintenanceStatus, ops.BlockedStatus)
}


def of(*problems: Problem | None, omit_consequences: bool = False) -> ops.StatusBase:
    """Return the Juju status that reports these problems (`status_line.render`)."""
    line = status_line.render(problems, omit_consequences=omit_consequences)
    return _STATUSES[line.level](line.text)


def from_node(status: Status | None) -> Sequence[Problem]:
    """Return what the node reports about this unit."""
    if status is None:
        return [Code.DAEMON_NOT_RESPONDING()]
    return _problems_in(status.headline.controller if status.headline else None, status)


def from_cluster(status: Status | None, units: Collection[str]) -> Sequence[Problem]:
    """Return what the leader unit's node reports about the cluster.

    `units` are the units that should exist, including new ones that controllerd may not know about yet.
    """
    if status is None:
        return [Code.LEADER_UNIT_NO_REPORT()]
    problems = _problems_in(status.headline.cluster if status.headline else None, status)
    return [Code.GROWING() if p.is_(Code.TOO_FEW_MEMBERS) and len(units) >= VOTERS else p for p in problems]


def _problems_in(line: Line | None, status: Status) -> Sequence[Problem]:
    if line is None or not line.problems:  # A controllerd that is too old sends no problems.
        return [Code.DAEMON_STATE(state=status.state).replace(level="active" if status.serves else "waiting")]
    return line.problems


def from_disk_error(error: OSError, folder: Path) -> Problem | None:
    """Return the problem of a unit that cannot write to its disk, or None if the error has another cause.

    If the error names no file, the problem names `folder`.
    """
    directory = Path(error.filename).parent if error.filename else folder
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return free_space.full(directory).as_outage()
    if error.errno in (errno.EIO, errno.EROFS):
        return Code.DISK_FAILED(directory=directory, detail=error.strerror)
    return None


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
