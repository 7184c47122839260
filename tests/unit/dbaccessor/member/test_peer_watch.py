"""`PeerWatch`: when a new polling round starts, and which responses count as news."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest

from dbaccessor import timing
from dbaccessor.member import peer_watch
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.network.dial import DialError
from dbaccessor.network.handshake import Answer, Hello

DIALER: Any = SimpleNamespace(timing=timing.for_latency())


class Watch(PeerWatch):
    """A watch whose rounds each last until `goes_on` is released."""

    def __init__(self) -> None:
        super().__init__(DIALER, dict, lambda: None)
        self.begun = 0
        self.goes_on = asyncio.Semaphore(0)

    async def _ask_all(self) -> bool:
        self.begun += 1
        return await self.goes_on.acquire()


def test_requested_round_begins_right_after_the_current_one():
    async def play() -> None:
        watch = Watch()
        running = asyncio.create_task(watch.run())
        await asyncio.sleep(0)
        anew = asyncio.create_task(watch.poll())
        await asyncio.sleep(0)
        assert watch.begun == 1, "the round under way may have its answers from before this call"
        loop = asyncio.get_running_loop()
        before = loop.time()
        watch.goes_on.release()
        while watch.begun < 2:
            assert loop.time() < before + 10
            await asyncio.sleep(0.001)
        assert not anew.done()
        assert loop.time() - before < DIALER.timing.watch_seconds, "the round does not wait for the next period"
        watch.goes_on.release()
        async with asyncio.timeout(5):
            await anew
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    asyncio.run(play())


class Scripted:
    """A fake conversation with the controller at one address. `says` holds the next response, by address."""

    says: ClassVar[dict[str, Answer | DialError]] = {}

    def __init__(self, _: object, ip: str, patient: bool) -> None:
        self.address = ip

    async def ask(self) -> Answer:
        said = self.says[self.address]
        if isinstance(said, DialError):
            raise said
        return said

    def close(self) -> None:
        pass


def said(generation: int = 1) -> Answer:
    return Answer(accepted=True, controller_id="1", generation=generation)


@pytest.fixture
def says(monkeypatch: pytest.MonkeyPatch) -> dict[str, Answer | DialError]:
    monkeypatch.setattr(peer_watch, "Conversation", Scripted)
    monkeypatch.setattr(Scripted, "says", {"10.0.0.1": said(), "10.0.0.2": said()})
    return Scripted.says


def watch(targets: dict[str, str], on_news: Callable[[], None] = lambda: None) -> PeerWatch:
    return PeerWatch(DIALER, lambda: targets, on_news)


def test_round_with_the_same_responses_is_not_news(says: dict[str, Answer | DialError]):
    async def play() -> list[bool]:
        made = watch({"1": "10.0.0.1"})
        return [await made._ask_all() for _ in range(3)]

    assert asyncio.run(play()) == [True, False, False]


def test_changed_answer_address_or_controller_is_news(says: dict[str, Answer | DialError]):
    async def play() -> list[bool]:
        targets = {"1": "10.0.0.1"}
        made = watch(targets)
        found = [await made._ask_all()]
        says["10.0.0.1"] = said(generation=2)
        found += [await made._ask_all(), await made._ask_all()]
        targets["1"] = "10.0.0.2"
        found += [await made._ask_all(), await made._ask_all()]
        del targets["1"]
        return [*found, await made._ask_all(), await made._ask_all()]

    assert asyncio.run(play()) == [True, True, False, True, False, True, False]


def test_silent_peer_is_news_each_round_and_on_its_return(says: dict[str, Answer | DialError]):
    async def play() -> list[bool]:
        made = watch({"1": "10.0.0.1"})
        found = [await made._ask_all()]
        says["10.0.0.1"] = DialError("gone")
        found += [await made._ask_all(), await made._ask_all()]
        says["10.0.0.1"] = said()
        return [*found, await made._ask_all(), await made._ask_all()]

    assert asyncio.run(play()) == [True, True, True, True, False]


def test_answer_after_an_expired_one_is_news(says: dict[str, Answer | DialError]):
    async def play() -> bool:
        made = watch({"1": "10.0.0.1"})
        await made.poll()
        made._records["1"].answered_at -= 60
        assert made.answers() == {}
        return await made._ask_all()

    assert asyncio.run(play())


def test_on_news_is_called_as_soon_as_the_round_ends(says: dict[str, Answer | DialError]):
    async def play() -> None:
        told = asyncio.Event()
        made = watch({"1": "10.0.0.1"}, told.set)
        running = asyncio.create_task(made.run())
        async with asyncio.timeout(5):
            await told.wait()
            told.clear()
            await made.poll()
            assert not told.is_set(), "the answer is unchanged"
            says["10.0.0.1"] = said(generation=2)
            await made.poll()
            assert told.is_set()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    asyncio.run(play())


def test_record_call_from_any_thread_resets_the_silence(says: dict[str, Answer | DialError]):
    async def play() -> None:
        made = watch({"1": "10.0.0.1"})
        says["10.0.0.1"] = DialError("gone")
        for _ in range(3):
            await made.poll()
        record = made._records["1"]
        record.silent_since = time.monotonic() - 60
        await asyncio.to_thread(made.record_call, Hello(purpose="identity", controller_id="1"))
        await asyncio.sleep(0)
        assert made.peers("u")[0].silent_seconds == 0

    asyncio.run(play())


@pytest.mark.parametrize("paused_seconds", [0, 60])
def test_a_pause_of_this_process_does_not_count_as_silence_of_the_others(
    says: dict[str, Answer | DialError], paused_seconds: float
):
    async def play() -> float | None:
        made = watch({"1": "10.0.0.1"})
        says["10.0.0.1"] = DialError("gone")
        for _ in range(4):
            await made.poll()
        made._records["1"].silent_since = time.monotonic() - 30
        made._last_round -= paused_seconds
        for _ in range(3):
            await made.poll()
        return made.peers("u")[0].silent_seconds

    silent = asyncio.run(play())

    assert silent is not None
    assert silent < 1 if paused_seconds else silent >= 30


@pytest.mark.parametrize(("absence", "is_kept"), [("restart", False), ("hold", True)])
def test_absence_ends_on_return_and_only_a_hold_never_expires(says, monkeypatch, absence, is_kept):
    async def play() -> None:
        made = watch({"1": "10.0.0.1"})
        says["10.0.0.1"] = Answer(accepted=True, controller_id="1", running=True, retiring=True)
        await made.poll()
        made.record_call(Hello(purpose="identity", controller_id="1", absence=absence))
        await made.poll()
        assert made.absences() == {"1": absence}

        monkeypatch.setattr("dbaccessor.member.peer_watch._ABSENCE_SECONDS", 0.0)
        assert bool(made.absences()) == is_kept

        says["10.0.0.1"] = Answer(accepted=True, controller_id="1", running=True)
        await made.poll()
        assert made.absences() == {}

    asyncio.run(play())


@pytest.mark.parametrize(
    ("before", "leader_since"),
    [
        (said(), 100),
        (DialError("gone"), 0),
        (Answer(accepted=True, controller_id="1", leader="the previous one"), 0),
        (Answer(accepted=True, controller_id="1", running=True), 0),
    ],
    ids=["an election", "its return", "it loses its leader", "its node restarts"],
)
def test_a_peer_is_unsettled_for_some_seconds(says, monkeypatch, before, leader_since):
    async def play() -> list[set[str]]:
        made = watch({"1": "10.0.0.1"})
        found = []
        for now, answer in ((0, said()), (50, before), (100, said()), (107, said()), (108, said())):
            monkeypatch.setattr(peer_watch, "time", SimpleNamespace(**{**vars(time), "monotonic": lambda now=now: now}))
            says["10.0.0.1"] = answer
            await made._ask("1", "10.0.0.1")
            found.append(made.unsettled(leader_since))
        return found[2:]

    assert asyncio.run(play()) == [{"1"}, {"1"}, set()]


def test_unchanged_seconds_restart_when_a_peer_goes_silent_and_when_it_returns(says, monkeypatch):
    async def play() -> list[float]:
        made = watch({"1": "10.0.0.1"})
        gone = DialError("gone")
        seconds = []
        for now, answer in ((0, said()), (50, said()), (60, gone), (90, gone), (100, said()), (103, said())):
            monkeypatch.setattr(peer_watch, "time", SimpleNamespace(**{**vars(time), "monotonic": lambda now=now: now}))
            says["10.0.0.1"] = answer
            await made._ask("1", "10.0.0.1")
            seconds.append(made.unchanged_seconds()["1"])
        return seconds

    assert asyncio.run(play()) == [0, 50, 0, 30, 0, 3]
