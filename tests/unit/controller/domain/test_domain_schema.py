"""Patches that wait for older controllers are applied later, while the workers already run."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from controller.domain import domain_schema
from dbaccessor import errors
from dbaccessor.schema import Patch
from fakes import jumping_loop

LATER = Patch(2, "0002-later.sql", (), needs=2)


def test_waiting_patches_are_retried_despite_indefinite_and_not_ready():
    async def play() -> None:
        answers = [(LATER,), errors.Indefinite("?"), errors.NotReady("?"), ()]
        asked: list[float] = []

        async def again() -> tuple[Patch, ...]:
            asked.append(round(asyncio.get_running_loop().time()))
            answer = answers.pop(0)
            if isinstance(answer, Exception):
                raise answer
            return answer

        worker = domain_schema.Patched("value", (LATER,), again)
        task = asyncio.create_task(worker.run())
        await asyncio.sleep(29)
        assert worker.value == "value"
        assert worker.report()["waiting"] == ["0002-later.sql"]
        await asyncio.sleep(100)
        assert asked == [30, 60, 61, 62]
        assert worker.report()["waiting"] == []
        assert not task.done()
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task

    jumping_loop.run(play())


def test_refused_patch_ends_the_worker_with_the_reason():
    async def play() -> None:
        async def again() -> tuple[Patch, ...]:
            raise errors.Refused("refresh this member")

        with pytest.raises(errors.Refused, match="refresh"):
            await domain_schema.Patched("value", (LATER,), again).run()

    jumping_loop.run(play())
