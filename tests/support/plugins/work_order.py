"""pytest hooks that distribute long tests among worker processes. A directory's conftest.py imports them."""

from __future__ import annotations

from typing import Any

import pytest
from xdist.scheduler import LoadScopeScheduling

# Maps test files to the deployment that they share. A process that runs one of a group's files runs them all.
_SHARED = {
    "test_charm_api_certificate.py": "three units",
    "test_charm_hooks.py": "three units",
    "test_charm_power_cut.py": "three units",
    "test_charm_refresh.py": "three units",
    "test_charm_repairs.py": "three units",
    "test_charm_status.py": "three units",
    "test_charm_tls.py": "three units",
    "test_charm_management_space.py": "two units with two networks",
    "test_charm_client_config.py": "one unit",
    "test_charm_machines.py": "one unit",
    "test_two_units.py": "two units of pulse",
}
# One process runs these files in turn. On two cores, the local reads run starves the five members of the progress run,
# whose writes then miss their deadline.
_NEVER_CONCURRENT = ("tests/cluster/test_local_reads.py", "tests/cluster/test_progress.py")


class Scheduler(LoadScopeScheduling):
    """Sends tests that share a deployment to one process. xdist's own groups have no effect with pytest 9.2."""

    def _split_scope(self, nodeid: str) -> str:
        if nodeid.startswith(_NEVER_CONCURRENT):
            return "never concurrent"
        file = nodeid.partition("::")[0].rpartition("/")[2]
        return _SHARED.get(file, nodeid)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Scheduler | None:
    """Replace xdist's default scheduler, but not one that was explicitly requested."""
    return Scheduler(config, log) if config.getoption("dist") == "load" else None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the slow tests first, so that the short ones can fill the remaining time."""
    items.sort(key=lambda item: item.get_closest_marker("slow") is None)
