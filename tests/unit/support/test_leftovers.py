"""tests/functional/conftest.py: resources that a failed test leaks do not make the next test fail."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

FUNCTIONAL = Path(__file__).parents[2] / "functional"
# pytest treats its own failures differently from other exceptions.
TESTS = """
import gc, pytest, socket

def test_that_fails():
    left_open = socket.socket()
    assert False

def test_after_it():
    gc.collect()

def test_that_fails_on_its_own_word():
    left_open = socket.socket()
    pytest.fail("so it says")

def test_after_that():
    gc.collect()
"""


@pytest.mark.parametrize(("freed", "outcome"), [(True, "2 failed, 2 passed"), (False, "4 failed")])
def test_leak_in_a_failed_test_does_not_fail_the_next(tmp_path: Path, freed: bool, outcome: str):
    (tmp_path / "test_four.py").write_text(TESTS)
    if freed:
        shutil.copy(FUNCTIONAL / "conftest.py", tmp_path)

    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-c", "/dev/null", "--rootdir", str(tmp_path)]
    # Disable third-party plugins, which take longer to load than the tests take to run.
    plain = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    ran = subprocess.run([*command, str(tmp_path)], capture_output=True, text=True, timeout=60, cwd=tmp_path, env=plain)

    assert outcome in ran.stdout, ran.stdout + ran.stderr
