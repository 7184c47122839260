"""The dependency engine's starts, restarts, delays and stops, in simulated time."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import logging
import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from controller.engine import Bounce, Engine, EngineError, Getter, Manifold, Missing, Uninstall, Worker
from controller.engine.engine import Delays
from fakes import jumping_loop
from message_facts import has_facts, with_facts

NO_DICE = random.Random()
NO_DICE.uniform = lambda a, b: 1.0  # type: ignore[method-assign]


class Idle:
    """A worker that runs until it is stopped, and records each start and end."""

    def __init__(self, name: str, diary: list[str], gets: tuple[object, ...] = ()) -> None:
        self.name = name
        self.gets = gets
        self._diary = diary
        self.end: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def run(self) -> None:
        self._diary.append(f"+{self.name}")
        try:
            await self.end
        finally:
            self._diary.append(f"-{self.name}")

    def report(self) -> dict[str, object]:
        return {"name": self.name}


class Stage:
    """Creates manifolds whose workers can be looked up and stopped by name."""

    def __init__(self) -> None:
        self.diary: list[str] = []
        self.workers: dict[str, Idle] = {}
        self.starts: list[tuple[float, str]] = []

    def manifold(self, name: str, *inputs: str, fail: Callable[[], Exception | None] = lambda: None) -> Manifold:
        def start(get: Getter) -> Worker:
            self.starts.append((asyncio.get_running_loop().time(), name))
            error = fail()
            if error is not None:
                raise error
            self.workers[name] = Idle(name, self.diary, tuple(get(i, Idle) for i in inputs))
            return self.workers[name]

        return Manifold(start, inputs)

    def end(self, name: str, error: Exception | None = None) -> None:
        future = self.workers[name].end
        future.set_result(None) if error is None else future.set_exception(error)

    def times(self, name: str) -> list[float]:
        return [round(at, 3) for at, who in self.starts if who == name]


@contextlib.asynccontextmanager
async def running(manifolds: dict[str, Manifold], **options: Any) -> AsyncIterator[Engine]:
    engine = Engine(manifolds, rng=NO_DICE, **options)
    task = asyncio.create_task(engine.run())
    await asyncio.sleep(0.5)
    try:
        yield engine
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


def states(engine: Engine) -> dict[str, str]:
    return {name: told["state"] for name, told in engine.report()["manifolds"].items()}


def test_workers_start_in_any_order_and_find_their_inputs():
    async def play() -> None:
        stage = Stage()
        table = {"c": stage.manifold("c", "a", "b"), "b": stage.manifold("b", "a"), "a": stage.manifold("a")}
        async with running(table) as engine:
            assert states(engine) == {"a": "started", "b": "started", "c": "started"}
            assert stage.workers["c"].gets == (stage.workers["a"], stage.workers["b"])

    jumping_loop.run(play())


def test_a_worker_whose_input_ends_is_stopped_and_waits_for_it():
    async def play() -> None:
        stage = Stage()
        async with running({"a": stage.manifold("a"), "b": stage.manifold("b", "a")}) as engine:
            stage.end("a")
            await asyncio.sleep(1)
            assert states(engine) == {"a": "stopped", "b": "stopped"}
            told = engine.report()["manifolds"]
            assert told["a"]["why"] == "finished"
            assert told["b"]["why"] == "missing: a"

    jumping_loop.run(play())


def test_failed_worker_restarts_with_its_dependants():
    async def play() -> None:
        stage = Stage()
        table = {"a": stage.manifold("a"), "b": stage.manifold("b", "a"), "c": stage.manifold("c", "b")}
        async with running(table) as engine:
            first = stage.workers["c"]
            stage.end("a", ValueError("it broke"))
            await asyncio.sleep(1)
            assert engine.report()["manifolds"]["a"]["why"] == "failed: ValueError: it broke"
            await asyncio.sleep(4)
            assert states(engine) == {"a": "started", "b": "started", "c": "started"}
            assert stage.workers["c"] is not first
            assert stage.workers["c"].gets == (stage.workers["b"],)

    jumping_loop.run(play())


def test_error_delay_grows_up_to_the_longest():
    async def play() -> None:
        stage = Stage()
        delays = Delays(error=3, factor=2, longest=20, reset_after=60)
        async with running({"a": stage.manifold("a", fail=lambda: ValueError("no"))}, delays=delays):
            await asyncio.sleep(100)
            starts = stage.times("a")
            assert [round(b - a) for a, b in itertools.pairwise(starts)] == [3, 6, 12, 20, 20, 20]

    jumping_loop.run(play())


def test_error_delay_resets_after_a_long_run():
    async def play() -> None:
        stage = Stage()
        broken = [True, True, False, False]

        def fail() -> Exception | None:
            return ValueError("no") if broken.pop(0) else None

        async with running({"a": stage.manifold("a", fail=fail)}, delays=Delays(error=3, factor=2)):
            await asyncio.sleep(100)  # It failed at 0 and 3, runs since 9.
            began = asyncio.get_running_loop().time()
            stage.end("a", ValueError("after a long time"))
            await asyncio.sleep(10)
            assert stage.times("a")[-1] - began == pytest.approx(3)

    jumping_loop.run(play())


def test_bounce_restarts_immediately_and_finished_worker_stays_stopped():
    async def play() -> None:
        stage = Stage()
        async with running({"a": stage.manifold("a"), "b": stage.manifold("b")}) as engine:
            stage.end("a", Bounce("new settings"))
            stage.end("b")
            await asyncio.sleep(0.1)
            assert states(engine) == {"a": "started", "b": "stopped"}
            assert len(stage.times("a")) == 2

    jumping_loop.run(play())


def test_uninstalled_worker_never_restarts():
    async def play() -> None:
        stage = Stage()
        async with running({"a": stage.manifold("a"), "b": stage.manifold("b", "a")}) as engine:
            stage.end("a", Uninstall("done for good"))
            await asyncio.sleep(200)
            assert states(engine) == {"a": "uninstalled", "b": "stopped"}

    jumping_loop.run(play())


def test_a_fatal_error_stops_all_dependants_first_and_is_raised():
    async def play() -> None:
        stage = Stage()
        table = {"a": stage.manifold("a"), "b": stage.manifold("b", "a"), "c": stage.manifold("c")}
        engine = Engine(table, is_fatal=lambda e: isinstance(e, KeyError), rng=NO_DICE)
        task = asyncio.create_task(engine.run())
        await asyncio.sleep(1)
        stage.end("c", KeyError("the end"))
        with pytest.raises(KeyError, match="the end"):
            await task
        assert stage.diary[-2:] == ["-b", "-a"]
        assert engine.report()["state"] == "stopped"
        assert "the end" in engine.report()["error"]

    jumping_loop.run(play())


def test_restarted_input_ends_the_error_delay():
    async def play() -> None:
        stage = Stage()
        fails: list[Exception] = [ValueError("no use without a fresh a")]
        table = {
            "a": stage.manifold("a"),
            "b": stage.manifold("b", "a", fail=lambda: fails.pop() if fails else None),
        }
        async with running(table, delays=Delays(error=50)) as engine:
            stage.end("a", Bounce())
            await asyncio.sleep(1)
            assert states(engine) == {"a": "started", "b": "started"}

    jumping_loop.run(play())


def test_input_that_starts_during_a_failure_ends_the_error_delay():
    async def play() -> None:
        stage = Stage()
        # In one turn of the loop b fails for want of a, and then a starts.
        table = {
            "b": stage.manifold("b", "a", fail=lambda: None if "a" in stage.workers else ValueError("no use without")),
            "a": stage.manifold("a"),
        }
        async with running(table, delays=Delays(error=30)) as engine:
            assert states(engine) == {"a": "started", "b": "started"}
            assert len(stage.times("b")) == 2

    logging.disable(logging.CRITICAL)
    try:
        jumping_loop.run(play())
    finally:
        logging.disable(logging.NOTSET)


def test_filter_can_replace_an_error():
    async def play() -> None:
        stage = Stage()
        seen: list[Exception] = []

        def into_uninstall(error: Exception) -> Exception:
            seen.append(error)
            return Uninstall("not here")

        manifold = Manifold(stage.manifold("a", fail=lambda: KeyError("x")).start, filter=into_uninstall)
        async with running({"a": manifold}) as engine:
            assert states(engine) == {"a": "uninstalled"}
            assert [type(e) for e in seen] == [KeyError]

    jumping_loop.run(play())


def test_output_replaces_the_worker_and_its_type_is_checked():
    async def play() -> None:
        stage = Stage()
        number = Manifold(stage.manifold("number").start, output=lambda worker: 42)
        given: list[object] = []

        def wants(kind: type) -> Manifold:
            def start(get: Getter) -> Worker:
                given.append(get("number", kind))
                return Idle("x", [])

            return Manifold(start, ("number",))

        async with running({"number": number, "int": wants(int), "str": wants(str)}) as engine:
            assert given == [42]
            assert engine.report()["manifolds"]["str"]["why"] == "missing: number offers int, not str"

    jumping_loop.run(play())


def test_undeclared_input_fails_and_names_both_manifolds(caplog: pytest.LogCaptureFixture):
    async def play() -> None:
        stage = Stage()

        def start(get: Getter) -> Worker:
            return get("a", Idle)

        with caplog.at_level(logging.CRITICAL):
            async with running({"a": stage.manifold("a"), "b": Manifold(start)}) as engine:
                why = engine.report()["manifolds"]["b"]["why"]
        assert has_facts(why, "b requested a", "not declare")

    jumping_loop.run(play())


def test_a_cycle_and_an_unknown_input_are_refused_by_name():
    stage = Stage()
    table = {"a": stage.manifold("a", "c"), "b": stage.manifold("b", "a"), "c": stage.manifold("c", "b")}
    with pytest.raises(EngineError, match="dependency cycle: a -> c -> b -> a"):
        Engine(table)
    with pytest.raises(EngineError, match=with_facts("b depends on nobody", "not a known manifold")):
        Engine({"b": stage.manifold("b", "nobody")})
    with pytest.raises(EngineError, match="dependency cycle: b -> b"):
        Engine({"b": stage.manifold("b", "b")})


def test_stop_ends_dependants_before_their_inputs():
    async def play() -> None:
        stage = Stage()
        table = {"a": stage.manifold("a"), "b": stage.manifold("b", "a"), "c": stage.manifold("c", "b", "a")}
        async with running(table):
            stage.diary.clear()
        assert stage.diary == ["-c", "-b", "-a"]

    jumping_loop.run(play())


def test_hold_back_stops_worker_and_dependants_until_let_go():
    async def play() -> None:
        on = Stage()
        async with running({"a": on.manifold("a"), "b": on.manifold("b", "a"), "c": on.manifold("c")}) as engine:
            engine.hold_back("a")
            await asyncio.sleep(60)
            assert {name: m["state"] for name, m in engine.report()["manifolds"].items()} == {
                "a": "stopped",
                "b": "stopped",
                "c": "started",
            }
            engine.let_go("a")
            await asyncio.sleep(0.1)
            assert {m["state"] for m in engine.report()["manifolds"].values()} == {"started"}

    jumping_loop.run(play())


@pytest.mark.parametrize("held_seconds", [None, 60])
def test_worker_that_is_held_back_before_its_first_step_starts_when_let_go(held_seconds: float | None):
    async def play() -> None:
        stage = Stage()
        async with running({"a": stage.manifold("a")}) as engine:
            engine.hold_back("a")
            await asyncio.sleep(1)

            engine.let_go("a")
            engine.hold_back("a")
            if held_seconds:
                await asyncio.sleep(held_seconds)
                assert engine.report()["manifolds"]["a"]["state"] == "stopped"
            engine.let_go("a")
            await asyncio.sleep(0.1)

            assert stage.diary == ["+a", "-a", "+a"]

    jumping_loop.run(play())


def test_error_during_stop_is_logged_and_the_worker_restarts(caplog: pytest.LogCaptureFixture):
    async def play() -> None:
        stage = Stage()

        class Clumsy:
            async def run(self) -> None:
                try:
                    await asyncio.Event().wait()
                finally:
                    raise ValueError("could not close")

        def start(get: Getter) -> Worker:
            get("a", Idle)
            return Clumsy()

        async with running({"a": stage.manifold("a"), "b": Manifold(start, ("a",))}) as engine:
            stage.end("a", Bounce())
            await asyncio.sleep(1)
            assert "could not close" in caplog.text
            assert states(engine)["b"] == "started"
            assert engine.report()["manifolds"]["b"]["start-count"] == 2

    jumping_loop.run(play())


def test_engine_stop_waits_for_a_worker_that_is_already_stopping():
    async def play() -> None:
        stage = Stage()

        class Careful:
            async def run(self) -> None:
                try:
                    await asyncio.Event().wait()
                finally:
                    stage.diary.append("b begins to end")
                    await asyncio.sleep(3)
                    stage.diary.append("b has ended")

        def start(get: Getter) -> Worker:
            get("a", Idle)
            return Careful()

        async with running({"a": stage.manifold("a"), "b": Manifold(start, ("a",))}):
            stage.diary.clear()
            stage.end("a", Bounce())
            await asyncio.sleep(1)
        assert stage.diary == ["-a", "b begins to end", "+a", "b has ended", "-a"]

    jumping_loop.run(play())


def test_fatal_error_ends_the_engine_despite_a_pending_start():
    async def play() -> None:
        stage = Stage()
        table = {
            "a": stage.manifold("a"),
            "b": stage.manifold("b", "a", "never"),
            "never": stage.manifold("never", fail=lambda: Missing("what never comes")),
        }
        engine = Engine(table, is_fatal=lambda e: isinstance(e, KeyError), rng=NO_DICE)
        task = asyncio.create_task(engine.run())
        await asyncio.sleep(1)
        stage.end("a", KeyError("the end"))
        with pytest.raises(KeyError, match="the end"):
            await task

    jumping_loop.run(play())


@pytest.mark.parametrize("end", [Missing("it is gone"), Uninstall("not needed"), Bounce("again"), ValueError("broken")])
def test_stopped_worker_restarts_immediately_after_any_exception(end: Exception):
    """The worker's inputs changed while it stopped, and no later event would restart it."""

    async def play() -> None:
        stage = Stage()

        class Slow:
            async def run(self) -> None:
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(1)  # By now its input is back.
                    raise end

        def start(get: Getter) -> Worker:
            get("a", Idle)
            stage.starts.append((asyncio.get_running_loop().time(), "b"))
            return Slow()

        async with running({"a": stage.manifold("a"), "b": Manifold(start, ("a",))}) as engine:
            told = asyncio.get_running_loop().time()
            stage.end("a", Bounce())
            await asyncio.sleep(1.5)
            assert states(engine) == {"a": "started", "b": "started"}
            assert stage.times("b")[-1] - told == pytest.approx(1.01)

    logging.disable(logging.CRITICAL)
    try:
        jumping_loop.run(play())
    finally:
        logging.disable(logging.NOTSET)


