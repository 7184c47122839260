"""The reasons why a refresh or a switchover should not begin now, as sentences for the operator. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from control_socket import Status
from db_cluster import UnitBag
from dbaccessor.status import Cluster
from dbaccessor.support import natural_order


def against_refresh(status: Status | str, units: Mapping[str, UnitBag]) -> list[str]:
    """Return everything that would delay a refresh, or make it stop the cluster. `units` has each unit's databag.

    `status` is controllerd's status, or a string that says why controllerd does not answer.
    """
    problems = []
    if isinstance(status, str):
        problems.append(status)
    elif problem := _against_any(status.cluster):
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


def against_switchover(status: Status | str, units: Mapping[str, str]) -> str | None:
    """Return why this unit must not hand leadership over, None if it may. `units` maps controller ids to units.

    `status` is controllerd's status, or a string that says why controllerd does not answer.
    """
    if isinstance(status, str):
        return status
    if problem := _against_any(status.cluster):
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


def cost_of_stop(status: Status | str) -> str | None:
    """Return what the cluster loses if this unit's controllerd stops now."""
    cluster = None if isinstance(status, str) else status.cluster
    if cluster is None or cluster.leader is None or not any(m.here and m.role == "voter" for m in cluster.members):
        return None
    if not cluster.has_quorum_without_this_member:
        return "quorum is lost: reads and writes will fail until you start this unit or another voter"
    return (
        "stopping one more voter would lose the quorum" if cluster.may_lose == 1 and len(cluster.members) <= 3 else None
    )


def _against_any(cluster: Cluster | None) -> str | None:
    if cluster is None:
        return "this unit is not in a cluster"
    if cluster.leader is None:
        return f"the cluster has no leader: {cluster.advice or 'see `hactl status`'}"
    if cluster.silent:
        silent = ", ".join(m.unit or f"controller {m.controller_id}" for m in cluster.members if not m.answers)
        return f"{silent} is not responding: unless it is restarting, bring it back up or remove its unit"
    if problem := cluster.restart_problem():
        return f"{problem}: wait for the members' roles to settle"
    return None
