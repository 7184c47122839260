"""Three members for each test. No test leaves one behind."""

import pytest

from clusters.served_members import Served
from plugins.member_processes import no_member_outlives_its_module as no_member_outlives_its_module
from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test


@pytest.fixture
def follower(tmp_path):
    """The arguments of a member that does not lead."""
    with Served(tmp_path) as members:
        yield members.arguments((members.leader() + 1) % 3)
