"""What all unit tests share: how many examples a property is tried with, and which waits they do without.

Every run tries a few examples of each property, always the same ones. `tox -e long` selects the properties as well, and
tries many, at random. HA_CONTROLLER_FUZZ=N tries N of them in either.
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
    """Load the profile before any module with a property is imported: decorators read it then."""
    config.addinivalue_line("markers", "properties: tries properties in its own way; a long run selects it as well")
    # After `gc.freeze`, Hypothesis on Python 3.14 does not find the owner of its own generator.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    many = _is_long(config)
    settings.register_profile(
        "unit",
        max_examples=int(os.environ.get("HA_CONTROLLER_FUZZ", _MANY if many else _FEW)),
        derandomize=not many,
        # No example has a limit of its own: how long it takes depends on what else the machine does.
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("unit")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Let a long run select the properties, which are part of every other run too."""
    if not _is_long(config):
        return
    for item in items:
        if item.get_closest_marker("properties") or getattr(getattr(item, "obj", None), "is_hypothesis_test", False):
            item.add_marker(pytest.mark.long)


def pytest_collection_finish() -> None:
    """Leave thousands of tests out of each search for garbage, of which some tests ask for one."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 20)  # With the usual one, these searches took a twentieth of the time.


@pytest.fixture
def tries() -> int:
    """As many as there are examples of a property: for tests that throw dice of their own."""
    return settings().max_examples


@pytest.fixture(autouse=True)
def _no_fsync() -> Iterator[None]:
    """Do not wait for the disk: no power fails here. Tests of what is synced put their own function there."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", lambda _: None)
        yield
