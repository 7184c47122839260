"""The text of `hactl status`, made from the status document (`dbaccessor.status`). Pure."""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Iterator

from rich.text import Text

from controller.control import controllerd
from controller.control.failure import Failure
from controller.hactl.output import columns
from dbaccessor import naturalorder
from dbaccessor.status import NOT_HA, SCHEMA, Cluster, Member, Status, without_node_ids

_ABSENT = {"restart": "restarting", "hold": "stopped on purpose"}
_STYLES: dict[str, str] = {"healthy": "green", "degraded": "yellow", "no-quorum": "red", "down": "red"}


def parse(body: bytes) -> Status:
    """Return the status in `body`. Unknown keys are ignored. Raises Failure."""
    status = controllerd.decoded(body, Status)
    if status.schema > SCHEMA:
        raise Failure(f"controllerd's status has schema {status.schema}, but this hactl reads only up to {SCHEMA}")
    return status


def lines(status: Status, now: datetime.datetime, verbose: bool = False) -> Iterator[Text]:
    """Yield the text for a person: the cluster's health, what to do, the members, and this controller.

    Only `verbose` text has Dqlite ids and the cluster's uuid and epoch. No line depends on the terminal's width.
    """
    for line in _lines(status, now, verbose):
        text = line.plain if verbose else without_node_ids(line.plain)
        yield line if text == line.plain else Text(text)


def _lines(status: Status, now: datetime.datetime, verbose: bool) -> Iterator[Text]:
    yield _answer(status)
    for problem, remedy in _problems(status, now):
        if problem:
            yield Text(f"  {problem}", style="yellow")
        if remedy:
            yield Text(f"  to do: {remedy}", style="bold")
    if status.cluster is not None and status.cluster.members:
        yield Text()
        yield from _members(status.cluster.members, verbose)
    yield Text()
    yield from _details(status, now, verbose)


def _answer(status: Status) -> Text:
    cluster, own = status.cluster, f"controller {status.controller_id}"
    if cluster is None:
        return Text(f"{own} is in no cluster", style="bold yellow")
    text = Text("cluster ")
    text.append(cluster.health, style=f"bold {_STYLES[cluster.health]}")
    if cluster.health == "down" or not cluster.members:
        return text.append(f", as {own} sees it")
    text.append(_margin(cluster))
    if cluster.health == "healthy" and status.state != "serving":
        text.append(f", but {own} is {status.state}", style="yellow")
    return text


def _margin(cluster: Cluster) -> str:
    if cluster.leader is None:
        return ": writes wait for a leader"
    voters = sum(member.role == "voter" for member in cluster.members)
    of = f"{voters} voter{'' if voters == 1 else 's'}"
    if cluster.ha:
        return f", HA: may lose {cluster.may_lose} of {of}"
    return f", not HA: may lose 0 of {of} (losing one stops writes)"


def _problems(status: Status, now: datetime.datetime) -> Iterator[tuple[str, str]]:
    """Yield pairs of a problem and its remedy, the most important first. Either text may be ""."""
    cluster, conf = status.cluster, status.conf
    shown = {""}
    if cluster is not None:
        advice = cluster.advice.removeprefix(f"{NOT_HA}; ")
        # If a cluster is not healthy, but names no problem, its advice says what is wrong. So show it as the problem.
        yield (cluster.problem, advice) if cluster.problem or cluster.health == "healthy" else (advice, "")
        shown.add(cluster.problem)
    for wait in status.waits:
        if wait.reason not in shown:
            yield f"{wait.reason} (for {age(wait.since, now)})", wait.remedy
            shown.add(wait.reason)
    serves = status.state == "serving" and cluster is not None and cluster.leader is not None
    if status.reason not in shown and not serves:  # While serving, `reason` names the leader, not a problem.
        yield status.reason, ""
    workers = status.workers
    if workers.problem and not (cluster is not None and workers.problem in cluster.problem):
        yield workers.problem, "see `hactl engine`"
    yield workers.note or "", ""
    if conf.problem:
        yield f"a newer controller.conf was refused: {conf.problem}", ""
    if cluster is not None and cluster.dropped:
        yield f"dropped {', '.join(cluster.dropped)}: keep their machines off until this line is gone", ""
    if conf.db_unresolved:
        yield f"without an address yet: controller {', '.join(naturalorder.sort(conf.db_unresolved))}", ""
    for note in status.address_notes:
        yield note, ""
    if not status.dqlite_proven:
        yield f"this project's tests were never run on libdqlite {status.dqlite_version}", ""


def _members(members: Iterable[Member], verbose: bool) -> Iterator[Text]:
    members = sorted(members, key=lambda member: naturalorder.key(member.controller_id))
    table = {
        "CONTROLLER": [m.controller_id for m in members],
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
        yield Text(line, style=style)


def _member_state(member: Member) -> str:
    words = ["answers" if member.answers else _ABSENT.get(member.absence, "does not answer")]
    words += ["leader"] if member.leader else []
    words += ["here"] if member.here else []
    words += [member.problem] if member.problem else []
    return ", ".join(words)


def _details(status: Status, now: datetime.datetime, verbose: bool) -> Iterator[Text]:
    cluster, generation = status.cluster, status.conf.generation
    versions = f"ha-controller {status.version}, Dqlite {status.dqlite_version}"
    yield Text(f"controller {status.controller_id} has been {status.state} for {age(status.since, now)}; {versions}")
    if generation == 0:
        yield Text("no configuration yet")
    elif verbose:
        yield Text(f"configuration generation {generation}")
    if cluster is not None and verbose:
        yield Text(f"cluster {cluster.uuid}, epoch {cluster.epoch.number} ({cluster.epoch.tag})")
    if cluster is not None and cluster.log_ended_at:
        yield Text(f"reconfigured by force to one member; its log ended at index {cluster.log_ended_at}")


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
