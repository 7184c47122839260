"""Runs the benchmarks for scripts/bench, prints a table and writes JSON. See tools/bench/README.md."""

from __future__ import annotations

import json
import os
import platform
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import Console

from bench import busy_program, cutoff, etcd, growth, promises, scale, table
from bench.bulk import catalogue
from bench.bulk import runs as bulk_runs
from bench.bulk import tables as bulk_tables
from bench.cluster import BenchError, Cluster
from bench.drivers import application, comparison, workloads
from bench.drivers.application import Values
from bench.numbers import ratio, spread
from dbaccessor.dqlite import library_file
from demo import pace, result_file

# Without markup, an error is one plain line, and the command in it can be copied.
app = typer.Typer(add_completion=False, pretty_exceptions_enable=False, rich_markup_mode=None)


class Bench:
    """Runs the benchmarks in rounds. `values` has the results of all rounds, by measurement name."""

    def __init__(self, say: Callable[[str], None], rounds: int, seconds: float) -> None:
        self._say = say
        self._rounds = rounds
        self._seconds = seconds
        self._round_trips_ms: Sequence[float] = ()
        self.values: dict[str, list[float]] = {}
        self.skipped: dict[str, str] = {}

    def note(self, name: str, value: float) -> None:
        self.values.setdefault(name, []).append(value)
        self._say(f"{name}: {value:g}")

    def ours(self, cluster: Cluster) -> None:
        for _ in range(self._rounds):
            leader = cluster.leader()
            follower = (leader + 1) % 3
            write = cluster.ask(leader, do="single", seconds=self._seconds)
            self.note("single writer on the leader, per s", write["per_s"])
            self.note("single writer on the leader, p50 ms", write["p50_ms"])
            for location, n in (("the leader", leader), ("another voter", follower)):
                self.note("a fixed piece of work beside the reads, ms", pace.work_ms())
                self._reads(cluster, n, location)
            for clients in (64, 256):
                share = [clients // 3 + (n < clients % 3) for n in range(3)]
                results = cluster.ask_all(
                    {n: {"do": "group", "clients": share[n], "seconds": self._seconds} for n in range(3)}
                )
                self.note(f"group commit, {clients} callers on three controllers, per s", _sum(results, "per_s"))
                self.note(
                    f"group commit, {clients} callers on three controllers, worst p99 ms",
                    max(s["p99_ms"] for s in results.values()),
                )

    def _reads(self, cluster: Cluster, asked: int, location: str) -> None:
        for consistency in ("linearizable", "leader"):
            read = cluster.ask(asked, do="read", seconds=self._seconds, consistency=consistency)
            self.note(f"{consistency} read on {location}, p50 ms", read["p50_ms"])
            self.note(f"{consistency} read on {location}, p99 ms", read["p99_ms"])

    def tls(self, clear: Cluster, under_tls: Cluster) -> None:
        """Measure the single writer alternately with and without TLS, because the machine's speed varies over time."""
        for number in range(2 * self._rounds):
            pair = [("in clear", clear), ("under TLS", under_tls)]
            for label, cluster in pair if number % 2 else reversed(pair):
                write = cluster.ask(cluster.leader(), do="single", seconds=self._seconds)
                self.note(f"single writer {label}, per s", write["per_s"])
                read = cluster.ask(cluster.leader(), do="read", seconds=self._seconds)
                self.note(f"linearizable read {label}, p50 ms", read["p50_ms"])

    def drivers(self) -> None:
        with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
            self.skipped |= comparison.measure(self.note, Path(name), self._rounds + 2, self._seconds / 10)

    def application(self, works: Sequence[str], round_trips_ms: Sequence[float]) -> None:
        self._round_trips_ms = round_trips_ms
        if workloads.LARGE_TRANSACTION in works and 0 not in round_trips_ms:
            self.skipped[workloads.LARGE_TRANSACTION] = "it is only measured with --round-trip 0"
        plan = application.Plan(works, round_trips_ms, rounds=2 * self._rounds, seconds=0.5)
        with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
            self.skipped |= application.measure(self.note, Path(name), plan)

    def bulk(self, works: Sequence[str], round_trips_ms: Sequence[float], scales: Sequence[int]) -> None:
        self._round_trips_ms = round_trips_ms
        plan = bulk_runs.Plan(works, round_trips_ms, scales, rounds=self._rounds)
        with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
            self.skipped |= bulk_runs.measure(self.note, Path(name), plan)

    def markdown(self, make_table: Callable[[Values, float], Iterable[str]]) -> str:
        """Return the table of each round trip, and that of `drivers`, as Markdown."""
        lines = [line for ms in self._round_trips_ms for line in make_table(self.values, ms)]
        return "\n".join([*lines, *comparison.markdown(self.values), f"engine: {library_file.path()}"])

    def busy_program(self) -> None:
        with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
            busy_program.measure(self.note, Path(name), 2 * self._rounds + 1, self._seconds / 2)

    def failover(self, cluster: Cluster, rounds: int) -> None:
        """Kill or stop the leader while another member writes."""
        for method, terminate in (("kill -9", cluster.kill), ("a planned stop", cluster.stop)):
            for _ in range(rounds):
                leader = cluster.leader()
                writer = (leader + 1) % 3
                cluster.tell({writer: {"do": "gap", "seconds": 3}})
                time.sleep(1)
                terminate(leader)
                self.note(f"failover by {method}, longest gap between two rows, ms", cluster.answer(writer)["gap_ms"])
                cluster.start(leader)
                cluster.settle(writer)

    def takeovers(self, cluster: Cluster, rounds: int) -> None:
        """Measure how soon another member acquires a lease after its holder releases it or is killed.

        The lease has the default duration. In every other round, the killed holder is also the database leader. All
        members read the same clock.
        """
        for number in range(rounds):
            other = (cluster.leader() + 1 - number % 2) % 3
            holder = (other + 1) % 3
            cluster.ask(holder, do="hold")
            cluster.tell({other: {"do": "hold"}})
            time.sleep(1)  # Let the other member start waiting for the lease, as any potential successor would.
            released_at = cluster.ask(holder, do="give_up")["at"]
            acquired_at = cluster.answer(other)["at"]
            self.note("lease taken after it was given up, ms", round(1000 * (acquired_at - released_at), 1))
            cluster.tell({holder: {"do": "hold"}})
            time.sleep(2.5)  # Before the kill, the holder renews the lease, as in normal operation.
            victim = "the holder and leader" if cluster.leader(asked=other) == other else "the holder"
            killed_at = time.monotonic()
            cluster.kill(other)
            results = cluster.answer(holder)
            self.note(
                f"lease of {results['seconds']:g} s taken after kill -9 of {victim}, s",
                round(results["at"] - killed_at, 3),
            )
            cluster.start(other)
            cluster.settle(holder)
            cluster.ask(holder, do="give_up")

    def frozen(self, cluster: Cluster, seconds: float) -> None:
        """Measure a writer before and while a voter is frozen, excluding the first two seconds of the fault."""
        leader = cluster.leader()
        normal = cluster.ask(leader, do="single", seconds=min(seconds, 5))
        victim = (leader + 1) % 3
        cluster.signal(victim, signal.SIGSTOP)
        try:
            cluster.ask(leader, do="single", seconds=2)
            frozen = cluster.ask(leader, do="single", seconds=seconds)
        finally:
            cluster.signal(victim, signal.SIGCONT)
        self.note("single writer, p50 ms before one peer is frozen", normal["p50_ms"])
        self.note("single writer, p50 ms while one peer is frozen", frozen["p50_ms"])
        cluster.settle(leader)
        # If the leader were killed now, writes would wait for the resumed voter to catch up, which would distort the
        # failover time.
        self.note("a thawed voter catches up, s", cluster.catch_up(leader))

    def cut_off(self) -> None:
        """Measure a writer while all of a running peer's packets are dropped. Its connections report no error."""
        problem = cutoff.available()
        if problem is not None:
            self.skipped[promises.CUT_OFF] = problem
            return
        before, during = cutoff.measure()
        self.note("a writer outside, p50 ms before one peer is cut off", before)
        self.note("a writer outside, p50 ms while one peer is cut off", during)

    def theirs(self, folder: Path, loads: list[str]) -> None:
        problem = etcd.available()
        if problem is not None:
            self.skipped["etcd"] = problem
            return
        with etcd.Etcd(folder) as members:
            for load in loads:
                clients, ceiling = etcd.LOADS[load]
                name = f"etcd puts, {clients} clients (at most {ceiling}), per s"
                try:
                    self.note(name, members.puts_per_second(load))
                except BenchError as error:
                    # If one load is too much for three members on so few cores, the other loads can still be measured.
                    self.skipped[f"etcd, {clients} clients"] = str(error)
        for clients, _ in (etcd.LOADS[load] for load in etcd.LOADS if load not in loads):
            self.skipped[f"etcd, {clients} clients"] = "--quick runs only one etcd load"

    def document(self, latency: str) -> dict[str, Any]:
        ratios = {}
        for ours, theirs in (("64", "500"), ("256", "1000")):
            our_rates = self._find_values(f"group commit, {ours} callers", "per s")
            etcd_rates = self._find_values(f"etcd puts, {theirs} clients", "per s")
            if our_rates and etcd_rates:
                ratios[f"group commit at {ours} / etcd's puts by {theirs} clients"] = ratio(our_rates, etcd_rates)
        clear, under_tls = (
            self._find_values("single writer in clear", "per s"),
            self._find_values("single writer under TLS", "per s"),
        )
        if clear and under_tls:
            ratios["single writer, under TLS / in clear"] = ratio(under_tls, clear)
        for percentile in ("p50", "p99"):
            read = self._find_values(f"linearizable read on the leader, {percentile}")
            unconfirmed = self._find_values(f"leader read on the leader, {percentile}")
            if read and unconfirmed:
                ratios[f"read on the leader, {percentile}, linearizable / unconfirmed"] = ratio(read, unconfirmed)
        read = self._find_values("linearizable read on the leader, p99")
        work = self._find_values("a fixed piece of work")
        if read and work:
            ratios["linearizable read on the leader, p99 / a fixed piece of work"] = ratio(read, work)
        for victim, writer in (("frozen", "single writer"), ("cut off", "a writer outside")):
            before, during = (
                self._find_values(f"{writer}, p50 ms {when} one peer is {victim}") for when in ("before", "while")
            )
            if before and during:
                ratios[f"one {victim} peer, p50 while / before"] = ratio(during, before)
        ratios |= busy_program.ratios(self.values) | application.ratios(self.values, self._round_trips_ms)
        return {
            "schema": 1,
            "machine": {"cpus": os.cpu_count(), "python": platform.python_version(), "kernel": platform.release()},
            "load-average-at-start": latency,
            "measures": {name: {**spread(values), "rounds": values} for name, values in self.values.items()},
            "ratios": {**ratios, **comparison.ratios(self.values), **growth.ratios(self.values)},
            "skipped": self.skipped,
        }

    def _find_values(self, start: str, end: str = "") -> list[float]:
        return next((v for name, v in self.values.items() if name.startswith(start) and name.endswith(end)), [])


def _sum(results: Mapping[int, Mapping[str, Any]], key: str) -> float:
    return round(sum(float(answer[key]) for answer in results.values()), 1)


@app.command()
def main(
    json_file: Annotated[Path | None, result_file.option("--json", "Also write all results to this file.")] = None,
    quick: Annotated[bool, typer.Option("--quick", help="Run one short round of each (about two minutes).")] = False,
    only_growth: Annotated[
        bool, typer.Option("--growth", help="Measure only join, backup and restore (10 MB, 100 MB and 1 GB).")
    ] = False,
    only_drivers: Annotated[
        bool, typer.Option("--drivers", help="Only compare reads and commits over TLS with PostgreSQL.")
    ] = False,
    only_bulk: Annotated[bool, typer.Option("--bulk", help="Only compare bulk work with PostgreSQL.")] = False,
    work_texts: Annotated[
        list[str] | None, typer.Option("--work", help="Run only the workloads whose names contain this text.")
    ] = None,
    round_trips_ms: Annotated[
        list[float] | None,
        typer.Option("--round-trip", help="Use only this round-trip time, in ms.", min=0, max=50),
    ] = None,
    only_busy: Annotated[bool, typer.Option("--busy", help="Measure only commits under CPU contention.")] = False,
    only_scale: Annotated[bool, typer.Option("--scale", help="Measure only many idle models and agents.")] = False,
    models: Annotated[int, typer.Option(help="Number of models for --scale.", min=1)] = 50,
    agents: Annotated[int, typer.Option(help="Number of agents for --scale.", min=0)] = 100,
    agents_per_model: Annotated[int, typer.Option(help="Number of agents per model for --scale.", min=1)] = 10,
    check: Annotated[bool, typer.Option("--check", help="Exit with status 1 unless every promise is met.")] = False,
) -> None:
    """Benchmark a three-node cluster on loopback, and compare it with etcd if that is installed."""
    is_comparison = only_drivers or only_bulk
    if only_drivers and only_bulk:
        raise typer.BadParameter("--drivers and --bulk are separate runs; specify one of them")
    if (work_texts or round_trips_ms) and not is_comparison:
        raise typer.BadParameter("--work and --round-trip require --drivers or --bulk")
    try:
        works = workloads.choose(catalogue.WORKLOADS if only_bulk else workloads.NAMES, work_texts or ())
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--work") from None
    # Without this, SIGTERM would leave the measured processes behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    console = Console(highlight=False)
    load = f"{os.getloadavg()[0]:.1f}"
    say = _show_progress if is_comparison else console.print
    bench = Bench(say, rounds=1 if quick else 3, seconds=2 if quick else 5)
    try:
        if only_growth:
            _measure_growth(bench)
        elif only_drivers:
            bench.application(works, sorted(set(round_trips_ms or application.ROUND_TRIPS_MS)))
            if not work_texts and not round_trips_ms:
                bench.drivers()
        elif only_bulk:
            scales = bulk_runs.SCALES[:1] if quick else bulk_runs.SCALES
            bench.bulk(works, sorted(set(round_trips_ms or bulk_runs.ROUND_TRIPS_MS)), scales)
        elif only_busy:
            bench.busy_program()
        elif only_scale:
            _measure_scale(bench, models, agents, agents_per_model)
        else:
            _measure(bench, quick=quick)
        problem = ""
    except BenchError as error:
        problem = str(error)
    _show_progress("")
    # After a failure, the values measured so far are still valid.
    document = bench.document(load)
    applicable = promises.GROWTH_PROMISES if only_growth else () if only_scale or is_comparison else promises.PROMISES
    applicable = (promises.BUSY_PROMISE,) if only_busy else applicable
    verdicts = promises.judge({**document["measures"], **document["ratios"]}, document["skipped"], applicable)
    document["promises"] = [verdict.record() for verdict in verdicts]
    content = (json.dumps(document, indent=2) + "\n").encode()
    is_saved = json_file is None or result_file.save(console, json_file, content)
    console.print()
    if is_comparison:
        tables = bench.markdown(bulk_tables.markdown if only_bulk else application.markdown)
        console.print(tables, markup=False, soft_wrap=True)
    else:
        console.print(table.table(document, verdicts))
    if quick:
        console.print("--quick results are only indicative; use a full run to check the promises")
    for line in table.ending(document, verdicts):
        console.print(line, markup=False)
    if problem:
        console.print(f"bench: {problem}")
    if problem or not is_saved or (check and any(verdict.failed for verdict in verdicts)):
        raise typer.Exit(1)


def _show_progress(line: str) -> None:
    """Replace the progress line on a terminal. A comparison has hundreds of rounds, which its tables summarize."""
    if sys.stderr.isatty():
        width = shutil.get_terminal_size().columns - 1
        print(f"\r\033[K{line[:width]}", end="", file=sys.stderr, flush=True)


def _measure(bench: Bench, *, quick: bool) -> None:
    with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
        folder = Path(name)
        with Cluster(folder) as cluster:
            with Cluster(folder, tls=True) as under_tls:
                bench.tls(cluster, under_tls)
            bench.ours(cluster)
            bench.frozen(cluster, 5 if quick else 25)
            bench.failover(cluster, 2 if quick else 8)
            bench.takeovers(cluster, 2 if quick else 6)
        bench.drivers()
        bench.theirs(folder, ["l"] if quick else ["l", "xl", "l"])
        if quick:
            bench.skipped |= dict.fromkeys((promises.CUT_OFF, promises.GROWTH), "not included in --quick")
        else:
            bench.cut_off()
    if not quick:
        _measure_growth(bench)
    bench.busy_program()


def _measure_growth(bench: Bench) -> None:
    with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
        growth.measure(bench.note, Path(name))


def _measure_scale(bench: Bench, models: int, agents: int, agents_per_model: int) -> None:
    with tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as name:
        scale.measure(bench.note, Path(name), models, agents, agents_per_model)


if __name__ == "__main__":
    app(prog_name="scripts/bench")
