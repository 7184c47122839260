"""What scripts/test shows of a run of tox."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import testrun

ROOT = Path(__file__).parents[2]
TOX_INI = """
[tox]
env_list = lint, unit
[testenv]
skip_install = true
no_package = true
allowlist_externals = *
# Without the plugins that other tools have brought along: they take longer than the tests.
set_env = PYTEST_DISABLE_PLUGIN_AUTOLOAD = 1
[testenv:lint]
commands = echo clean
[testenv:unit]
commands = {python} -m pytest -c /dev/null --junit-xml={{tox_root}}/build/junit/{{env_name}}.xml {{tox_root}}
"""


class Screen:
    """Shows the progress of tox's lines at moments that the test chooses."""

    def __init__(self, terminal: bool = False) -> None:
        self.text = ""
        self.now = 100.0
        self.progress = testrun.Progress(self._write, terminal, lambda: self.now)

    def _write(self, text: str) -> None:
        self.text += text

    def after(self, seconds: float, *lines: str) -> None:
        self.now += seconds
        for line in lines:
            self.progress.line(f"{line}\n")
        self.progress.tick()


def test_an_environment_that_passes_shows_its_beginning_and_its_end_alone():
    screen = Screen()

    screen.after(0, "charmlint: install_deps> python -m pip install charmlint", "charmlint: commands[0]> charmlint .")
    screen.after(7.4, "Found 3 issues", "charmlint: OK ✔ in 7.4 seconds", "unit: commands[0]> pytest")
    screen.after(123, "  charmlint: OK (7.40 seconds)", "  unit: OK (123.00 seconds)", "  congratulations :)")

    assert [" ".join(line.split()) for line in screen.text.splitlines()] == [
        "charmlint begins",
        "charmlint passed in 7 s",
        "unit begins",
        "unit passed in 2 min 3 s",
    ]


def test_the_output_of_an_environment_that_fails_is_shown_as_a_whole():
    screen = Screen()
    said = ["unit: commands[0]> pytest", "E   assert 1 == 2", "= 1 failed in 0.1s =", "unit: FAIL ✖ in 1 second"]

    screen.after(0, "lint: commands[0]> ruff check", "All checks passed!", "lint: OK ✔ in 1 second", *said)

    assert "\n".join(said) in screen.text
    assert "All checks passed!" not in screen.text
    assert [(e.name, e.outcome) for e in screen.progress.ended] == [("lint", "passed"), ("unit", "FAILED")]


def test_an_environment_may_begin_before_the_result_of_the_last_one_is_printed():
    screen = Screen()

    screen.after(0, "lint: commands[0]> ruff check", "E501 Line too long")
    screen.after(2, "unit: commands[0]> pytest", "lint: FAIL ✖ in 2 seconds", "= 1 failed in 0.1s =")
    screen.after(3, "unit: FAIL ✖ in 3 seconds")

    assert [(e.name, e.outcome, e.seconds) for e in screen.progress.ended] == [
        ("lint", "FAILED", 2),
        ("unit", "FAILED", 3),
    ]
    of_lint, of_unit = screen.text.split("lint: FAIL")
    assert "Line too long" in of_lint
    assert "1 failed" in of_unit


def test_a_long_environment_says_in_a_log_once_a_minute_how_far_it_is():
    screen = Screen()

    screen.after(0, "unit: commands[0]> pytest")
    for _ in range(130):
        screen.after(1, f"{'.' * 72} [  9%]")

    assert [line.split(maxsplit=1)[1] for line in screen.text.splitlines()] == [
        "begins",
        "runs for 1 min 0 s, 9 %",
        "runs for 2 min 0 s, 9 %",
    ]


def test_a_terminal_has_one_line_for_each_environment():
    screen = Screen(terminal=True)

    screen.after(0, "unit: commands[0]> pytest")
    screen.after(1)
    screen.after(1, "unit: OK ✔ in 2 seconds")

    assert screen.text.count("\n") == 1
    assert screen.text.count("\r") == 3


@pytest.mark.parametrize(
    ("arguments", "name"),
    [
        ("-e unit", "unit"),
        ("-eunit", "unit"),
        ("-v -e unit -- -k conf", "unit"),
        ("-e lint,unit", None),
        ("-e ALL", None),
        ("", None),
        ("-- -e unit", None),
    ],
)
def test_an_environment_that_is_named_alone_is_watched(arguments: str, name: str | None):
    assert testrun.only_environment(arguments.split()) == name


@pytest.mark.long
def test_a_run_ends_with_the_times_and_the_sum_of_all_tests(tmp_path: Path):
    (tmp_path / "tox.ini").write_text(TOX_INI.format(python=sys.executable))
    (tmp_path / "test_two.py").write_text("def test_good(): pass\n\ndef test_bad(): assert False, 'the reason'\n")

    ran = subprocess.run(
        [sys.executable, ROOT / "tools" / "testrun.py"], cwd=tmp_path, capture_output=True, text=True, timeout=60
    )

    assert ran.returncode == 1, ran.stdout + ran.stderr
    assert "the reason" in ran.stdout
    assert "clean" not in ran.stdout
    *_, named, failed, time_taken, tests = ran.stdout.splitlines()
    assert named.startswith("test_two::test_bad - AssertionError: the reason")
    assert (failed, tests) == ("FAILED: unit", "1 passed, 1 failed, 0 skipped")
    assert time_taken.startswith("2 environments in ")
