"""Run tox for scripts/test, and report the progress, the time and the tests of each environment.

All output is written to build/test.log as it arrives, and a failed environment's output is also printed. If only one
environment is named, tox writes directly to the terminal.
"""

from __future__ import annotations

import argparse
import collections
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO
from xml.etree import ElementTree

LOG = Path("build/test.log")
JUNIT = Path("build/junit")  # tox.ini has pytest write ENVIRONMENT.xml there.
TOX = Path(sys.executable).with_name("tox")

POLL_SECONDS = 0.2
# How often a long-running environment reports its progress: on a terminal, by rewriting one line, and in a CI log.
TERMINAL_SECONDS = 1
LOG_SECONDS = 60
_ERROR_LENGTH = 400

# tox prints "unit: commands[0]> …" first, and then "unit: OK ✔ in 7 seconds". The last environment's result only
# appears in the summary: "  unit: OK (7 seconds)".
_BEGINS = re.compile(r"([\w.-]+): (?:install_\w+|freeze|commands\w*\[0\])> ")
_ENDS = re.compile(r" *([\w.-]+): (OK|SKIP|FAIL)\b")
_PERCENT = re.compile(r"\[ *(\d+)%\]$")


@dataclass(frozen=True)
class Tests:
    passed: int = 0
    failed: int = 0
    skipped: int = 0

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"


@dataclass(frozen=True)
class Environment:
    name: str
    outcome: str
    seconds: float


class Progress:
    """Turns tox's output into a line for the beginning and the end of each environment.

    `ended` lists the environments that have finished. A failed environment's output is printed in full. tox may start
    the next environment before it prints the previous one's result.
    """

    def __init__(self, write: Callable[[str], object], terminal: bool, now: Callable[[], float]) -> None:
        self.ended: list[Environment] = []
        self._write = write
        self._terminal = terminal
        self._now = now
        self._name = ""  # The most recently started environment, while it is running.
        self._start_times: dict[str, float] = {}  # The start times of the environments that have no result yet.
        self._output: dict[str, list[str]] = {}
        self._last_report = 0.0
        self._percent = ""

    def line(self, text: str) -> None:
        if (start_match := _BEGINS.match(text)) and start_match[1] not in self._start_times:
            self._name, self._percent = start_match[1], ""
            self._start_times[self._name] = self._last_report = self._now()
            self._output[self._name] = []
            self._report(self._name, "begins")
        end_match = _ENDS.match(text)
        name = end_match[1] if end_match and end_match[1] in self._start_times else self._name
        if name:
            self._output[name].append(text)
        if percent := _PERCENT.search(text):
            self._percent = f", {percent[1]} %"
        if end_match and end_match[1] in self._start_times:
            self._end(name, {"OK": "passed", "SKIP": "skipped", "FAIL": "FAILED"}[end_match[2]])

    def tick(self) -> None:
        """Report the current environment's progress, if a report is due."""
        if self._name and self._now() - self._last_report >= (TERMINAL_SECONDS if self._terminal else LOG_SECONDS):
            self._last_report = self._now()
            self._report(
                self._name, f"running for {duration(self._last_report - self._start_times[self._name])}{self._percent}"
            )

    def _end(self, name: str, outcome: str) -> None:
        seconds = self._now() - self._start_times.pop(name)
        output = self._output.pop(name)
        self.ended.append(Environment(name, outcome, seconds))
        self._report(name, f"{outcome} in {duration(seconds)}")
        if self._terminal:
            self._write("\n")
        if outcome == "FAILED":
            self._write("".join(["\n", *output, "\n"]))
        if name == self._name:
            self._name = ""

    def _report(self, name: str, text: str) -> None:
        self._write(f"\r\033[K{name:<16}{text}" if self._terminal else f"{name:<16}{text}\n")


