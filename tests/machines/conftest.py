"""Fixtures for the tests on a real LXD. docs/contribute/fault-tests.md says how to run them."""

import uuid
from collections.abc import Iterator

import msgspec
import pytest

from controller.unit.lxd_settings import LxdSettings
from system import real_lxd


@pytest.fixture
def settings() -> LxdSettings:
    return msgspec.convert(real_lxd.options() | real_lxd.credential(), LxdSettings)


@pytest.fixture
def cluster_uuid(settings: LxdSettings) -> Iterator[str]:
    """The UUID that tags this test's containers, which are deleted afterwards."""
    tag = str(uuid.uuid4())
    yield tag
    real_lxd.delete_containers(tag)
