"""A node follows a member to a new address only if no earlier process of that member can still be in a quorum."""

import pytest

from dbaccessor.member.policy import moves
from message_facts import has_facts


@pytest.mark.parametrize(
    ("evidence", "is_long_silent", "facts"),
    [
        ({"ended": "b"}, False, None),
        ({"witnesses": "bc"}, True, None),
        ({"witnesses": "b", "ended": "c"}, True, None),
        ({"witnesses": "bc"}, False, ["old address", "silent"]),
        ({"witnesses": "b"}, True, ["member b, c", "quorum"]),
        ({"ended": "b", "reached_by": {"b": "c"}}, True, ["member c", "another process"]),
    ],
)
def test_obstacle(evidence, is_long_silent, facts):
    obstacle = moves.reason_not_to_follow("b", moves.Evidence(voters="bc", **evidence), is_long_silent=is_long_silent)

    if facts is None:
        assert obstacle is None
    else:
        assert has_facts(obstacle, *facts)
