"""After any order of removals, power cuts and additions, the settled application databag is correct."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

import pytest

from fakes import jumping_loop
from models.agent_model import Run


async def _one(run: Run, rng: random.Random) -> None:
    units = run.model.units()
    some = rng.sample(units, rng.randint(1, min(2, len(units)))) if units else []
    match rng.choice(("add", "add", "remove", "force", "cut", "cut all", "fail", "wait", "wait")):
        case "add" if len(units) < 4:
            run.add()
        case "remove":
            for unit in some:
                run.model.start_dying(unit)
        case "force":
            await asyncio.gather(*(run.force(unit) for unit in some))
        case "cut":
            run.cut_power([unit.name for unit in some[:1]])
        case "cut all":
            run.cut_power()
        case "fail":
            run.failing = rng.choice(("", "config-changed", "stop", "db-cluster-relation-departed"))
        case "wait":
            await asyncio.sleep(rng.uniform(0, 6))
    if rng.random() < 0.5:
        await asyncio.sleep(rng.uniform(0, 0.3))


SEEDS = [pytest.param(seed, marks=[pytest.mark.long] * (seed >= 12)) for seed in range(200)]


@pytest.mark.parametrize("seed", SEEDS)
def test_any_order_ends_with_exactly_the_live_units_in_the_app_databag(tmp_path: Path, seed: int):
    async def story() -> tuple[list[str], list[str], bool]:
        rng = random.Random(seed)
        run = Run(rng, tmp_path)
        with run.going():
            run.add()
            for _ in range(25):
                await _one(run, rng)
            run.failing = ""
            run.add()
            await run.settle()
            return run.members, sorted(u.name for u in run.model.units()), run.app.lease.holder in run.app.units

    told, true, led = jumping_loop.run(story())

    assert told == true
    assert led


def test_model_is_busy_until_a_dying_leader_is_removed(tmp_path: Path):
    async def story() -> tuple[list[str], list[str]]:
        run = Run(random.Random(0), tmp_path)
        with run.going():
            run.add()
            run.add()
            await run.settle()
            leader = run.app.units[run.app.lease.holder or ""]
            run.model.start_dying(leader)
            await run.settle()
            return run.members, [u.name for u in run.model.units()]

    told, true = jumping_loop.run(story())

    assert told == true
    assert len(true) == 1


def test_peers_run_departed_even_if_the_dying_units_hooks_fail(tmp_path: Path):
    async def story() -> list[str]:
        run = Run(random.Random(0), tmp_path)
        with run.going():
            run.add()
            run.add()
            await run.settle()
            run.begun.clear()
            run.failing = "stop"
            run.model.start_dying(run.app.units["controller/1"])
            await asyncio.sleep(20)
            assert "controller/1" in run.app.units
            return run.begun

    begun = jumping_loop.run(story())

    assert "controller/0 db-cluster-relation-departed" in begun
    assert "controller/1 stop" in begun
    assert "controller/1 remove" not in begun


def test_units_boot_during_juju_outage_and_run_hooks_after_it(tmp_path: Path):
    async def story() -> tuple[list[str], list[str]]:
        run = Run(random.Random(0), tmp_path)
        with run.going():
            run.add()
            await run.settle()
            run.begun.clear()
            run.model.reachable = False
            run.cut_power()
            await asyncio.sleep(20)
            before = list(run.begun)
            run.model.reachable = True
            run.model.touch()
            await run.settle()
            return before, run.begun

    before, after = jumping_loop.run(story())

    assert (before, after) == ([], ["controller/0 start"])
