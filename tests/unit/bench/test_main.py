"""A benchmark run from end to end, with fake members and a fake etcd."""

from __future__ import annotations

import contextlib
import io
import itertools
import json
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from rich.console import Console
from typer.testing import CliRunner

from bench import __main__ as command
from bench import busy_program, etcd, promises, table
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
        self.stolen = {"long_per_s": 4.0, "lost_percent": 2.5, "others_percent": 60.0}


class Members:
    """Stands in for bench.cluster.Cluster."""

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
    """Everything costs as much for each MB, at every size."""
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
    monkeypatch.setattr(command.wakeups, "none_asleep", contextlib.nullcontext)
    monkeypatch.setattr(command.wakeups, "echo", lambda seconds: numbers.member)
    monkeypatch.setattr(command.pace, "work_ms", lambda: 0.5)
    monkeypatch.setattr(command.steal, "measure", lambda seconds: numbers.stolen)
    monkeypatch.setattr(command.cutoff, "available", lambda: None)
    monkeypatch.setattr(command.cutoff, "measure", lambda: (2.0, numbers.cut_off))
    monkeypatch.setattr(command.growth, "measure", lambda note, folder: grow(numbers, note))
    monkeypatch.setattr(comparison, "measure", lambda note, *_: compare_drivers(numbers, note))
    monkeypatch.setattr(busy_program, "measure", lambda note, *_: keep_busy(numbers, note))
    monkeypatch.setattr(etcd, "available", lambda: None)
    monkeypatch.setattr(etcd, "Etcd", lambda folder: contextlib.nullcontext(Theirs()))
    return numbers


def run(folder: Path, *words: str, columns: int = 300) -> tuple[int, dict[str, Any], str]:
    """Return the exit code, the document and what was printed."""
    done = CliRunner(env={"COLUMNS": str(columns)}).invoke(command.app, [*words, "--json", str(folder / "out.json")])
    return done.exit_code, json.loads((folder / "out.json").read_text()), done.output


def outcomes(document: dict[str, Any]) -> dict[str, str]:
    return {record["of"]: record["outcome"] for record in document["promises"]}


def test_full_run_measures_and_meets_every_promise(said: Said, tmp_path: Path):
    code, document, printed = run(tmp_path, "--check")

    assert code == 0, printed
    assert outcomes(document) == {promise.of: "met" for promise in promises.PROMISES}
    assert "20 of 20 promises met" in printed
    assert "not met" not in printed.lower()
    assert "proves little" not in printed


