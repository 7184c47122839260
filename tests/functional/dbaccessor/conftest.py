"""What the tests of whole controllers share."""

from __future__ import annotations

from pathlib import Path

import pytest

from loopback import Cluster
from memberprocesses import no_member_outlives_its_module as no_member_outlives_its_module
from memberprocesses import no_member_outlives_its_test as no_member_outlives_its_test


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, tls=True) as made:
        yield made
