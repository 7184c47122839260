"""scripts/test fails if a test fails, and shows why."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import testrun

ROOT = Path(__file__).parents[2]
TOX_INI = """
[tox]
env_list = unit, lint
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


@pytest.mark.long
@pytest.mark.parametrize("arguments", [[], ["-e", "unit"]], ids=["all environments", "one environment"])
def test_a_failed_test_fails_the_run(tmp_path: Path, arguments: list[str]):
    (tmp_path / "tox.ini").write_text(TOX_INI.format(python=sys.executable))
    (tmp_path / "test_two.py").write_text("def test_good(): pass\n\ndef test_bad(): assert False, 'the reason'\n")
    command = [sys.executable, ROOT / "tools" / "testrun.py", *arguments]

    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)

    assert ran.returncode == 1, ran.stdout + ran.stderr
    assert "test_bad" in ran.stdout
    assert "the reason" in ran.stdout


def test_summary_counts_each_reason_for_a_skip(tmp_path, monkeypatch, capsys):
    def follow(_):
        (testrun.JUNIT / "unit.xml").write_text("""<testsuites><testsuite tests="4" skipped="3"><testcase/>
            <testcase><skipped message="collection skipped">('a.py', 1, 'Skipped: needs git')</skipped></testcase>
            <testcase><skipped message="needs root"/></testcase>
            <testcase><skipped message="needs root"/></testcase>
        </testsuite></testsuites>""")
        return 0, [testrun.Environment(name, "passed", 1) for name in ("lint", "unit")]

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(testrun, "follow", follow)

    testrun.main([])

    summary = capsys.readouterr().out
    assert "2 skipped: needs root\n1 skipped: needs git\n" in summary
    assert summary.endswith("1 passed, 0 failed, 3 skipped\n")
