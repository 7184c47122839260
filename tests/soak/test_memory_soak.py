"""Three members stay within the memory that docs/how-to/sizing.md advises. None is killed, and no row is lost."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

from plugins import capabilities
from system import memory_limit

SECONDS = float(os.environ.get("HA_CONTROLLER_MEMORY_SECONDS", "1200"))
# The last round is completed, also on a busy machine.
OVERTIME_SECONDS = 1800
NAMESPACES = ("unshare", "--net", "--pid", "--mount-proc", "--kill-child")


def advised_mib(data_bytes, transaction_bytes):
    return 512 + ((3 * data_bytes + 5 * transaction_bytes) >> 20)


@pytest.mark.needs("namespaces", "tc")
@pytest.mark.timeout(SECONDS + OVERTIME_SECONDS)
@pytest.mark.parametrize("data_bytes", [20_000_000, 200_000_000], ids=["20MB", "200MB"])
def test_members_stay_within_the_advised_memory(tmp_path, data_bytes):
    parent = memory_limit.parent_cgroup()
    if parent is None or not os.access(parent, os.W_OK):
        capabilities.report_missing("cgroups", "no writable cgroup has the memory controller")
    limit_mib = advised_mib(data_bytes, transaction_bytes=data_bytes // 2)
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "support")}

    with contextlib.ExitStack() as stack:
        cgroups = [stack.enter_context(memory_limit.cgroup(parent, limit_mib)) for _ in range(3)]
        arguments = map(str, (tmp_path, data_bytes, limit_mib, SECONDS, *cgroups))
        line = [*NAMESPACES, sys.executable, "-u", "-m", "scenarios.memory_load", *arguments]
        done = subprocess.run(line, env=environment, check=False)

        assert [memory_limit.count_kills(cgroup) for cgroup in cgroups] == [0, 0, 0]
        assert done.returncode == 0
