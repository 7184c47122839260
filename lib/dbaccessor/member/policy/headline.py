"""Summarizes this controller and its cluster, in one line each, for `juju status`, `hactl status` and the log. Pure.

The charm shows the lines verbatim. No line contains a number that changes often, because controllerd triggers a charm
hook whenever a line changes (`dbaccessor.member.reporting.charm_hooks`).
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from dbaccessor.member.policy import remedies
from dbaccessor.status import GROWING, NOT_HA, UNSETTLED, Cluster, Headline, Line, Status, without_node_ids

# A disk fault or a failure to listen needs an operator, so the unit is "blocked" even if it appears to be serving.
_BLOCKING: Final = ("disk", "listen")
_ROLES: Final = ("voter", "stand-by", "spare")


def summarize(status: Status) -> Headline:
    """Return the controller's line and the cluster's line for this status."""
    local = _describe_controller(status)
    cluster = status.cluster
    if cluster is None:
        # Only Juju's leader unit shows the second line, and it may be a new unit in a cluster that is already serving.
        return Headline(local, Line("waiting", "the leader unit has not joined the cluster yet; see the units' status"))
    if not _is_serving(status) or any(wait.for_ == "listen" for wait in status.waits):
        return Headline(local, local)  # This controller cannot assess the cluster, so repeat its own line.
    return Headline(local, Line("active", "; ".join([_describe_cluster(cluster), *_describe_full_databases(status)])))


def _is_serving(status: Status) -> bool:
    return status.state == "serving" and status.cluster is not None and status.cluster.leader is not None


def _describe_controller(status: Status) -> Line:
    cluster = status.cluster
    waits = status.waits
    notes = [_with_remedy(wait.reason, wait.remedy) for wait in waits]
    is_blocked = bool(waits) and waits[0].for_ in _BLOCKING
    if cluster is None or not _is_serving(status):
        if cluster is not None and cluster.health == "no-quorum" and cluster.problem:
            return Line("blocked" if cluster.advice else "waiting", _describe_lost_quorum(cluster))
        conf_problems = [status.conf.problem] if status.conf.problem else []
        candidates = [*conf_problems, *notes, status.reason, f"controllerd is {status.state}"]
        text = without_node_ids(next(filter(None, candidates)), units=cluster.units if cluster is not None else {})
        return Line("blocked" if is_blocked else "waiting", text)
    if is_blocked:
        return Line("blocked", notes[0])
    workers = status.workers
    if cluster.stall is not None and (workers.problem or not workers.ready):  # The stall is the likely cause.
        return Line("blocked" if workers.problem else "waiting", _with_remedy(cluster.problem, cluster.advice))
    if workers.problem:
        return Line("blocked", _with_remedy(workers.problem, "see `hactl engine`"))
    if not workers.ready:
        return Line("waiting", "the workers are opening their databases")
    return Line("active", "; ".join(filter(None, [_describe_local_member(cluster), *notes[:1], workers.note])))


def _describe_lost_quorum(cluster: Cluster) -> str:
    """Name the silent units only once, or `juju status` would cut off the remedy."""
    names = cluster.problem.removeprefix("no quorum: ").removesuffix(" are not responding")
    return _with_remedy(cluster.problem, cluster.advice.replace(f"revive {names}, or", "revive them, or"))


def _describe_local_member(cluster: Cluster) -> str:
    members = cluster.members
    local = next((m for m in members if m.here), None)
    role = "member" if local is None else "leader" if local.leader else local.role
    text = f"{role}, {sum(m.answers for m in members)}/{len(members)} nodes"
    # The application status also reports GROWING, but it is out of date while Juju's leader unit is being replaced.
    note = GROWING if cluster.advice == GROWING else cluster.problem
    return f"{text}; {note}" if note else text


def _describe_cluster(cluster: Cluster) -> str:
    dropped = [f"dropped {', '.join(cluster.dropped)}: keep their machines off"] if cluster.dropped else []
    if cluster.stall is not None:  # Omit the roles, which would push the leader's name out of `juju status`.
        return "; ".join([f"{cluster.health}: {cluster.problem}", cluster.advice, *dropped])
    roles = Counter(member.role for member in cluster.members)
    parts = [", ".join(f"{n} {role}{'' if n == 1 else 's'}" for role in _ROLES if (n := roles[role]))]
    if cluster.ha:
        parts.append(f"may lose {cluster.may_lose}")
    elif not cluster.advice.startswith(NOT_HA):
        parts.append("not HA")
    # Members that are only joining or changing roles are not a fault. The advice describes them.
    has_fault = cluster.problem or any(member.problem not in ("", UNSETTLED) for member in cluster.members)
    if cluster.health != "healthy" and has_fault:
        parts.append(f"{cluster.health}: {cluster.problem}" if cluster.problem else cluster.health)
    parts += dropped
    if cluster.advice:
        parts.append(cluster.advice)
    return "; ".join(parts)


def _describe_full_databases(status: Status) -> tuple[str, ...]:
    return remedies.nearly_full(status.nearly_full) if status.nearly_full else ()


def _with_remedy(reason: str, remedy: str) -> str:
    return f"{reason}; {remedy}" if remedy else reason
