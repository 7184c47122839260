"""Which responses come from a member that this version must not work with."""

import pytest

from dbaccessor.network import peer_version
from dbaccessor.network.handshake import Answer


def problem(**facts):
    return peer_version.find_problem(Answer(accepted=True, **{"running": True, "dqlite_id": 7, **facts}))


@pytest.mark.parametrize("version", ["0.11.0", "0.12.0", "0.100.1", "1.0.0rc1"])
def test_the_previous_release_and_later_ones_are_supported(version):
    assert problem(version=version) is None


@pytest.mark.parametrize("version", ["0.10.0", "0.2.0", "", "unknown"])
def test_an_older_release_is_refused_although_it_may_sort_later_as_text(version):
    assert "needs 0.11.0" in str(problem(version=version))


def test_a_stopped_node_is_no_problem():
    assert problem(version="0.9.0", running=False) is None
