"""The pytest plugin, which pytest finds through the `pytest11` entry point."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from dbaccessor.testing import TemporaryDatabase
    from dbaccessor.testing.member import TemporaryMember


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Exempt the library from assertion rewriting. This is the first hook that pytest calls.

    pytest recompiles every module of a distribution that has a plugin, which makes importing the library several times
    slower. It has no public way to opt out for a whole package, so this does nothing if its internals change.
    """
    marked_packages = getattr(getattr(pluginmanager, "rewrite_hook", None), "_must_rewrite", None)
    if isinstance(marked_packages, set):
        marked_packages.difference_update(("dbaccessor", "controller"))


@pytest.fixture(scope="session")
def _dbaccessor_member() -> Iterator[TemporaryMember]:
    from dbaccessor.testing import member  # A run that needs no database must not pay for these imports.

    with member.running() as temporary_member:
        yield temporary_member


@pytest.fixture
def dbaccessor_database(_dbaccessor_member: TemporaryMember) -> Iterator[TemporaryDatabase]:
    """An empty database on a real member, with `url`, `connect()` and `connect_async()`. Deleted after the test."""
    with _dbaccessor_member.new_database() as database:
        yield database
