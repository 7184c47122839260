"""Epochs decide which controller an agent or a client accepts."""

from __future__ import annotations

import pytest

from controller.api import epoch
from dbaccessor.epoch import Epoch
from message_facts import has_facts

NONE, ONE, TWO, OTHER_TWO = Epoch(0, ""), Epoch(1, "a"), Epoch(2, "b"), Epoch(2, "c")


@pytest.mark.parametrize(
    ("known", "offered", "newer", "facts"),
    [
        (None, None, False, []),
        (None, NONE, False, []),
        (NONE, None, False, []),
        (None, ONE, True, []),
        (ONE, ONE, False, []),
        (ONE, TWO, True, []),
        (TWO, ONE, False, ["outdated", "epoch 1", "epoch 2"]),
        (TWO, OTHER_TWO, False, ["rival", "epoch 2", "hactl status -v"]),
        (ONE, None, False, ["outdated", "epoch 0", "epoch 1"]),
    ],
)
def test_only_a_newer_epoch_replaces_the_known_one(
    known: Epoch | None, offered: Epoch | None, newer: bool, facts: list[str]
):
    refusal = epoch.reason_to_reject(known, offered)

    assert epoch.is_newer(known, offered) == newer
    if facts:
        assert has_facts(refusal, *facts)
    else:
        assert refusal is None


def test_epoch_round_trips_through_text():
    assert epoch.parse(epoch.render(TWO)) == TWO
    assert [epoch.parse(text) for text in ("", "2", "2:", ":b", "x:b", "-1:b", "²:b")] == [None] * 7
