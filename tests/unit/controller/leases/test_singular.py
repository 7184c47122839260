"""A lease's flag starts and stops a single-instance worker, on the real dependency engine in simulated time."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from types import SimpleNamespace

import pytest

from controller.engine import Engine, EngineError, Getter, Manifold, Worker
from controller.leases import FencedDatabase, Key, Manager, Responsibility, Singular, Token, is_responsible, singular
from controller.leases import timing as timings
from controller.leases.clock import Clock
from controller.plugins import isolation
from controller.plugins.isolation import Isolation
from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.state.identity import Epoch
from fakes import jumping_loop, lease_managers
from fakes.lease_table import MemoryStore, Table
from fakes.sqlite_node import SqliteNode

KEY = Key("singular-controller", "m", "m")
TIMING = timings.for_latency()
DURATION = TIMING.duration_seconds


class Controller:
    """A dependency engine with a lease manager, the flag, and a single-instance worker."""

    def __init__(self, table: Table, holder: str, at_work: list[str], slow_seconds: float = 0.0) -> None:
        self.store = MemoryStore(table, 0.001)
        self.holder = holder
        self.at_work = at_work
        self.slow_seconds = slow_seconds
        self.engine = Engine(
            {
                "lease-manager": Manifold(self._manager),
                "is-responsible": singular("lease-manager", KEY, DURATION),
                "work": is_responsible()(Manifold(self._work, output=lambda worker: worker.responsibility)),
                "uses-work": Manifold(lambda get: Idle(get("work", Responsibility)), inputs=("work",)),
            }
        )
        self.task = asyncio.get_running_loop().create_task(self.engine.run())

    def _manager(self, _: Getter) -> Worker:
        loop = asyncio.get_running_loop()
        clock = Clock(loop.time, loop.time)
        return Manager(self.store, self.holder, lambda: Epoch(0, ""), timing=TIMING, clock=clock)

    def _work(self, get: Getter) -> Worker:
        found = get("is-responsible", Singular).responsibility
        assert found is not None
        return Lone(self, found)

    def state(self, name: str) -> str:
        return str(self.engine.report()["manifolds"][name]["state"])

    async def stop(self) -> None:
        self.task.cancel()
        await asyncio.wait([self.task])


class Lone:
    def __init__(self, controller: Controller, responsibility: Responsibility) -> None:
        self.controller = controller
        self.responsibility = responsibility

    async def run(self) -> None:
        at_work = self.controller.at_work
        at_work.append(self.controller.holder)
        assert len(at_work) == 1, f"at work at once: {at_work}"
        try:
            while True:
                self.responsibility.check()
                await asyncio.sleep(0.05)
        finally:
            await asyncio.sleep(self.controller.slow_seconds)
            at_work.remove(self.controller.holder)

    def report(self) -> dict[str, object]:
        return {"token": str(self.responsibility.token)}


class Idle:
    def __init__(self, responsibility: Responsibility) -> None:
        self.responsibility = responsibility

    async def run(self) -> None:
        await asyncio.Event().wait()


def play(count: int, story: Callable[..., Awaitable[None]], slow_seconds: float = 0.0) -> None:
    async def run() -> None:
        table, at_work = Table(), list[str]()
        ones = [Controller(table, str(n), at_work, slow_seconds) for n in range(count)]
        await asyncio.sleep(1)
        try:
            await story(at_work, *ones)
        finally:
            for one in ones:
                await one.stop()

    jumping_loop.run(run())


async def until_at_work(at_work: list[str], other_than: str) -> float:
    """Return how many seconds pass until another controller runs the worker."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    while not at_work or at_work == [other_than]:
        assert loop.time() - began < 30
        await asyncio.sleep(0.01)
    return loop.time() - began


def test_one_of_three_is_responsible_and_the_others_report_why_not():
    async def story(at_work: list[str], *ones: Controller) -> None:
        await asyncio.sleep(60)
        (holder,) = at_work
        for one in ones:
            reports = one.engine.report()["manifolds"]
            if one.holder == holder:
                assert reports["is-responsible"]["report"]["token"] == "0.1"
                assert reports["work"]["report"] == {"token": "0.1"}
                assert one.state("uses-work") == "started"
                assert reports["work"]["start-count"] == 1
            else:
                assert reports["work"]["why"] == "missing: is-responsible is false"
                assert reports["is-responsible"]["report"]["why"].endswith(f"is held by controller {holder}")

    play(3, story)


def test_a_clean_stop_hands_the_work_over_in_less_than_a_second():
    async def story(at_work: list[str], *ones: Controller) -> None:
        for _ in range(2):
            holder = at_work[0]
            stopping = asyncio.create_task(ones[int(holder)].stop())
            assert await until_at_work(at_work, holder) < 0.5
            await stopping

    play(3, story)


def test_the_work_has_ended_before_the_lease_is_given_up():
    async def story(at_work: list[str], *ones: Controller) -> None:
        holder = at_work[0]
        stopping = asyncio.create_task(ones[int(holder)].stop())
        assert 1.5 < await until_at_work(at_work, holder) < 2
        await stopping

    # The worker itself asserts that it is alone.
    play(2, story, slow_seconds=1.5)


