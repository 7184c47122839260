"""Summarizes this controller and its cluster, in one line each, for `juju status`, `hactl status` and the log. Pure.

The charm shows the lines verbatim. Juju cuts a long line short, so the most serious problem comes first, followed by
its remedy. No line contains a number that changes often, because controllerd triggers a charm hook whenever a line
changes (`dbaccessor.member.reporting.charm_hooks`).
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from dbaccessor.member.policy import remedies, unsupported_peers
from dbaccessor.status import (
    GROWING,
    JOB_ADVICE,
    LOST_DATA,
    NOT_HA,
    PROVIDER_ADVICE,
    UNSETTLED,
    Cluster,
    Headline,
    Line,
    Status,
    without_node_ids,
)
from dbaccessor.support import status_line

# These waits need an operator, so the unit is "blocked" even if it appears to be serving.
_BLOCKING: Final = ("disk", "listen", LOST_DATA, unsupported_peers.TOPIC)
_ROLES: Final = ("voter", "stand-by", "spare")
_POINTER: Final = "see `hactl status`"


def summarize(status: Status) -> Headline:
    """Return the controller's line and the cluster's line for this status."""
    local = _describe_controller(status)
    cluster = status.cluster
    if cluster is None and not any(wait.for_ == LOST_DATA for wait in status.waits):
        # Only Juju's leader unit shows the second line, and it may be a new unit in a cluster that is already serving.
        return Headline(local, Line("waiting", "the leader unit has not joined the cluster yet; see the units' status"))
    if cluster is None or not _is_serving(status) or any(wait.for_ == "listen" for wait in status.waits):
        return Headline(local, local)  # This controller cannot assess the cluster, so repeat its own line.
    if cluster.problem == remedies.REMOVED_VOTERS:
        blocked = Line("blocked", _fit(_describe_problem(cluster)))
        return Headline(local if local.level == "blocked" else blocked, blocked)
    return Headline(local, Line("active", _describe_cluster(status, cluster)))


def _is_serving(status: Status) -> bool:
    return status.state == "serving" and status.cluster is not None and status.cluster.leader is not None


def _describe_controller(status: Status) -> Line:
    cluster = status.cluster
    waits = status.waits
    notes = [_join(wait.reason, wait.remedy) for wait in waits]
    is_blocked = bool(waits) and waits[0].for_ in _BLOCKING
    if cluster is None or not _is_serving(status):
        if cluster is not None and cluster.health == "no-quorum" and cluster.problem:
            return Line("blocked" if cluster.advice else "waiting", _fit(_describe_problem(cluster)))
        conf_problems = [status.conf.problem] if status.conf.problem else []
        candidates = [*conf_problems, *notes, status.reason, f"controllerd is {status.state}"]
        text = without_node_ids(next(filter(None, candidates)), units=cluster.units if cluster is not None else {})
        return Line("blocked" if is_blocked else "waiting", _fit(text))
    if is_blocked:
        return Line("blocked", _fit(notes[0]))
    workers = status.workers
    if cluster.stall is not None and (workers.problem or not workers.ready):  # The stall is the likely cause.
        return Line("blocked" if workers.problem else "waiting", _describe_problem(cluster))
    if workers.problem:
        return Line("blocked", _fit(_join(workers.problem, "see `hactl engine`")))
    if not workers.ready:
        return Line("waiting", "the workers are opening their databases")
    return Line("active", _describe_serving_member(cluster, *notes[:1], workers.note or ""))


def _describe_problem(cluster: Cluster) -> str:
    """Return the cluster's problem and its remedy. Silent units are named only once, to save room."""
    names, _, _ = cluster.problem.removeprefix("no quorum: ").partition(" not responding")
    names, _, verb = names.rpartition(" ")
    advice = cluster.advice.replace(f"revive {names}, or", f"revive {'it' if verb == 'is' else 'them'}, or")
    return _join(cluster.problem, advice)


def _describe_serving_member(cluster: Cluster, *notes: str) -> str:
    members = cluster.members
    local = next((m for m in members if m.here), None)
    role = "member" if local is None else "leader" if local.leader else local.role
    summary = f"{role}, {sum(m.answers for m in members)}/{len(members)} nodes"
    if cluster.stall is not None:
        return _join(_describe_problem(cluster), summary, *notes)
    # The application status reports these too, but it is out of date while Juju's leader unit is down or leaving.
    problem = _describe_problem(cluster) if cluster.problem or cluster.advice == GROWING else ""
    facts = list(dict.fromkeys(filter(None, [problem, *notes])))
    return _join(summary, *(_fit(fact, len(f"{summary}; ")) for fact in facts[:1]), *facts[1:])


def _describe_cluster(status: Status, cluster: Cluster) -> str:
    counts = Counter(member.role for member in cluster.members)
    roles = ", ".join(f"{n} {role}{'' if n == 1 else 's'}" for role in _ROLES if (n := counts[role]))
    margin = f"may lose {cluster.may_lose}" if cluster.ha else ""
    full = _fit(_join(*remedies.nearly_full(status.nearly_full))) if status.nearly_full else ""
    dropped = f"dropped {', '.join(cluster.dropped)}: keep their machines off; {_POINTER}" if cluster.dropped else ""
    if cluster.stall is not None:  # Add no pointer, which would push the leader's name out of `juju status`.
        return _join(f"{cluster.health}: {_describe_problem(cluster)}", full, dropped)
    not_ha = "" if cluster.ha or cluster.advice.startswith(NOT_HA) else "not HA"
    # Members that are only joining or changing roles are not a fault. The advice describes them.
    has_fault = cluster.problem or any(member.problem not in ("", UNSETTLED) for member in cluster.members)
    if cluster.health != "healthy" and has_fault:
        fault = _fit(_join(not_ha, f"{cluster.health}: {_describe_problem(cluster)}"))
        if cluster.advice in (JOB_ADVICE, PROVIDER_ADVICE):  # The database itself is healthy.
            return _join(full, fault, dropped, roles, margin)
        return _join(fault, full, dropped, roles, margin)
    if cluster.ha:
        return _join(full, roles, margin, dropped, cluster.advice)
    return _join(full, dropped, roles, not_ha, cluster.advice)


def _fit(text: str, used: int = 0) -> str:
    return status_line.with_pointer(text, _POINTER, used)


def _join(*parts: str) -> str:
    return "; ".join(filter(None, parts))
