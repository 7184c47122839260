"""tests/support/plugins/forked_tests.py: forks report the same results as one process, and no test is silently lost."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from message_facts import has_facts
from plugins import forked_tests

CONFTEST = "from plugins.forked_tests import pytest_addoption, pytest_runtestloop\n"
TESTS = """
import os, signal, pytest

@pytest.fixture(scope="module")
def shared():
    print("made once")
    yield os.getpid()
    print("ended")

@pytest.mark.parametrize("word", ["one", "two"])
def test_that_fails(shared, tmp_path, word):
    assert tmp_path.exists() and shared == os.getpid()
    os.system(f"echo It says {word}.")
    assert word == ""

def test_that_passes(shared):
    pass
"""
ENDS = """
import os

def test_that_ends_its_process():
    os._exit(7)

def test_that_is_left_out():
    pass
"""


def test_forks_report_like_one_process_and_a_dead_fork_fails_its_test(tmp_path: Path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    for name, text in (("a", TESTS), ("b", TESTS), ("ends", ENDS)):
        (tmp_path / f"test_{name}.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "--forks=2", "-c", "/dev/null", "--rootdir", str(tmp_path), "-rA"]
    path = str(Path(forked_tests.__file__).parents[1])
    plain = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": path, "COLUMNS": "200"}

    ran = subprocess.run([*command, str(tmp_path)], capture_output=True, text=True, timeout=60, cwd=tmp_path, env=plain)

    assert ran.returncode == 1
    assert "5 failed, 2 passed" in ran.stdout, ran.stdout + ran.stderr
    assert has_facts(ran.stdout, "ended with 7", "left out")
    failed = ran.stdout.partition("short test summary")[0].split("test_that_fails[")[1:]
    assert sorted(part[:3] for part in failed) == ["one", "one", "two", "two"]
    for part in failed:
        assert [line for line in part.splitlines() if line.startswith("It says")] == [f"It says {part[:3]}."]
    assert ran.stdout.count("made once") == 2
