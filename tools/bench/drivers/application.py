"""Times `workloads` on three members and, immediately before or after, on PostgreSQL and on a plain file."""

from __future__ import annotations

import contextlib
import statistics
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.cluster import BenchError
from bench.drivers import large_transaction, network, servers, workloads
from bench.drivers.network import Network
from bench.drivers.side import Side
from bench.drivers.worker import FILE, OURS, THEIRS, Target
from bench.drivers.workloads import WORKLOADS
from bench.numbers import paired_ratio

DRIVERS: Final = (OURS, THEIRS)
ROUND_TRIPS_MS: Final = (0, 0.5, 2)

Note = Callable[[str, float], None]
Values = Mapping[str, Sequence[float]]


@dataclass(frozen=True)
class Plan:
    """What a run measures. `works` are from `workloads.NAMES`, and each runs for `seconds` in each round."""

    works: Sequence[str]
    round_trips_ms: Sequence[float]
    rounds: int
    seconds: float


def name(work: str, round_trip_ms: float, driver: str) -> str:
    return f"{_at(work, round_trip_ms)}, {driver}, per s"


def round_trip_name(round_trip_ms: float) -> str:
    return f"{_at('measured round trip', round_trip_ms)}, ms"


def _at(subject: str, round_trip_ms: float) -> str:
    return f"{subject}, at {round_trip_ms:g} ms" if round_trip_ms else subject


def measure(note: Note, folder: Path, plan: Plan) -> dict[str, str]:
    """Pass each result to `note`. Return what was skipped, with the reason. Raises BenchError."""
    skipped = {}
    for round_trip_ms in plan.round_trips_ms:
        if round_trip_ms and (problem := network.available()):
            skipped["a network with a delay"] = problem
            continue
        own_folder = folder / f"{round_trip_ms:g}-ms"
        own_folder.mkdir()
        with network.delayed(round_trip_ms) if round_trip_ms else network.loopback() as machines:
            skipped |= _measure_on(machines, round_trip_ms, note=note, folder=own_folder, plan=plan)
    return skipped


def _measure_on(machines: Network, round_trip_ms: float, *, note: Note, folder: Path, plan: Plan) -> dict[str, str]:
    labels = [label for label in plan.works if label in WORKLOADS]
    has_large_transaction = workloads.LARGE_TRANSACTION in plan.works and not round_trip_ms
    extra_databases = large_transaction.DATABASES if has_large_transaction else ()
    databases = sorted({*(WORKLOADS[label].database for label in labels), *extra_databases})
    if not databases:
        return {}
    with servers.running(folder, machines, databases) as running, contextlib.ExitStack() as stack:
        local = Side(stack, Target(OURS, str(running.follower)), running.follower_machine)
        remote = Side(stack, Target(OURS, str(running.credentials), is_remote=True), machines.client)
        theirs = [Side(stack, Target(THEIRS, running.url), machines.client)] if running.url else []
        file = Side(stack, Target(FILE, str(folder)), machines.client)
        for side in local, file, *theirs:
            _fill(side.target, databases)
        for number in range(plan.rounds):
            note(round_trip_name(round_trip_ms), round(machines.measure_round_trip_ms(), 3))
            for label in labels:
                work = WORKLOADS[label]
                sides = [remote if work.is_remote else local, *theirs]
                if label in workloads.ON_FILE:
                    sides.insert(0, file)
                for side in reversed(sides) if number % 2 else sides:
                    side.rate(work, plan.seconds / 4)  # This connects, and warms up.
                    rate = side.rate(work, plan.seconds)
                    running.check_follower()
                    note(name(label, round_trip_ms, side.target.driver), round(rate, 2))
        if has_large_transaction:  # Last, so that its snapshots disturb no other workload.
            large_transaction.measure(note, [side.target for side in (local, *theirs)], plan.rounds)
            running.check_follower()
        _check_visits(local.target, local.visits + remote.visits)
        for side in file, *theirs:
            _check_visits(side.target, side.visits)
    return running.skipped


def _fill(target: Target, databases: Sequence[str]) -> None:
    for database in databases:
        with target.connect(database) as db:
            workloads.fill(db, database)


def _check_visits(target: Target, expected: Counter[str]) -> None:
    """Raise BenchError unless the databases contain exactly the writes that were counted for the rates."""
    for database in expected.keys() & workloads.TABLES.keys():
        with target.connect(database) as db:
            stored = workloads.count_visits(db)
        if stored != expected[database]:
            raise BenchError(f"{target.driver} stored {stored} of {expected[database]} visits in {database}")


def ratios(values: Values, round_trips_ms: Sequence[float]) -> dict[str, dict[str, float]]:
    return {
        f"{_at(work, round_trip_ms)}, {OURS} / {THEIRS}": multiple
        for round_trip_ms in round_trips_ms
        for work in WORKLOADS
        if (multiple := _multiple(values, work, round_trip_ms))
    } | large_transaction.ratios(values)


def _multiple(
    values: Values, work: str, round_trip_ms: float, drivers: Sequence[str] = DRIVERS
) -> dict[str, float] | None:
    """Return the first driver's rate as a multiple of the second one's."""
    first, second = (values.get(name(work, round_trip_ms, driver)) for driver in drivers)
    return paired_ratio(first, second) if first and second else None


def markdown(values: Values, round_trip_ms: float) -> Iterator[str]:
    """Yield the lines of one round trip's table, if it was measured."""
    if not (achieved := values.get(round_trip_name(round_trip_ms))):
        return
    yield f"Added latency {round_trip_ms:g} ms (measured round trip {statistics.median(achieved):.2f} ms):"
    yield ""
    if any(name(work, round_trip_ms, OURS) in values for work in WORKLOADS):
        yield from _workload_table(values, round_trip_ms)
    if not round_trip_ms:
        yield from large_transaction.markdown(values)


def _workload_table(values: Values, round_trip_ms: float) -> Iterator[str]:
    headings = "workload", f"{OURS}, ops/s", f"{THEIRS}, ops/s", f"relative to {THEIRS}", "range"
    yield f"| {' | '.join(headings)} | SQLite file speedup |"
    yield "|---|---|---|---|---|---|"
    for work in WORKLOADS:
        ours, theirs = (_median_rate(values.get(name(work, round_trip_ms, driver))) for driver in DRIVERS)
        cells = ["", ""]
        if multiple := _multiple(values, work, round_trip_ms):
            cells = [f"{multiple['median']:.2f}", f"{multiple['min']:.2f} to {multiple['max']:.2f}"]
        file_speedup = _multiple(values, work, round_trip_ms, drivers=(FILE, OURS))
        cells.append(f"{file_speedup['median']:.1f}" if file_speedup else "")
        if ours:
            yield f"| {work} | {ours} | {theirs} | {' | '.join(cells)} |"
    yield ""


def _median_rate(rates: Sequence[float] | None) -> str:
    if not rates:
        return ""
    median = statistics.median(rates)
    return f"{median:,.0f}" if median >= 100 else f"{median:.1f}"
