"""Running an operation in its own thread."""

import subprocess
import sys

import pytest

FINALIZER = """
from dbaccessor.client.sync import shield

class Store:
    def __del__(self):
        print(shield.run(lambda: 7))

store = Store()
"""


@pytest.mark.skipif("_coverage_probe" in sys.modules, reason="under the probe, the finalizer prints nothing")
def test_a_step_runs_while_the_interpreter_exits():
    assert subprocess.check_output([sys.executable, "-c", FINALIZER], timeout=30) == b"7\n"