def test_worker_cancelled_by_other_code_has_failed():
    async def play() -> None:
        stage = Stage()

        class Hurt:
            async def run(self) -> None:
                raise asyncio.CancelledError

        def start(_: Getter) -> Worker:
            stage.starts.append((asyncio.get_running_loop().time(), "a"))
            return Hurt()

        async with running({"a": Manifold(start)}) as engine:
            await asyncio.sleep(2)
            assert engine.report()["manifolds"]["a"]["why"].startswith("failed: EngineError: cancelled")
            assert len(stage.times("a")) == 1

    logging.disable(logging.CRITICAL)
    try:
        jumping_loop.run(play())
    finally:
        logging.disable(logging.NOTSET)


def test_error_delay_grows_by_its_factor_up_to_the_longest():
    delays = Delays(error=3, factor=1.2, longest=120)

    assert [round(delays.after(n), 2) for n in (0, 1, 2, 3, 21, 22, 99)] == [3, 3, 3.6, 4.32, 115.01, 120, 120]


def test_error_delay_has_ten_percent_jitter():
    async def play() -> None:
        stage = Stage()
        engine = Engine({"a": stage.manifold("a", fail=lambda: ValueError("no"))}, delays=Delays(factor=1))
        task = asyncio.create_task(engine.run())
        await asyncio.sleep(300)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        waited = [b - a for a, b in itertools.pairwise(stage.times("a"))]
        assert 2.699 < min(waited) < 2.9
        assert 3.1 < max(waited) < 3.301

    logging.disable(logging.CRITICAL)
    try:
        jumping_loop.run(play())
    finally:
        logging.disable(logging.NOTSET)


