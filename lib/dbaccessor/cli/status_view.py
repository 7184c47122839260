"""Derives the output and exit status of `hactl status` and `dbaccessor status` from the status document. Pure."""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from dbaccessor.cli.table import Line, columns
from dbaccessor.member.reporting import problem_list
from dbaccessor.problems.catalogue import Code
from dbaccessor.status import NOT_HA, Cluster, History, Member, Status, without_node_ids
from dbaccessor.support import natural_order

HEALTHY = 0
DEGRADED = 3
NO_QUORUM = 4

_ABSENT = {"restart": "restarting", "hold": "stopped on purpose"}
_STYLES: dict[str, str] = {"healthy": "green", "degraded": "yellow", "no-quorum": "red", "down": "red"}


class Words(NamedTuple):
    """The terms that a command uses for a member and for the product."""

    noun: str
    product: str


CONTROLLER: Final = Words("controller", "ha-controller")
MEMBER: Final = Words("member", "dbaccessor")


def exit_code(status: Status) -> int:
    """Return 0 if healthy (even with one controller), 3 if degraded, not serving or in no cluster, 4 if no quorum."""
    if status.cluster is None:
        return DEGRADED
    match status.cluster.health:
        case "healthy":
            return HEALTHY if status.state == "serving" and not status.workers.problem else DEGRADED
        case "degraded":
            return DEGRADED
        case "no-quorum" | "down":
            return NO_QUORUM


def lines(status: Status, now: datetime.datetime, verbose: bool = False, words: Words = CONTROLLER) -> Iterator[Line]:
    """Yield the human-readable status: the cluster's health, what to do, the members, and this controller.

    Dqlite ids and the cluster's UUID and epoch are only included with `verbose`. No line depends on the terminal's
    width.
    """
    units = status.cluster.units if status.cluster is not None else {}
    for line in _lines(status, now, verbose, words):
        yield line if verbose else Line(without_node_ids(line.plain, words.noun, units), line.style)


def _lines(status: Status, now: datetime.datetime, verbose: bool, words: Words) -> Iterator[Line]:
    yield _headline(status, f"{words.noun} {status.controller_id}")
    yield from _problems(status, now, words)
    if status.cluster is not None and status.cluster.members:
        yield Line()
        yield from _members(status.cluster.members, verbose, words)
    yield Line()
    yield from _details(status, now, verbose, words)


def _headline(status: Status, local_name: str) -> Line:
    cluster = status.cluster
    is_out = status.controller_id in status.conf.departed or any(w.for_ in ("removed", "left") for w in status.waits)
    if is_out and (cluster is None or cluster.leader is None):
        return Line(f"{local_name} was removed from its cluster", "bold yellow")
    if cluster is None:
        return Line(f"{local_name} is not in a cluster", "bold yellow")
    if cluster.health == "degraded" and cluster.leader is None:  # In any other case, it would be "no-quorum".
        if any(wait.for_ == "disk" for wait in status.waits):
            return Line(f"cluster degraded: {local_name} cannot use its disk", "bold yellow")
        return Line(f"{local_name} has not joined its cluster yet", "bold yellow")
    text = f"cluster {cluster.health}"
    style = f"bold {_STYLES[cluster.health]}"
    if cluster.health == "down" or not cluster.members:
        return Line(f"{text}, as {local_name} sees it", style)
    if cluster.health == "healthy" and status.state != "serving":
        return Line(f"{text}{_fault_tolerance(cluster)}, but {local_name} is {status.state}", "bold yellow")
    return Line(f"{text}{_fault_tolerance(cluster)}", style)


def _fault_tolerance(cluster: Cluster) -> str:
    if cluster.leader is None:
        return ": writes are waiting for a leader"
    voters = sum(member.role == "voter" for member in cluster.members)
    voter_count = f"{voters} voter{'' if voters == 1 else 's'}"
    if cluster.ha:
        return f", HA: may lose {cluster.may_lose} of {voter_count}"
    return f", not HA: may lose 0 of {voter_count} (losing one stops writes)"


