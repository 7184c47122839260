"""A member's process raises its limit on open files, and warns of the limits that it cannot raise."""

import subprocess
import sys

import pytest

from message_facts import has_facts
from system import preloaded

PROGRAM = """
import resource
from dbaccessor.member import process_limits
process_limits.apply()
print(resource.getrlimit(resource.RLIMIT_NOFILE)[0])
"""


@pytest.mark.parametrize(
    ("limits", "open_files", "facts"),
    [
        (["--nofile=1024:4096"], 4096, ()),
        (["--nofile=512:1024"], 1024, ("1024 files", "ulimit -Hn")),
        (["--nofile=4096", f"--as={8 << 30}"], 4096, ("ulimit -v", "8192 MiB", "cgroup")),
        (["--nofile=4096", f"--data={8 << 30}"], 4096, ("ulimit -d", "8192 MiB", "cgroup")),
    ],
)
def test_limits_are_raised_or_reported(limits, open_files, facts):
    line = ["prlimit", *limits, sys.executable, "-c", PROGRAM]

    done = subprocess.run(line, env=preloaded.environment(), capture_output=True, text=True, check=True)

    assert int(done.stdout) == open_files
    assert has_facts(done.stderr, *facts) if facts else not done.stderr
