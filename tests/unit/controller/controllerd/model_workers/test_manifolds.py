"""The concurrency limits that the workers of different models share."""

from __future__ import annotations

import asyncio
from unittest.mock import MagicMock

from controller.controllerd.model_workers import manifolds
from controller.controllerd.model_workers.manager import ModelWatch
from controller.domain.models.model import ALIVE, Model
from fakes import jumping_loop


def test_only_two_provisioners_of_a_controller_open_their_databases_at_a_time():
    async def story():
        turns, opened = manifolds.ConcurrencyLimits(), []

        async def run(*_, **__):
            opened.append(True)
            await asyncio.Event().wait()

        other = MagicMock()
        other.responsibility.fenced.return_value.run = run
        tasks = []
        for number in range(5):
            watch = ModelWatch(Model(f"uuid-{number}", f"model-{number}", "", ALIVE, ""), machine_changes=1)
            table = manifolds.model_manifolds(watch, other, other, other, other, other, turns)
            worker = table["compute-provisioner"].start(lambda name, _, w=watch: w if name == "model" else other)
            tasks.append(asyncio.create_task(worker.run()))
        done, running = await asyncio.wait(tasks, timeout=1)
        assert (done, len(opened)) == (set(), 2)
        for task in running:
            task.cancel()

    jumping_loop.run(story())
