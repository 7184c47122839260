"""Fact matching ignores a message's wording, but rejects a wrong fact."""

import pytest

from message_facts import has_facts

FACTS = ("controller 1", "10.0.0.4", "--force")


def test_wording_between_the_facts_is_ignored():
    assert has_facts("controller 1 has left 10.0.0.4: repeat this with --force", *FACTS)


@pytest.mark.parametrize(
    "message",
    [
        None,
        "controller 10 at 10.0.0.4: --force",
        "controller 1 at 110.0.0.4: --force",
        "controller 1 at 10.0.0-4: --force",
        "controller 1 at 10.0.0.4",
        "10.0.0.4 of controller 1: --force",
        "controller 1 at 10.0.0.4\n--force",
    ],
)
def test_a_wrong_missing_or_misplaced_fact_fails(message: str | None):
    assert not has_facts(message, *FACTS)
