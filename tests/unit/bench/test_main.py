"""The figures and verdicts of a benchmark run, with fake members and a fake etcd."""

from __future__ import annotations

import contextlib
import itertools
import json
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from bench import __main__ as command
from bench import busy_program, etcd, promises
from bench.bulk import runs
from bench.drivers import application, comparison


class Said:
    """The numbers that the fake members and the fake etcd return."""

    def __init__(self) -> None:
        self.member: dict[str, Any] = {
            "per_s": 3000.0,
            "p50_ms": 0.2,
            "p99_ms": 0.4,
            "gap_ms": 50.0,
            "seconds": 5.0,
            "roles": dict.fromkeys("012", "voter"),
        }
        self.puts = 3000.0
        self.cut_off = 2.5
        self.pause_ms = 200.0
        self.busy_ms = 11.0


class Members:
    """A fake bench.cluster.Cluster."""

    def __init__(self, said: Said) -> None:
        self._said = said
        self._leader = 0

    def ask(self, n: int, **order: Any) -> dict[str, Any]:
        return {**self._said.member, "at": time.monotonic()}

    def ask_all(self, orders: dict[int, dict[str, Any]]) -> dict[int, dict[str, Any]]:
        return {n: self.ask(n, **order) for n, order in orders.items()}

    def tell(self, orders: dict[int, dict[str, Any]]) -> None:
        pass

    def answer(self, n: int) -> dict[str, Any]:
        return self.ask(n)

    def leader(self, asked: int = 0) -> int:
        return self._leader

    def signal(self, n: int, number: int) -> None:
        pass

    def catch_up(self, leader: int) -> float:
        return 0.5

    start = kill = stop = settle = ask


def grow(said: Said, note: Callable[[str, float], None]) -> None:
    """Report the same cost per MB at every size."""
    for megabytes in (10, 100, 1000):
        for name in ("join", "backup", "restore"):
            note(f"{name} at {megabytes} MB, s", megabytes / 10)
            note(f"{name} at {megabytes} MB, memory in MB", megabytes * 2)
        for name in ("join", "backup"):
            note(f"{name}, longest pause of small writes, ms", said.pause_ms)


def compare_drivers(said: Said, note: Callable[[str, float], None]) -> dict[str, str]:
    for work, driver in itertools.product(comparison.WORK, comparison.DRIVERS):
        note(comparison.name(work, driver), said.member["per_s"])
    return {}


def keep_busy(said: Said, note: Callable[[str, float], None]) -> None:
    note(busy_program.INSIDE, said.busy_ms)
    note(busy_program.BESIDE, 10.0)


@pytest.fixture
def said(monkeypatch: pytest.MonkeyPatch) -> Said:
    numbers = Said()

    class Theirs:
        def puts_per_second(self, load: str) -> float:
            return numbers.puts

    monkeypatch.setattr(command, "Cluster", lambda folder, tls=False: contextlib.nullcontext(Members(numbers)))
    monkeypatch.setattr(command, "time", SimpleNamespace(monotonic=time.monotonic, sleep=lambda seconds: None))
    monkeypatch.setattr(command.pace, "work_ms", lambda: 0.5)
    monkeypatch.setattr(command.cutoff, "available", lambda: None)
    monkeypatch.setattr(command.cutoff, "measure", lambda: (2.0, numbers.cut_off))
    monkeypatch.setattr(command.growth, "measure", lambda note, folder: grow(numbers, note))
    monkeypatch.setattr(comparison, "measure", lambda note, *_: compare_drivers(numbers, note))
    monkeypatch.setattr(busy_program, "measure", lambda note, *_: keep_busy(numbers, note))
    monkeypatch.setattr(etcd, "available", lambda: None)
    monkeypatch.setattr(etcd, "Etcd", lambda folder: contextlib.nullcontext(Theirs()))
    return numbers


def run(folder: Path, *words: str) -> tuple[int, dict[str, Any]]:
    """Return the exit code and the document."""
    done = CliRunner().invoke(command.app, [*words, "--json", str(folder / "out.json")])
    return done.exit_code, json.loads((folder / "out.json").read_text())


def outcomes(document: dict[str, Any]) -> dict[str, str]:
    return {record["of"]: record["outcome"] for record in document["promises"]}


def test_full_run_measures_and_meets_every_promise(said: Said, tmp_path: Path):
    code, document = run(tmp_path, "--check")

    assert code == 0
    assert outcomes(document) == {promise.of: "met" for promise in promises.PROMISES}


def test_broken_promise_fails_the_run_only_with_check(said: Said, tmp_path: Path):
    said.member["p99_ms"] = 0.7

    for words, expected in (((), 0), (("--check",), 1)):
        code, document = run(tmp_path, *words)
        assert code == expected
        assert outcomes(document)["linearizable read on the leader, p99 / a fixed piece of work"] == "not met"


def test_a_slow_machine_breaks_no_promise_on_reads(said: Said, tmp_path: Path, monkeypatch):
    said.member["p99_ms"] = 0.7
    monkeypatch.setattr(command.pace, "work_ms", lambda: 1.0)

    found = outcomes(run(tmp_path)[1])

    assert found["linearizable read on the leader, p99 / a fixed piece of work"] == "met"


