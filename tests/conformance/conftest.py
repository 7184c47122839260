"""Starts a three-member cluster for each test, and stops it afterwards."""

import pytest

from clusters.served_members import Served
from plugins.member_processes import no_member_outlives_its_module as no_member_outlives_its_module
from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test


@pytest.fixture
def follower(tmp_path):
    """Yield a follower's arguments. Some of the test's transactions must run on its replica."""
    with Served(tmp_path, has_metrics=True) as members:
        arguments = members.arguments((members.leader() + 1) % 3)
        yield arguments
        paths = members.commit_paths()
    print(f"commits by path: {dict(paths)}")
    assert paths["replica"] > 0 or arguments.get("local_reads") == "false"
