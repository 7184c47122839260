"""When a leader whose write-ahead log is long hands over leadership, and when it restarts its node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.engine_guards import Read
from dbaccessor.dqlite.workarounds.wal_watch import HUGE_FRAMES, LONG_FRAMES, WalWatch
from fakes import jumping_loop


class Told:
    def __init__(self, *lengths: int | None) -> None:
        self._lengths = list(lengths)

    def long_reads(self, min_frames: int) -> list[Read]:
        return []

    def end_read(self, token: int) -> None:
        pass

    def longest_log_frames(self) -> int | None:
        length = self._lengths.pop(0)
        self._lengths = self._lengths or [length and length + 1]
        return length


def watched(
    *lengths: int | None,
    heir: str = "controller-1-2",
    leads: Callable[[], bool | None] = lambda: True,
    looks: int = 10,
    pause: float = 0.0,
    is_taking_snapshot: bool = False,
) -> tuple[list[str], Any]:
    """Return the actions of a watch that saw these lengths, and then one more frame at each poll."""
    done: list[str] = []

    async def transfer_leadership() -> str:
        if heir == "refused":
            done.append("refused")
            raise errors.NotLeader("no")
        return heir

    async def restart_node() -> None:
        done.append("stopped")

    watch = WalWatch(Told(*lengths), leads, transfer_leadership, restart_node, done.append, lambda: is_taking_snapshot)

    async def story() -> None:
        for _ in range(looks):
            await watch.poll()
            await asyncio.sleep(pause)

    jumping_loop.run(story())
    return done, watch


@pytest.mark.parametrize("lengths", [(None,), (0, 900, 1500), (LONG_FRAMES - 10,)])
def test_short_wal_causes_no_action(lengths: tuple[int | None, ...]):
    assert watched(*lengths)[0] == []


def test_briefly_long_wal_causes_no_action():
    assert watched(LONG_FRAMES, LONG_FRAMES, 12)[0] == []


def test_a_long_wal_that_does_not_grow_causes_no_action():
    assert watched(*[HUGE_FRAMES] * 10)[0] == []


def test_slow_reads_that_cannot_be_aborted_cause_a_handover_once_the_wal_has_doubled(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Told, "long_reads", lambda *_: [Read(token=1, polls=9, frames=HUGE_FRAMES)])

    assert watched(HUGE_FRAMES)[0] == ["reader"]
    assert watched(HUGE_FRAMES, 2 * HUGE_FRAMES)[0] == ["reader", "handover"]


@pytest.mark.parametrize("heir", ["controller-1-2", ""])
def test_growth_during_a_snapshot_causes_no_action(heir: str):
    assert watched(HUGE_FRAMES, heir=heir, is_taking_snapshot=True)[0] == []


def test_persistently_long_wal_causes_one_handover():
    done, watch = watched(LONG_FRAMES)
    assert done == ["handover"]
    assert watch.frames == LONG_FRAMES + 9


def test_without_a_successor_only_a_huge_wal_restarts_the_node():
    assert watched(HUGE_FRAMES - 10, heir="")[0] == []
    assert watched(*[LONG_FRAMES] * 5, HUGE_FRAMES, heir="")[0] == ["stopped", "restart"]
    assert watched(HUGE_FRAMES, heir="")[0] == ["stopped", "restart"]


def test_one_huge_transaction_causes_no_restart():
    assert watched(0, HUGE_FRAMES, HUGE_FRAMES, 0, heir="")[0] == []


def test_refused_handover_is_retried_and_logged_once(caplog: pytest.LogCaptureFixture):
    assert watched(HUGE_FRAMES, heir="refused")[0] == ["refused"]
    caplog.clear()
    assert watched(HUGE_FRAMES, heir="refused", looks=30, pause=0.1)[0] == ["refused"] * 3
    assert caplog.text.count("cannot be emptied yet: no") == 1


def test_watch_pauses_after_a_handover():
    assert watched(LONG_FRAMES, looks=40, pause=0.1)[0] == ["handover"]
    assert watched(HUGE_FRAMES, looks=60, pause=0.1)[0] == ["handover"] * 2


def test_a_node_that_does_not_lead_is_not_watched():
    done, watch = watched(HUGE_FRAMES, leads=lambda: False)
    assert done == []
    assert watch.frames is None


def test_leader_too_busy_to_answer_is_still_watched():
    said = iter([True, *[None] * 9])
    assert watched(LONG_FRAMES - 1, LONG_FRAMES, leads=lambda: next(said))[0] == ["handover"]


def test_silent_node_that_last_was_a_follower_is_not_watched():
    said = iter([False, *[None] * 9])
    assert watched(HUGE_FRAMES, leads=lambda: next(said))[0] == []