def test_missing_counts_as_one_error_and_finishing_resets_the_count():
    async def play() -> None:
        stage = Stage()
        ends: list[Exception | None] = [Missing("x"), ValueError("no"), None, ValueError("no"), None]

        class Short:
            async def run(self) -> None:
                error = ends.pop(0)
                if error is not None:
                    raise error

        def start(get: Getter) -> Worker:
            stage.starts.append((asyncio.get_running_loop().time(), "b"))
            get("a", Idle)
            return Short()

        async with running(
            {"a": stage.manifold("a"), "b": Manifold(start, ("a",))}, delays=Delays(error=3, factor=2)
        ) as engine:
            # It began with Missing at least once. An input that comes back makes it try.
            assert engine.report()["manifolds"]["b"]["why"] == "missing: x"
            stage.end("a", Bounce())
            await asyncio.sleep(20)
            first, second = stage.times("b")[-2:]
            assert second - first == pytest.approx(6), "the second error in a row doubles the delay"
            stage.end("a", Bounce())
            await asyncio.sleep(20)
            first, second = stage.times("b")[-2:]
            assert second - first == pytest.approx(3), "finishing resets the delay"
            assert not ends

    logging.disable(logging.CRITICAL)
    try:
        jumping_loop.run(play())
    finally:
        logging.disable(logging.NOTSET)