def test_a_plugins_thread_has_ended_before_the_lease_is_given_up():
    table, steps = Table(), list[str]()

    def work() -> None:
        steps.append("began")
        time.sleep(0.5)
        steps.append("ended")

    def engine(holder: str) -> Engine:
        worker = is_responsible()(Manifold(lambda _: SimpleNamespace(run=lambda: asyncio.to_thread(work))))
        manager = Manifold(lambda _: Manager(MemoryStore(table, 0.001), holder, lambda: Epoch(0, ""), timing=TIMING))
        flag = singular("lease-manager", KEY, DURATION)
        return Engine({"lease-manager": manager, "is-responsible": flag, "w": Isolation("p").house(worker)})

    async def story() -> None:
        engines = [engine("0"), engine("1")]
        async with asyncio.timeout(20), asyncio.TaskGroup() as group:
            group.create_task(engines[0].run())
            while not steps:
                await asyncio.sleep(0.01)
            group.create_task(engines[1].run())
            engines[0].end()
            while len(steps) < 3:
                await asyncio.sleep(0.01)
            engines[1].end()

    isolation.run(story())

    assert steps[:3] == ["began", "ended", "began"]


def test_cut_off_holder_stops_and_another_takes_over_in_time():
    async def story(at_work: list[str], *ones: Controller) -> None:
        holder = at_work[0]
        ones[int(holder)].store.cut = True
        assert await until_at_work(at_work, holder) < TIMING.duration_seconds + 1
        ones[int(holder)].store.cut = False
        await asyncio.sleep(10)
        assert ones[int(holder)].state("work") == "stopped"

    play(2, story)


def test_lone_controller_resumes_immediately_after_a_partition():
    async def story(at_work: list[str], only: Controller) -> None:
        only.store.cut = True
        await asyncio.sleep(30)
        assert at_work == []
        only.store.cut = False
        assert await until_at_work(at_work, "nobody") < 1.5
        report = only.engine.report()["manifolds"]["work"]["report"]
        assert report == {"token": "0.2"}

    play(1, story)


def test_persistent_claim_failure_is_logged_once(caplog: pytest.LogCaptureFixture):
    async def story() -> None:
        controller = Controller(Table(), "0", [])
        await asyncio.sleep(0.01)
        controller.store.troubles = iter([("before", errors.NotReady("no leader"))] * 10_000)
        await asyncio.sleep(60)
        await controller.stop()

    caplog.set_level("INFO", "controller.leases.singular")
    jumping_loop.run(story())
    (logged,) = [r.message for r in caplog.records if "no leader" in r.message and str(KEY) in r.message]
    assert "claimed" in logged


def test_long_database_outage_causes_no_backoff():
    async def story(at_work: list[str], *ones: Controller) -> None:
        for one in ones:
            one.store.cut = True
        await asyncio.sleep(300)
        for one in ones:
            one.store.cut = False
        assert await until_at_work(at_work, "nobody") < 2

    play(3, story)


def test_failed_lease_manager_hands_the_work_over_and_restarts():
    async def story(at_work: list[str], *ones: Controller) -> None:
        holder = at_work[0]
        ones[int(holder)].store.troubles = iter([("before", ZeroDivisionError("a bug"))])  # type: ignore[list-item]
        assert await until_at_work(at_work, holder) < 3
        await asyncio.sleep(10)
        assert ones[int(holder)].state("lease-manager") == "started"
        assert len(at_work) == 1

    play(2, story)


def test_a_refused_claim_is_tried_again():
    async def story(at_work: list[str], only: Controller) -> None:
        assert at_work == ["0"]

    async def run() -> None:
        at_work = list[str]()
        one = Controller(Table(), "0", at_work)
        one.store.troubles = iter([("before", errors.Refused("4096 requests wait already"))])
        await asyncio.sleep(3)
        await story(at_work, one)
        await one.stop()

    jumping_loop.run(run())


class Asking(Singular):
    """A getter whose one database is real."""

    def __init__(self, held: Responsibility) -> None:
        self.held = held
        self.responsibility = held
        self.database = Database(SqliteNode(), "model-m")  # type: ignore[arg-type]

    def check(self) -> bool:
        return True

    def __call__(self, name: str, kind: type) -> object:
        found = self if name == "is-responsible" else self.database
        assert isinstance(found, kind)
        return found


@pytest.mark.parametrize("kind", [Database, object])
def test_single_instance_worker_gets_only_a_fenced_database(kind: type):
    async def story() -> None:
        asking = Asking(Responsibility(KEY, Token(0, 1), "0", "i", lambda: 0.0))
        got: list[object] = []

        def start(get: Getter) -> Worker:
            got.append(get("model-database", FencedDatabase))
            get("model-database", kind)
            raise AssertionError("a plain database was handed out")

        with pytest.raises(EngineError, match=r'use get\("model-database", FencedDatabase\)'):
            is_responsible()(Manifold(start, inputs=("model-database",))).start(asking)  # type: ignore[arg-type]
        assert got == [asking.held.fenced(asking.database)]
        asking.database.close()

    asyncio.run(story())


def test_a_flag_says_whether_the_lease_was_held_at_its_start():
    async def story(a: lease_managers.ManagerUnderTest) -> None:
        before = Singular(a.manager, KEY, DURATION)
        await a.manager.claim(KEY, DURATION)

        assert (before.check(), Singular(a.manager, KEY, DURATION).check()) == (False, True)

    lease_managers.play(1, story)
