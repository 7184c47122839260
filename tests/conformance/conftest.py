"""Three members for each test. No test leaves one behind."""

import pytest

from memberprocesses import no_member_outlives_its_module as no_member_outlives_its_module
from memberprocesses import no_member_outlives_its_test as no_member_outlives_its_test
from servedmembers import Served


@pytest.fixture
def follower(tmp_path):
    """The arguments of a member that does not lead."""
    with Served(tmp_path) as members:
        yield members.arguments((members.leader() + 1) % 3)
