"""Fixtures that start localjuju runs for the end-to-end tests."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import charm_run
from localjuju.client import Client
from plugins import capabilities
from plugins.work_order import pytest_collection_modifyitems as pytest_collection_modifyitems
from plugins.work_order import pytest_xdist_make_scheduler as pytest_xdist_make_scheduler

# All other tests may need additional users on a unit, or root access to inspect a run from outside.
_WITHOUT_ROOT = ("test_readme.py", "test_demo_ends.py", "test_without_root.py")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    capabilities.require("localjuju" if item.path.name in _WITHOUT_ROOT else "namespaces")


@contextlib.contextmanager
def started(home: Path) -> Iterator[Client]:
    """Yield a run with no units. It stops when this process exits, and runs update-status only on request."""
    client = Client(home)
    charm_run.bootstrap(client, update_status_interval=600)
    try:
        yield client
    finally:
        client.destroy()


@pytest.fixture
def client(tmp_path: Path) -> Iterator[Client]:
    with started(tmp_path / "run") as client:
        yield client


@pytest.fixture(scope="session")
def three_units(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """Yield a shared run with three voters. Every test except the last must leave it in that state."""
    with started(tmp_path_factory.mktemp("three") / "run") as client:
        client.call("deploy", path=str(charm_run.ROOT), name=charm_run.APP, units=3)
        client.wait(lambda status: charm_run.has_voters(status, 3), 120, "three voters")
        client.wait_settled()
        yield client


@pytest.fixture(scope="session")
def one_unit(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """Yield a shared run with one active unit, which tests must not remove."""
    with started(tmp_path_factory.mktemp("one") / "run") as client:
        client.call("deploy", path=str(charm_run.ROOT), name=charm_run.APP)
        client.wait(lambda status: charm_run.has_voters(status, 1), 90, "an active unit")
        yield client