def test_a_file_without_a_folder_is_refused_before_anything_is_measured(said: Said, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(command, "Bench", None)  # Beginning to measure would fail here.

    done = CliRunner().invoke(command.app, ["--json", str(tmp_path / "gone" / "out.json")])

    assert done.exit_code == 2
    assert done.output.endswith(f"its folder does not exist. Make it: mkdir -p {tmp_path}/gone\n")


def test_unwritable_json_file_still_prints_the_results(said: Said, tmp_path: Path, monkeypatch):
    folder = tmp_path / "results"
    folder.mkdir()
    monkeypatch.setattr(command.growth, "measure", lambda note, data: (grow(said, note), folder.rmdir()))

    done = CliRunner().invoke(command.app, ["--growth", "--json", str(folder / "out.json")])

    assert done.exit_code == 1
    assert "out.json is not written: No such file or directory" in done.output
    assert "8 of 8 promises met" in done.output


def test_broken_promise_fails_the_run_only_with_check(said: Said, tmp_path: Path):
    said.member["p99_ms"] = 0.7

    for words, expected in (((), 0), (("--check",), 1)):
        code, document, printed = run(tmp_path, *words)
        assert code == expected
        assert outcomes(document)["linearizable read on the leader, p99 / a fixed piece of work"] == "not met"
        assert "NOT MET" in printed
        assert "not met: Reads on the leader" in printed
        assert printed.endswith("it was 1.4\n")


def test_a_slow_machine_breaks_no_promise_on_reads(said: Said, tmp_path: Path, monkeypatch):
    said.member["p99_ms"] = 0.7
    monkeypatch.setattr(command.pace, "work_ms", lambda: 1.0)

    found = outcomes(run(tmp_path)[1])

    assert found["linearizable read on the leader, p99 / a fixed piece of work"] == "met"


def test_check_passes_and_names_promises_skipped_without_etcd(said: Said, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(etcd, "available", lambda: "etcd is not here")

    code, document, printed = run(tmp_path, "--check")

    assert code == 0
    assert list(outcomes(document).values()).count("not measured") == 2
    assert "not measured: Group commit, and etcd, 64 callers / etcd's 500\n" in printed
    assert printed.endswith("; etcd is not here\n")


def test_check_fails_for_a_measure_missing_without_a_reason(said: Said, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(command.Bench, "frozen", lambda *_: None)

    code, _, printed = run(tmp_path, "--check")

    assert code == 1
    assert "frozen, while / before\n  promised: at most 2 times; nothing says why" in printed


def test_quick_check_warns_that_one_round_proves_little(said: Said, tmp_path: Path):
    code, document, printed = run(tmp_path, "--check", "--quick")

    assert code == 0, printed
    assert outcomes(document)["group commit at 256 / etcd's puts by 1000 clients"] == "not measured"
    assert "one short round proves little" in printed
    said.member["gap_ms"] = 400.0
    code, _, printed = run(tmp_path, "--check", "--quick")
    assert code == 1
    assert "one short round proves little" in printed


def test_growth_can_be_measured_and_checked_alone(said: Said, tmp_path: Path):
    code, document, printed = run(tmp_path, "--growth", "--check")

    assert code == 0, printed
    assert outcomes(document) == {promise.of: "met" for promise in promises.GROWTH_PROMISES}
    assert {name.partition(" ")[0].strip(",") for name in document["measures"]} == {"join", "backup", "restore"}
    said.pause_ms = 1000
    assert run(tmp_path, "--growth", "--check")[0] == 1


def test_a_busy_program_can_be_measured_and_checked_alone(said: Said, tmp_path: Path):
    code, document, _ = run(tmp_path, "--busy", "--check")

    assert (code, outcomes(document)) == (0, {busy_program.RATIO: "met"})
    said.busy_ms = 16.0
    assert run(tmp_path, "--busy", "--check")[0] == 1


def test_steal_is_measured_before_and_after_the_run(said: Said, tmp_path: Path):
    _, document, _ = run(tmp_path)

    measures = document["measures"]
    assert measures["steal and jitter, gaps over 0.2 ms on each processor, per s"]["rounds"] == [4, 4]
    assert measures["steal and jitter, time in gaps over 0.05 ms, %"]["rounds"] == [2.5, 2.5]
    assert measures["time that other programs had, %"]["rounds"] == [60, 60]


def test_cut_off_peer_is_judged_or_skipped_with_a_reason(said: Said, tmp_path: Path, monkeypatch):
    of = "one cut off peer, p50 while / before"
    said.cut_off = 4.1
    code, document, _ = run(tmp_path, "--check")
    assert (code, document["ratios"][of]["median"], outcomes(document)[of]) == (1, 2.05, "not met")

    monkeypatch.setattr(command.cutoff, "available", lambda: "not root")
    code, document, printed = run(tmp_path, "--check")
    assert (code, outcomes(document)[of]) == (0, "not measured")
    assert "a peer that is cut off was left out: not root" in printed


def test_every_measure_has_a_short_name_and_the_table_fits_into_80_columns(said: Said, tmp_path: Path):
    said.member["per_s"] = said.puts = 123456.7
    _, document, printed = run(tmp_path, columns=80)

    names = {name for below in table.HEADINGS.values() for name in below}
    assert {*document["measures"], *document["ratios"]} <= names
    assert "…" not in printed
    shown = printed[printed.index("This machine") :].splitlines()
    assert sum(line.startswith("  ") for line in shown) == len(document["measures"]) + len(document["ratios"])
    assert max(map(len, shown)) <= 80


def test_drivers_run_prints_the_tables_of_the_manual(said: Said, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def measure(note: Callable[[str, float], None], *_: object) -> dict[str, str]:
        for ours, theirs in ((400, 1000), (50, 100), (600, 2000)):
            note(application.name("16 writers' transactions, 300 tables", "dbaccessor"), ours)
            note(application.name("16 writers' transactions, 300 tables", "psycopg"), theirs)
        return {}

    monkeypatch.setattr(application, "measure", measure)
    said.member["per_s"] = 1500

    code, _, printed = run(tmp_path, "--drivers", columns=60)

    assert code == 0
    assert "| 16 writers' transactions, 300 tables | 400 | 1,000 | 0.40 | 0.30 to 0.50 |" in printed.splitlines()
    assert "| DB-API | 1,500 | 1,500 |" in printed.splitlines()


def test_scale_run_measures_only_many_models(said: Said, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    names = table.HEADINGS["Three controllers with many models"]
    monkeypatch.setattr(command.scale, "measure", lambda note, _, models, *__: [note(name, models) for name in names])

    code, document, printed = run(tmp_path, "--scale", "--models", "7", "--check", columns=80)

    assert (code, document["promises"]) == (0, [])
    assert document["measures"].keys() == names.keys()
    assert "…" not in printed


def test_measure_without_a_short_name_shows_its_full_name():
    spread = {"median": 1.0, "min": 1.0, "max": 1.0}
    console = Console(width=80, file=io.StringIO())

    console.print(table.table({"measures": {"quite new, ms": spread}, "ratios": {}}, []))

    assert "quite new, ms" in cast(io.StringIO, console.file).getvalue()