def test_check_passes_without_the_promises_that_need_etcd(said: Said, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(etcd, "available", lambda: "etcd is not here")

    code, document = run(tmp_path, "--check")

    assert code == 0
    assert list(outcomes(document).values()).count("not measured") == 2


def test_check_fails_for_a_measure_missing_without_a_reason(said: Said, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(command.Bench, "frozen", lambda *_: None)

    code, document = run(tmp_path, "--check")

    assert (code, outcomes(document)["one frozen peer, p50 while / before"]) == (1, "not measured")


def test_growth_can_be_measured_and_checked_alone(said: Said, tmp_path: Path):
    code, document = run(tmp_path, "--growth", "--check")

    assert code == 0
    assert outcomes(document) == {promise.of: "met" for promise in promises.GROWTH_PROMISES}
    said.pause_ms = 1000
    assert run(tmp_path, "--growth", "--check")[0] == 1


def test_a_busy_program_can_be_measured_and_checked_alone(said: Said, tmp_path: Path):
    code, document = run(tmp_path, "--busy", "--check")

    assert (code, outcomes(document)) == (0, {busy_program.RATIO: "met"})
    said.busy_ms = 16.0
    assert run(tmp_path, "--busy", "--check")[0] == 1


def test_cut_off_peer_is_judged_or_skipped_with_a_reason(said: Said, tmp_path: Path, monkeypatch):
    of = "one cut off peer, p50 while / before"
    said.cut_off = 4.1
    code, document = run(tmp_path, "--check")
    assert (code, document["ratios"][of]["median"], outcomes(document)[of]) == (1, 2.05, "not met")

    monkeypatch.setattr(command.cutoff, "available", lambda: "not root")
    code, document = run(tmp_path, "--check")
    assert (code, outcomes(document)[of]) == (0, "not measured")


def test_multiples_of_psycopg_pair_the_rounds_of_one_round_trip(said: Said, tmp_path: Path, monkeypatch):
    rounds = {0: [(400, 1000), (50, 100), (600, 2000)], 2: [(30, 10)]}

    def measure(note: Callable[[str, float], None], folder: Path, plan: application.Plan) -> dict[str, str]:
        for work, round_trip_ms in itertools.product(plan.works, plan.round_trips_ms):
            for ours, theirs in rounds[round_trip_ms]:
                note(application.name(work, round_trip_ms, "dbaccessor"), ours)
                note(application.name(work, round_trip_ms, "psycopg"), theirs)
        return {}

    monkeypatch.setattr(application, "measure", measure)

    _, document = run(tmp_path, "--drivers", "--work", "50 statements", "--round-trip", "0", "--round-trip", "2")

    assert document["ratios"] == {
        "transaction of 50 statements, dbaccessor / psycopg": {"median": 0.4, "min": 0.3, "max": 0.5},
        "transaction of 50 statements, at 2 ms, dbaccessor / psycopg": {"median": 3, "min": 3, "max": 3},
    }


def test_bulk_table_marks_the_ratios_that_miss_the_round_trips_target(monkeypatch: pytest.MonkeyPatch):
    seconds = {"psycopg": (0.1, 1), runs.LOCAL: (0.05, 1.5), runs.REMOTE: (0.3, 3)}

    def measure(note: Callable[[str, float], None], folder: Path, plan: runs.Plan) -> dict[str, str]:
        for work, round_trip_ms, side in itertools.product(plan.works, plan.round_trips_ms, seconds):
            note(application.round_trip_name(round_trip_ms), round_trip_ms)
            for scale, value in zip(plan.scales, seconds[side], strict=True):
                note(runs.name(work, scale, round_trip_ms, side), value)
        return {}

    monkeypatch.setattr(runs, "measure", measure)

    done = CliRunner().invoke(command.app, ["--bulk", "--work", "UPDATE, asyncio"])

    assert [line for line in done.output.splitlines() if line.startswith("| executemany")] == [
        "| executemany UPDATE, asyncio | 3,000 rows | 100 / 1,000 | 0.50 / 1.50 | **3.00** / **3.00** | 2 | 30.0 |",
        "| executemany UPDATE, asyncio | 3,000 rows | 100 / 1,000 | 0.50 / **1.50** | **3.00** / **3.00** | 1 | 30.0 |",
    ]


@pytest.mark.parametrize(("round_trip_ms", "is_skipped"), [("0", False), ("2", True)])
def test_large_transaction_is_reported_as_skipped_with_added_latency(
    monkeypatch: pytest.MonkeyPatch, round_trip_ms: str, is_skipped: bool
):
    monkeypatch.setattr(application, "measure", lambda *_: {})

    done = CliRunner().invoke(command.app, ["--drivers", "--work", "32 MiB", "--round-trip", round_trip_ms])

    assert done.exit_code == 0
    assert ("skipped one 32 MiB transaction" in done.output) == is_skipped
