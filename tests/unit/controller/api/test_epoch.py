"""Epochs decide which controller an agent or a client accepts."""

from __future__ import annotations

import pytest

from controller.api import epoch
from dbaccessor.epoch import Epoch

NONE, ONE, TWO, OTHER_TWO = Epoch(0, ""), Epoch(1, "a"), Epoch(2, "b"), Epoch(2, "c")


@pytest.mark.parametrize(
    ("known", "offered", "newer", "reason"),
    [
        (None, None, False, ""),
        (None, NONE, False, ""),
        (NONE, None, False, ""),
        (None, ONE, True, ""),
        (ONE, ONE, False, ""),
        (ONE, TWO, True, ""),
        (TWO, ONE, False, "it was left behind: it has epoch 1, and epoch 2 was seen before"),
        (TWO, OTHER_TWO, False, "it belongs to a rival cluster with epoch 2: compare `hactl status -v` on all"),
        (ONE, None, False, "it was left behind: it has epoch 0, and epoch 1 was seen before"),
    ],
)
def test_only_a_newer_epoch_replaces_the_known_one(
    known: Epoch | None, offered: Epoch | None, newer: bool, reason: str
):
    assert (epoch.is_newer(known, offered), epoch.why_refused(known, offered)) == (newer, reason or None)


def test_epoch_round_trips_through_text():
    assert epoch.parse(epoch.text_of(TWO)) == TWO
    assert [epoch.parse(text) for text in ("", "2", "2:", ":b", "x:b", "-1:b", "²:b")] == [None] * 7
