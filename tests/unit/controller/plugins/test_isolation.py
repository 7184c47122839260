"""An Isolation contains the effects that a plugin has on its process."""

import asyncio
import sys
import threading
import time
from types import SimpleNamespace

import pytest

from controller.engine import Engine, Manifold
from controller.plugins import isolation
from controller.plugins.isolation import Isolation


def raising(error):
    def function(*_):
        raise error

    return function


async def at_once(function):
    function()


async def in_a_task(function):
    await asyncio.create_task(at_once(function))


async def in_a_group(function):
    async with asyncio.TaskGroup() as group:
        group.create_task(at_once(function))


async def until(fact):
    async with asyncio.timeout(10):
        while not fact():
            await asyncio.sleep(0.005)


def play(start, story):
    async def main():
        engine = Engine({"w": Isolation("p").house(Manifold(start))})
        running = asyncio.create_task(engine.run())
        try:
            return await story(engine)
        finally:
            engine.end()
            await running

    return isolation.run(main())


async def failure(engine):
    await until(engine.failures)
    return engine.failures()["w"].reason


@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt, BaseException])
@pytest.mark.parametrize("where", [at_once, in_a_task, in_a_group, asyncio.to_thread])
def test_an_exit_in_run_is_a_failure_of_the_worker(where, error):
    worker = SimpleNamespace(run=lambda: where(raising(error("bye"))))

    assert play(lambda _: worker, failure).startswith(f"Exited: {error.__name__}")


def test_an_exit_in_start_is_a_failure_of_the_worker():
    assert play(raising(SystemExit(2)), failure) == "Exited: SystemExit: 2"


def test_exit_in_a_callback_or_report_stops_nothing(caplog):
    async def run():
        asyncio.get_running_loop().call_soon(sys.exit, 3)
        await asyncio.Event().wait()

    async def story(engine):
        await until(lambda: "tried to exit controllerd: SystemExit: 3" in caplog.text)
        return engine.report()["manifolds"]["w"]["state"]

    assert play(lambda _: SimpleNamespace(run=run, report=sys.exit), story) == "started"


def test_hanging_threads_of_a_plugin_leave_our_pool_free(monkeypatch):
    monkeypatch.setattr(isolation, "_THREADS_SECONDS", 0.1)
    release, calls = threading.Event(), []

    async def run():
        calls.extend(asyncio.create_task(asyncio.to_thread(release.wait, 20)) for _ in range(40))
        await asyncio.gather(*calls)

    async def story(_):
        await until(lambda: calls and isolation.has_busy_threads())
        return await asyncio.wait_for(asyncio.to_thread(str, "ours"), 3)

    try:
        assert play(lambda _: SimpleNamespace(run=run), story) == "ours"
        assert isolation.has_busy_threads()
    finally:
        release.set()
    asyncio.run(until(lambda: not isolation.has_busy_threads()))


def test_a_cancelled_worker_ends_after_its_threads():
    steps = []

    def work():
        steps.append("began")
        time.sleep(0.2)
        steps.append("ended")

    play(lambda _: SimpleNamespace(run=lambda: asyncio.to_thread(work)), lambda _: until(lambda: steps))

    assert steps == ["began", "ended"]
