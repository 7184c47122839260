"""A node follows a member to a new address only if no earlier process of that member can still be in a quorum."""

import pytest

from dbaccessor.member.policy import moves


@pytest.mark.parametrize(
    ("evidence", "is_long_silent", "obstacle"),
    [
        ({"ended": "b"}, False, None),
        ({"witnesses": "bc"}, True, None),
        ({"witnesses": "b", "ended": "c"}, True, None),
        ({"witnesses": "bc"}, False, "its old address has not been silent for long enough"),
        ({"witnesses": "b"}, True, "controller b, c may still be a quorum at their old addresses"),
        ({"ended": "b", "reached_by": {"b": "c"}}, True, "controller c still reaches another process of it"),
    ],
)
def test_obstacle(evidence, is_long_silent, obstacle):
    assert moves.obstacle("b", moves.Evidence(voters="bc", **evidence), is_long_silent=is_long_silent) == obstacle