def _problems(status: Status, now: datetime.datetime, words: Words) -> Iterator[Line]:
    cluster_problem = status.cluster.problem if status.cluster is not None else ""
    since = {wait.reason: wait.since for wait in status.waits if wait.reason != cluster_problem}
    problems = problem_list.collect(status, has_hactl=words == CONTROLLER)
    for problem in problems:
        duration = f" (for {age(since[problem.text], now)})" if problem.text in since else ""
        if problem.text and not problem.is_(*NOT_HA):  # The first line reports that.
            yield Line(f"  {problem.text}{duration}", style="yellow")
        if problem.remedy and not problem.is_(Code.DATA_LOST):
            yield Line(f"  to do: {problem.remedy}", style="bold")
    # The remedy for lost data comes last, because a restore would not solve the other problems.
    yield from (Line(f"  to do: {p.remedy}", style="bold") for p in problems if p.is_(Code.DATA_LOST))


def _members(members: Iterable[Member], verbose: bool, words: Words) -> Iterator[Line]:
    members = sorted(members, key=lambda member: natural_order.key(member.controller_id))
    table = {
        words.noun.upper(): [m.controller_id for m in members],
        "UNIT": [m.unit for m in members],
        "ROLE": [m.role for m in members],
        "ADDRESS": [m.address for m in members],
        "ZONE": [m.failure_domain for m in members],
        "VERSION": [m.version for m in members],
        "LAG": ["" if m.lag is None else str(m.lag) for m in members],
        "DQLITE ID": [str(m.dqlite_id) if verbose else "" for m in members],
        "STATE": [_member_state(m) for m in members],
    }
    head = [title for title, cells in table.items() if any(cells)]
    rows = zip(*([cell or "-" for cell in table[title]] for title in head), strict=True)
    styles = ["dim", *("" if m.answers else "red" for m in members)]
    for line, style in zip(columns(head, rows), styles, strict=True):
        yield Line(line, style=style)


def _member_state(member: Member) -> str:
    # A problem is only reported if the member's process responds.
    absent = _ABSENT.get(member.absence, "node stopped" if member.problem else "not responding")
    words = ["online" if member.answers else absent]
    words += ["leader"] if member.leader else []
    words += ["local"] if member.here else []
    words += [member.problem] if member.problem else []
    return ", ".join(words)


def _details(status: Status, now: datetime.datetime, verbose: bool, words: Words) -> Iterator[Line]:
    cluster = status.cluster
    generation = status.conf.generation
    versions = f"; {words.product} {status.version}, Dqlite {status.dqlite_version}" if status.version else ""
    yield Line(f"{words.noun} {status.controller_id} has been {status.state} for {age(status.since, now)}{versions}")
    if generation == 0:
        yield Line("no configuration yet")
    elif verbose:
        yield Line(f"configuration generation {generation}")
    if (reads := status.local_reads) is not None:
        yield Line("reads are local" if reads.on else f"reads go to the leader: {reads.reason}")
    yield from _history(status.history, now)
    if status.free_pages:
        amounts = ", ".join(f"{size.free_bytes >> 20} MiB in {size.name}" for size in status.free_pages)
        yield Line(f"free pages, which use memory until new rows reuse them: {amounts}")
    if cluster is not None and verbose:
        yield Line(f"cluster {cluster.uuid}, epoch {cluster.epoch.number} ({cluster.epoch.tag})")
    if cluster is not None and cluster.log_ended_at:
        yield Line(f"forcibly reconfigured to a single member; its log ended at index {cluster.log_ended_at}")


def _history(history: History, now: datetime.datetime) -> Iterator[Line]:
    if history.since:
        since = datetime.datetime.fromisoformat(history.since).astimezone().isoformat()
        yield Line(f"data history since {since} ({age(history.since, now)}, {history.size_bytes >> 20} MiB)")
    elif history.reason:
        yield Line(f"no data history: {history.reason}")


def age(since: str, now: datetime.datetime) -> str:
    """Return how long ago `since` was, in the largest unit that fits. If it is not a time, return it unchanged."""
    try:
        then = datetime.datetime.fromisoformat(since)
    except ValueError:
        return since
    if then.tzinfo is None:
        then = then.replace(tzinfo=datetime.UTC)
    # After a change of the wall clock, the difference may be negative. Show 0 s instead.
    seconds = max(0, int((now - then).total_seconds()))
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"
