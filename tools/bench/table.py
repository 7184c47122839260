"""Formats a run's results as an 80-column table. Pure.

The JSON document uses long names, which programs rely on. The table shows a short form of each, under a heading.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from rich.table import Table

from bench import busy_program
from bench.drivers import comparison
from bench.promises import LARGE_MB, SMALL_MB, Promise, Verdict

HEADINGS: Final[Mapping[str, Mapping[str, str]]] = {
    "This machine": {
        "a fixed piece of work beside the reads, ms": "reference loop, ms",
    },
    "Single writer": {
        "single writer on the leader, per s": "on the leader, per s",
        "single writer on the leader, p50 ms": "on the leader, p50 ms",
        "single writer in clear, per s": "without TLS, per s",
        "single writer under TLS, per s": "with TLS, per s",
        "single writer, under TLS / in clear": "with TLS / without TLS",
    },
    "Reads on the leader": {
        "linearizable read on the leader, p50 ms": "linearizable, p50 ms",
        "linearizable read on the leader, p99 ms": "linearizable, p99 ms",
        "linearizable read on the leader, p99 / a fixed piece of work": "  p99 / reference loop",
        "leader read on the leader, p50 ms": "unconfirmed, p50 ms",
        "leader read on the leader, p99 ms": "unconfirmed, p99 ms",
        "read on the leader, p50, linearizable / unconfirmed": "linearizable / unconfirmed, p50",
        "read on the leader, p99, linearizable / unconfirmed": "linearizable / unconfirmed, p99",
        "linearizable read in clear, p50 ms": "without TLS, p50 ms",
        "linearizable read under TLS, p50 ms": "with TLS, p50 ms",
    },
    "Reads on another voter": {
        "linearizable read on another voter, p50 ms": "linearizable, p50 ms",
        "linearizable read on another voter, p99 ms": "linearizable, p99 ms",
        "leader read on another voter, p50 ms": "unconfirmed, p50 ms",
        "leader read on another voter, p99 ms": "unconfirmed, p99 ms",
    },
    **{
        f"Single external client, {work}": {
            **{comparison.name(work, driver): f"{driver}, per s" for driver in comparison.DRIVERS},
            **{f"{work}, {ours} / {theirs}": f"{ours} / {theirs}" for ours, theirs in comparison.PAIRS},
        }
        for work in comparison.WORK
    },
    "Group commit compared with etcd": {
        "group commit, 64 callers on three controllers, per s": "64 callers, per s",
        "group commit, 64 callers on three controllers, worst p99 ms": "64 callers, worst p99 ms",
        "group commit, 256 callers on three controllers, per s": "256 callers, per s",
        "group commit, 256 callers on three controllers, worst p99 ms": "256 callers, worst p99 ms",
        "etcd puts, 500 clients (at most 8000), per s": "etcd, 500 clients, per s",
        "etcd puts, 1000 clients (at most 15000), per s": "etcd, 1000 clients, per s",
        "group commit at 64 / etcd's puts by 500 clients": "64 callers / 500 etcd clients",
        "group commit at 256 / etcd's puts by 1000 clients": "256 callers / 1000 etcd clients",
    },
    "Writes with an unresponsive peer": {
        "single writer, p50 ms before one peer is frozen": "before freezing, p50 ms",
        "single writer, p50 ms while one peer is frozen": "while frozen, p50 ms",
        "one frozen peer, p50 while / before": "frozen / before",
        "a writer outside, p50 ms before one peer is cut off": "before partitioning, p50 ms",
        "a writer outside, p50 ms while one peer is cut off": "while partitioned, p50 ms",
        "one cut off peer, p50 while / before": "partitioned / before",
    },
    "Commits with four busy threads": {
        busy_program.INSIDE: "in the leader's program, p50 ms",
        busy_program.BESIDE: "in another process, p50 ms",
        busy_program.RATIO: "leader's program / other process",
    },
    "Write outage during failover": {
        "failover by kill -9, longest gap between two rows, ms": "leader killed, ms",
        "failover by a planned stop, longest gap between two rows, ms": "planned stop, ms",
        "a thawed voter catches up, s": "catch-up of a resumed voter, s",
    },
    "Lease takeover time": {
        "lease taken after it was given up, ms": "lease released, ms",
        "lease of 5 s taken after kill -9 of the holder, s": "holder killed, s",
        "lease of 5 s taken after kill -9 of the holder and leader, s": "holder and leader killed, s",
    },
    "Three controllers with many models": {
        "processor time of idle controllers, % of a core": "idle CPU, % of a core",
        "most memory of a controller, MB": "peak memory per controller, MB",
        "time to add one of the first models, ms": "add a model (first 10), ms",
        "time to add one of the last models, ms": "add a model (last 50), ms",
        "hactl status, ms": "hactl status, ms",
        "leases lost by healthy controllers, for each kill of the leader": "leases lost per leader kill",
        "shortest time that a renewal had left, s": "  minimum time left at renewal, s",
        "stop of a controller, s": "shutdown, s",
        "leases of a controller before its stop": "  leases held before shutdown",
        "start of a controller until it serves, s": "startup until serving, s",
        "of this, the work of the node and its databases, s": "  loading node and databases, s",
        "start of a controller until the workers of all models run, s": "  until all workers run, s",
    },
    "Three controllers with many agents": {
        "time to add and enrol all machines, s": "add and enrol machines, s",
        "first login of all agents, s": "first login of all agents, s",
        "processor time of controllers with idle agents, % of a core": "idle CPU, % of a core",
        "all agents connected again after kill -9 of a controller, s": "reconnect after a kill, s",
        "leases lost by healthy controllers while the agents connect again": "  leases lost meanwhile",
        "all agents have a changed list of addresses, s": "address change received, s",
        "all agents have written the changed list, s": "  written to agent files, s",
    },
    **{
        f"{name.capitalize()} by data size": {
            **{f"{name} at {size} MB, s": f"{size} MB, s" for size in (10, SMALL_MB, LARGE_MB)},
            f"{name}, time for each MB, at {LARGE_MB} MB / at {SMALL_MB} MB": "  per MB, large / small",
            **{f"{name} at {size} MB, memory in MB": f"{size} MB, memory in MB" for size in (10, SMALL_MB, LARGE_MB)},
            f"{name}, memory for each MB, at {LARGE_MB} MB / at {SMALL_MB} MB": "  per MB, large / small",
            f"{name}, longest pause of small writes, ms": "longest write outage, ms",
        }
        for name in ("join", "backup", "restore")
    },
}
OTHER: Final = "Other"

_SIGNS: Final = {"at least": "≥", "at most": "≤", "less than": "<"}


def table(document: Mapping[str, Any], verdicts: Sequence[Verdict]) -> Table:
    """Return all measures and ratios below their headings, each with its promise if there is one."""
    results = {**document["measures"], **document["ratios"]}
    verdicts_by_name = {verdict.promise.of: verdict for verdict in verdicts}
    output = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    output.add_column("")
    for name in ("median", "min", "max"):
        output.add_column(name, justify="right")
    output.add_column("promise")
    output.add_column("verdict")
    for heading, names in _group_by_heading(results):
        output.add_row(f"[bold]{heading}[/]")
        for name, short in names.items():
            verdict = verdicts_by_name.get(name)
            numbers = (_number(results[name][key]) for key in ("median", "min", "max"))
            output.add_row(
                f"  {short}", *numbers, *((_bound(verdict.promise), _verdict_label(verdict)) if verdict else ())
            )
    return output


def _group_by_heading(results: Mapping[str, object]) -> Iterator[tuple[str, Mapping[str, str]]]:
    listed_names = {name for names in HEADINGS.values() for name in names}
    for heading, names in {**HEADINGS, OTHER: {name: name for name in results if name not in listed_names}}.items():
        if measured := {name: short for name, short in names.items() if name in results}:
            yield heading, measured


def _bound(promise: Promise) -> str:
    return f"{_SIGNS[promise.direction]} {promise.bound:g}"


def _number(value: float) -> str:
    return f"{value:.0f}" if value >= 100 else f"{value:.3g}"


def _verdict_label(verdict: Verdict) -> str:
    if verdict.outcome == "not met":
        return "NOT MET"
    return "met*" if verdict.median_alone else verdict.outcome


def ending(document: Mapping[str, Any], verdicts: Sequence[Verdict]) -> Iterator[str]:
    """Yield the lines below the table. The promises that were not met come last."""
    if any(verdict.median_alone for verdict in verdicts):
        yield "* met by the median, but not by the worst round"
    yield f"load average at start: {document['load-average-at-start']}"
    for what, why in document["skipped"].items():
        yield f"skipped {what}: {why}"
    if not verdicts:
        return
    yield ""
    yield f"{sum(verdict.outcome == 'met' for verdict in verdicts)} of {len(verdicts)} promises met"
    for outcome in ("not measured", "not met"):
        for verdict in verdicts:
            if verdict.outcome == outcome:
                yield f"{outcome}: {_full_name(verdict.promise.of)}"
                yield f"  promised: {verdict.promise}; {_describe_result(verdict)}"


def _full_name(name: str) -> str:
    """Return the short name with its heading."""
    return next((f"{heading}, {names[name].strip()}" for heading, names in HEADINGS.items() if name in names), name)


def _describe_result(verdict: Verdict) -> str:
    if verdict.value is not None:
        return f"measured: {verdict.value:g}"
    return verdict.excuse or "no reason was recorded"
