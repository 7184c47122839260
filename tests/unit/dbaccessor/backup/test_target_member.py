"""Which member receives a backup that is restored into a new directory."""

import pytest

from dbaccessor import errors
from dbaccessor.backup import target_member

PODS = {"a": "a.shop", "b": "b.shop"}


@pytest.mark.parametrize(
    ("members", "local", "chosen"),
    [(PODS, ["b"], "b"), (PODS, ["b", "a"], "a"), ({"a": "a.shop"}, [], "a"), ({"a": "a", "b": "b"}, [], "a")],
)
def test_local_member_is_chosen_or_else_the_one_that_made_the_backup(members, local, chosen):
    assert target_member.choose("a", members, local) == chosen


def test_explicit_ids_are_not_guessed():
    with pytest.raises(errors.Refused, match="add --member .* are a, b"):
        target_member.choose("a", PODS, [])
