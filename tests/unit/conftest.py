"""Shared setup for the unit tests: the number of examples per property, and the waits that are skipped.

A normal run tries the same few examples of each property. `tox -e long` also selects the properties, and tries many
random examples. HA_CONTROLLER_FUZZ=N sets the number in either case.
"""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from plugins.forked_tests import pytest_addoption as pytest_addoption
from plugins.forked_tests import pytest_runtestloop as pytest_runtestloop

_FEW, _MANY = 24, 500


def _is_long(config: pytest.Config) -> bool:
    return bool(config.option.markexpr == "long")


def pytest_configure(config: pytest.Config) -> None:
    """Load the profile before any module with a property is imported, because the decorators read it at import."""
    config.addinivalue_line("markers", "properties: tries properties in its own way; a long run selects it as well")
    # After `gc.freeze`, Hypothesis on Python 3.14 does not find the owner of its own generator.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    many = _is_long(config)
    settings.register_profile(
        "unit",
        max_examples=int(os.environ.get("HA_CONTROLLER_FUZZ", _MANY if many else _FEW)),
        derandomize=not many,
        # No per-example deadline, because the duration depends on the machine's load.
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("unit")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Make a long run also select the properties, which every other run includes too."""
    if not _is_long(config):
        return
    for item in items:
        if item.get_closest_marker("properties") or getattr(getattr(item, "obj", None), "is_hypothesis_test", False):
            item.add_marker(pytest.mark.long)


def pytest_collection_finish() -> None:
    """Exclude the thousands of collected tests from garbage collections, which some tests trigger explicitly."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 20)  # With the default threshold, collections took 5% of the time.


@pytest.fixture
def tries() -> int:
    """The number of examples per property, for tests that generate their own random input."""
    return settings().max_examples


@pytest.fixture(autouse=True)
def _no_fsync() -> Iterator[None]:
    """Skip fsync, because no power fails here. Tests that check what is synced install their own function."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", lambda _: None)
        yield