@given(st.data())
def test_no_worker_runs_with_a_stale_input(data: st.DataObject):
    """For any graph and any order of ends, the workers that run in the end use the current outputs of their inputs."""
    count = data.draw(st.integers(1, 6))
    names = [f"w{n}" for n in range(count)]
    inputs = {n: tuple(data.draw(st.sets(st.sampled_from(names[:i])))) if i else () for i, n in enumerate(names)}
    ends = data.draw(
        st.lists(st.tuples(st.sampled_from(names), st.sampled_from([None, Bounce, ValueError, Missing])), max_size=8)
    )
    pauses = data.draw(st.lists(st.sampled_from([0.0, 0.005, 0.02, 5.0]), min_size=len(ends), max_size=len(ends)))

    async def play() -> None:
        stage = Stage()
        async with running({n: stage.manifold(n, *inputs[n]) for n in names}) as engine:
            for (name, kind), pause in zip(ends, pauses, strict=True):
                if name in stage.workers and not stage.workers[name].end.done():
                    stage.end(name, None if kind is None else kind("told"))
                await asyncio.sleep(pause)
            await asyncio.sleep(300)
            now = states(engine)
            for name in names:
                if now[name] == "started":
                    assert stage.workers[name].gets == tuple(stage.workers[i] for i in inputs[name])
                    assert all(now[i] == "started" for i in inputs[name])
                elif engine.report()["manifolds"][name]["why"].startswith("missing: w"):
                    assert any(now[i] != "started" for i in inputs[name])
        alive = {n: stage.diary.count(f"+{n}") - stage.diary.count(f"-{n}") for n in names}
        assert set(alive.values()) == {0}

    logging.disable(logging.CRITICAL)
    try:
        jumping_loop.run(play())
    finally:
        logging.disable(logging.NOTSET)


def test_report_is_valid_json_for_any_worker_report():
    async def play() -> None:
        stage = Stage()

        class Talker(Idle):
            def report(self) -> dict[str, object]:
                return {"path": Path("/"), "error": ValueError("no"), "seen": {3}, "of": {("a", 1): None}}

        class Circle(Idle):
            def report(self) -> dict[str, object]:
                told: dict[str, object] = {}
                told["self"] = told
                return told

        def talking(kind: type[Idle]) -> Manifold:
            return Manifold(lambda _: kind("talker", stage.diary))

        async with running({"a": talking(Talker), "b": talking(Circle), "c": stage.manifold("c")}) as engine:
            told = json.loads(json.dumps(engine.report()))["manifolds"]
            assert told["a"]["report"]["path"] == "PosixPath('/')"
            assert told["a"]["report"]["seen"] == [3]
            assert "report" not in told["b"]
            assert told["c"]["report"] == {"name": "c"}
            stage.end("c", Uninstall("no \udcff"))
            await asyncio.sleep(0.5)
            assert engine.report()["manifolds"]["c"]["why"] == "no ?"

    jumping_loop.run(play())
