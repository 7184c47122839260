"""Describes this controller and its cluster, in one line each, for `juju status`, `hactl status` and the log. Pure.

The charm shows the lines verbatim. No line contains a number that changes often, because controllerd triggers a charm
hook whenever a line changes (`dbaccessor.member.reporting.charm_hooks`).
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from dbaccessor.member.policy import remedies
from dbaccessor.status import NOT_HA, Cluster, Headline, Line, Status, without_node_ids

# A faulty disk or a failure to listen needs an operator, so the unit shows "blocked" even if it seems to serve.
_BLOCKING: Final = ("disk", "listen")
_ROLES: Final = ("voter", "stand-by", "spare")


def of(status: Status) -> Headline:
    local = _controller(status)
    cluster = status.cluster
    if cluster is None:
        # Only Juju's leader unit shows the second line. It may be a new unit of a cluster that already serves.
        return Headline(local, Line("waiting", "the leader unit has not joined the cluster yet; see the units' status"))
    if not _serves(status) or any(wait.for_ == "listen" for wait in status.waits):
        return Headline(local, local)  # This controller cannot judge the cluster now, so repeat its own line.
    return Headline(local, Line("active", "; ".join([_cluster(cluster), *_fullness(status)])))


def _serves(status: Status) -> bool:
    return status.state == "serving" and status.cluster is not None and status.cluster.leader is not None


def _controller(status: Status) -> Line:
    cluster = status.cluster
    waits = status.waits
    notes = [_sentence(wait.reason, wait.remedy) for wait in waits]
    blocked = bool(waits) and waits[0].for_ in _BLOCKING
    if cluster is None or not _serves(status):
        if cluster is not None and cluster.health == "no-quorum" and cluster.problem:
            return Line("blocked" if cluster.advice else "waiting", _sentence(cluster.problem, cluster.advice))
        refused = [status.conf.problem] if status.conf.problem else []
        text = [*refused, *notes, status.reason, f"controllerd is {status.state}"]
        return Line("blocked" if blocked else "waiting", without_node_ids(next(filter(None, text))))
    if blocked:
        return Line("blocked", notes[0])
    workers = status.workers
    if workers.problem:
        return Line("blocked", _sentence(workers.problem, "see `hactl engine`"))
    if not workers.ready:
        return Line("waiting", "the workers are opening their databases")
    return Line("active", "; ".join(filter(None, [_local_part(cluster), *notes[:1], workers.note])))


def _local_part(cluster: Cluster) -> str:
    members = cluster.members
    local = next((m for m in members if m.here), None)
    role = "member" if local is None else "leader" if local.leader else local.role
    text = f"{role}, {sum(m.answers for m in members)}/{len(members)} nodes"
    return f"{text}; {cluster.problem}" if cluster.problem else text


def _cluster(cluster: Cluster) -> str:
    roles = Counter(member.role for member in cluster.members)
    parts = [", ".join(f"{n} {role}{'' if n == 1 else 's'}" for role in _ROLES if (n := roles[role]))]
    if cluster.ha:
        parts.append(f"may lose {cluster.may_lose}")
    elif not cluster.advice.startswith(NOT_HA):
        parts.append("not HA")
    if cluster.health != "healthy":
        parts.append(f"{cluster.health}: {cluster.problem}" if cluster.problem else cluster.health)
    if cluster.dropped:
        parts.append(f"dropped {', '.join(cluster.dropped)}: keep their machines off")
    if cluster.advice:
        parts.append(cluster.advice)
    return "; ".join(parts)


def _fullness(status: Status) -> tuple[str, ...]:
    return remedies.nearly_full(status.nearly_full) if status.nearly_full else ()


def _sentence(reason: str, remedy: str) -> str:
    return f"{reason}; {remedy}" if remedy else reason
