"""Checks whether a refresh, a switchover or a stop is safe now, and explains any problem to the operator. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from control_socket import Status
from db_cluster import UnitBag
from dbaccessor.status import Cluster
from dbaccessor.support import natural_order


def refresh_problem(status: Status | str, units: Mapping[str, UnitBag]) -> list[str]:
    """Return the problems that would delay a refresh or cause an outage during it.

    `status` is controllerd's status, or the reason why it is not responding. `units` maps unit names to databags.
    """
    problems = []
    if isinstance(status, str):
        problems.append(status)
    elif status.cluster is not None and status.cluster.stall is not None:
        problems.append(f"{status.cluster.problem}: {status.cluster.advice}")
    elif problem := _find_cluster_problem(status.cluster):
        problems.append(problem)
    elif status.workers.problem:
        problems.append(status.workers.problem)
    for unit, bag in sorted(units.items(), key=lambda item: natural_order.key(item[0])):
        if bag.refused:
            problems.append(f"{unit} shares a machine with another unit: remove {unit}")
        elif not bag.code:
            problems.append(f"{unit} was stopped on purpose or has not started yet: juju run {unit} start-service")
        elif not (bag.serves_with or bag.db_state):
            state = "has not joined the cluster yet" if bag.address else "has no unique address on db-cluster"
            problems.append(f"{unit} {state}: see its status")
        elif bag.serves_with != bag.code:
            problems.append(f"{unit} has not restarted since the last refresh or configuration change: see its status")
    return problems


def switchover_problem(status: Status | str, units: Mapping[str, str]) -> str | None:
    """Return the reason why this unit must not transfer the database leadership, or None if it may.

    `status` is controllerd's status, or the reason why it is not responding. `units` maps controller ids to unit names.
    """
    if isinstance(status, str):
        return status
    if problem := _find_cluster_problem(status.cluster):
        return problem
    assert status.cluster is not None
    leader = next((member for member in status.cluster.members if member.leader), None)
    if leader is not None and leader.here:
        return (
            None
            if len(status.cluster.members) > 2
            else "with only two controllers, both must keep running: add a unit first"
        )
    unit = units.get(leader.controller_id, "") if leader is not None else ""
    return f"this unit is not the database leader; to move the leadership: juju run {unit or 'UNIT'} switchover"


def quorum_warning(status: Status | str) -> str | None:
    """Return a warning if stopping this unit's controllerd would lose the quorum or leave no voter to spare."""
    cluster = None if isinstance(status, str) else status.cluster
    if cluster is None or cluster.leader is None or not any(m.here and m.role == "voter" for m in cluster.members):
        return None
    if not cluster.has_quorum_without_this_member:
        return "quorum is lost: reads and writes will fail until you start this unit or another voter"
    if cluster.may_lose == 1 and len(cluster.members) <= 3:
        return "stopping one more voter loses the quorum: if this command names another one, reads and writes now fail"
    return None


def _find_cluster_problem(cluster: Cluster | None) -> str | None:
    if cluster is None:
        return "this unit is not in a cluster"
    if cluster.leader is None:
        return f"the cluster has no leader: {cluster.advice or 'see `hactl status`'}"
    if cluster.silent:
        unresponsive = ", ".join(m.unit or f"controller {m.controller_id}" for m in cluster.members if not m.answers)
        return f"{unresponsive} is not responding: unless it is restarting, bring it back up or remove its unit"
    if problem := cluster.restart_problem():
        return f"{problem}: wait for the members' roles to settle"
    return None
