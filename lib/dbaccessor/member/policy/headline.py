"""Chooses what `juju status` shows about this controller and about its cluster. Pure."""

from __future__ import annotations

from collections import Counter
from typing import Final

from dbaccessor.member.policy import remedies
from dbaccessor.problems import status_line
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem, Seriousness
from dbaccessor.status import LOST_DATA, NOT_HA, Cluster, Headline, Status, without_node_ids

_ROLES: Final = ("voter", "stand-by", "spare")


def summarize(status: Status) -> Headline:
    """Return the controller's line and the cluster's line for this status."""
    local = status_line.render(_describe_controller(status))
    cluster = status.cluster
    if cluster is None and not any(wait.for_ == LOST_DATA for wait in status.waits):
        # Only Juju's leader unit shows the second line, and it may be a new unit in a cluster that is already serving.
        return Headline(local, status_line.render([Code.LEADER_UNIT_NOT_JOINED()]))
    if cluster is None or not status.serves or any(wait.for_ == "listen" for wait in status.waits):
        return Headline(local, local)  # This controller cannot assess the cluster, so repeat its own line.
    if cluster.has(Code.REMOVED_VOTERS):
        blocked = status_line.render(cluster.problems)
        return Headline(local if local.level == "blocked" else blocked, blocked)
    return Headline(local, status_line.render(p.replace(level="active") for p in _describe_cluster(status, cluster)))


def _describe_controller(status: Status) -> list[Problem]:
    cluster = status.cluster
    waits = [wait.problem for wait in status.waits[:1]]
    # The wait for a leader outlasts an outage for a moment, so only the cluster's health shows that there is one.
    is_blocked = any(wait.level == "blocked" and wait.seriousness != Seriousness.OUTAGE for wait in waits)
    if cluster is None or not status.serves:
        if cluster is not None and cluster.health == "no-quorum" and cluster.problems:
            return list(cluster.problems)
        state = Code.STATE(detail=status.reason) if status.reason else Code.DAEMON_STATE(state=status.state)
        cause = Code.CONF_REJECTED(detail=status.conf.problem) if status.conf.problem else waits[0] if waits else state
        message = without_node_ids(status.conf.problem or str(cause), units=cluster.units if cluster else {})
        if cluster is not None and cluster.problem:
            cause = cause.as_outage()
        return [cause.replace(level="blocked" if is_blocked else "waiting", message=message)]
    if is_blocked:
        return waits
    workers = status.workers
    if workers.problem or not workers.ready:
        cause = Code.WORKER_FAILING(detail=workers.problem) if workers.problem else Code.WORKERS_OPENING()
        # A stall is the likely cause.
        return [cluster.problems[0].replace(level=cause.level) if cluster.has(Code.STALL) else cause]
    members = cluster.members
    local = next((m for m in members if m.here), None)
    role = "member" if local is None else "leader" if local.leader else local.role
    summary = Code.MEMBER(role=role, responding=sum(m.answers for m in members), total=len(members))
    # The application status reports these too, but it is out of date while Juju's leader unit is down or leaving.
    shared = cluster.problems if cluster.problem or cluster.has(Code.GROWING) else ()
    notes = [wait.replace(seriousness=Seriousness.NOTE.value) for wait in waits]
    notes += [Code.WORKER_NOTE(detail=workers.note)] if workers.note else []
    return [problem.replace(level="active") for problem in (summary, *shared, *notes)]


def _describe_cluster(status: Status, cluster: Cluster) -> list[Problem]:
    counts = Counter(member.role for member in cluster.members)
    roles = ", ".join(f"{n} {role}{'' if n == 1 else 's'}" for role in _ROLES if (n := counts[role]))
    problems = status_line.order(cluster.problems)
    # Members that are only joining or changing roles are not a fault.
    first_rank = problems[0].seriousness if problems else Seriousness.NOTE.value
    if first_rank != Seriousness.NOTE:
        problems[0] = problems[0].about(cluster.health)
    if not cluster.ha and not cluster.has(Code.STALL, *NOT_HA):
        problems.insert(0, Code.NO_MARGIN().replace(seriousness=first_rank))
    if not cluster.has(Code.STALL):
        problems.append(Code.CLUSTER(roles=roles, margin=cluster.may_lose if cluster.ha else 0))
    if status.nearly_full:
        problems.append(remedies.nearly_full(status.nearly_full))
    if cluster.dropped:
        dropped = Code.DROPPED(ids=", ".join(cluster.dropped))
        # Once the cluster has recovered its fault tolerance, that is the first thing to report.
        is_recovered = cluster.ha and first_rank == Seriousness.NOTE
        problems.insert(0, dropped.replace(seriousness=first_rank) if is_recovered else dropped)
    return problems