def duration(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def tests_of(environment: Environment) -> Tests | None:
    """Return pytest's counts, or None if no tests ran."""
    report = JUNIT / f"{environment.name}.xml"
    suite = ElementTree.parse(report).find("testsuite") if report.exists() else None
    if suite is None:
        return None
    ran, failures, errors, skipped = (int(suite.get(name, 0)) for name in ("tests", "failures", "errors", "skipped"))
    return Tests(ran - failures - errors - skipped, failures + errors, skipped)


def failures(environment: Environment) -> list[str]:
    """Return a line for each failed test, with the start of its error. CI systems often keep only the end of a log."""
    report = JUNIT / f"{environment.name}.xml"
    cases = ElementTree.parse(report).iter("testcase") if report.exists() else ()
    return [
        f"{case.get('classname')}::{case.get('name')} - {' '.join(problem.get('message', '').split())[:_ERROR_LENGTH]}"
        for case in cases
        for problem in (*case.findall("failure"), *case.findall("error"))
    ]


def skip_reasons(ran: Sequence[Environment]) -> list[str]:
    """Return a line for each reason why tests were skipped, with their number. The most frequent comes first."""
    reports = filter(Path.exists, (JUNIT / f"{environment.name}.xml" for environment in ran))
    counts = collections.Counter(_reason(s) for report in reports for s in ElementTree.parse(report).iter("skipped"))
    return [f"{count} skipped: {reason}" for reason, count in counts.most_common()]


def _reason(skipped: ElementTree.Element) -> str:
    reason = skipped.get("message", "")
    if reason == "collection skipped":  # For a whole module, the text is a tuple of file, line and reason.
        reason = (skipped.text or "").partition("Skipped: ")[2][:-2]
    return " ".join(reason.split())


def total(ran: Sequence[Environment]) -> Tests:
    """Add up all tests. An environment that failed without a failed test, as lint does, counts as one."""
    tests = [tests_of(environment) or Tests() for environment in ran]
    return Tests(
        passed=sum(counts.passed for counts in tests),
        failed=sum(max(t.failed, e.outcome == "FAILED") for t, e in zip(tests, ran, strict=True)),
        skipped=sum(counts.skipped for counts in tests),
    )


def table(ran: Sequence[Environment]) -> str:
    lines = [f"{'':25}{'passed':>8}{'failed':>8}{'skipped':>9}{'time':>14}"]
    for environment in ran:
        tests = tests_of(environment)
        passed, failed, skipped = (tests.passed, tests.failed, tests.skipped) if tests else ("", "", "")
        lines.append(
            f"{environment.name:<16}{environment.outcome:<9}"
            f"{passed:>8}{failed:>8}{skipped:>9}{duration(environment.seconds):>14}"
        )
    return "\n".join(lines)


def only_environment(arguments: Sequence[str]) -> str | None:
    """Return the environment that tox's arguments name, or None unless there is exactly one."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("-e", default="")
    options = arguments[: arguments.index("--")] if "--" in arguments else arguments
    name: str = parser.parse_known_args(options)[0].e
    return name if name and name != "ALL" and "," not in name else None


def start(arguments: Sequence[str], output: IO[bytes] | None = None) -> subprocess.Popen[bytes]:
    # Ctrl-C reaches tox directly, which then stops its tests cleanly. A cancelled job is stopped in the same way.
    # Install the handler before starting tox, which would otherwise inherit an ignored SIGINT, as in a shell's
    # background job.
    signal.signal(signal.SIGINT, lambda *_: None)
    tox = subprocess.Popen([TOX, "run", *arguments], stdout=output, stderr=output)
    signal.signal(signal.SIGTERM, lambda *_: tox.send_signal(signal.SIGINT))
    return tox


def follow(arguments: Sequence[str]) -> tuple[int, list[Environment]]:
    """Run tox with its output in the log, show its progress, and return its exit status and the environments."""
    with LOG.open("wb") as log:
        tox = start(arguments, log)
    progress = Progress(lambda text: print(text, end="", flush=True), sys.stdout.isatty(), time.monotonic)
    with LOG.open(errors="replace") as log:
        line, running = "", True
        while running:
            running = tox.poll() is None  # Check before the final read, so that no output is missed.
            while chunk := log.readline():
                line += chunk
                if line.endswith("\n"):
                    progress.line(line)
                    line = ""
            progress.tick()
            time.sleep(POLL_SECONDS if running else 0)
    if not progress.ended:
        print(LOG.read_text(errors="replace"), end="")
    return tox.returncode, progress.ended


def main(arguments: Sequence[str]) -> int:
    JUNIT.mkdir(parents=True, exist_ok=True)
    for old in JUNIT.glob("*.xml"):
        old.unlink()
    start_time = time.monotonic()
    if name := only_environment(arguments):
        status = start(arguments).wait()
        ran = [Environment(name, "FAILED" if status else "passed", time.monotonic() - start_time)]
    else:
        print(f"Output of all environments: {LOG}\n", flush=True)
        status, ran = follow(arguments)
    if not ran:  # tox has already printed the reason.
        return status
    print(f"\n{table(ran)}\n" if len(ran) > 1 else "")
    print("".join(f"{line}\n" for line in skip_reasons(ran)), end="")
    if failed := [environment.name for environment in ran if environment.outcome == "FAILED"]:
        print("".join(f"{line}\n" for environment in ran for line in failures(environment)), end="")
        print(f"FAILED: {', '.join(failed)}")
    print(f"{len(ran)} environment{'s' * (len(ran) != 1)} in {duration(time.monotonic() - start_time)}")
    print(total(ran))
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
