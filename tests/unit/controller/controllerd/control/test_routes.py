"""Responses to requests that have no result, because of cancellation, a timeout or a lost quorum."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec
import pytest

from controller.controllerd.control import routes
from controller.controllerd.control.routes import Route
from dbaccessor.support import decoding
from samples.statuses import typed

SERVING = typed({"state": "serving"})
LOST = typed(
    {
        "state": "waiting",
        "cluster": {"health": "no-quorum"},
        "waits": [{"for": "a leader", "remedy": "revive controller 1"}],
    }
)


class Work:
    """The output of a route's manifold. `never` sets `begun` and then blocks forever."""

    def __init__(self) -> None:
        self.begun = threading.Event()
        self.task: asyncio.Task[Any] | None = None

    async def never(self) -> None:
        self.task = asyncio.current_task()
        self.begun.set()
        await asyncio.Event().wait()

    async def late(self) -> None:
        raise TimeoutError

    async def soon(self) -> str:
        return "done"


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    made = asyncio.new_event_loop()
    thread = threading.Thread(target=made.run_forever)
    thread.start()
    yield made
    made.call_soon_threadsafe(made.stop)
    thread.join()
    made.close()


def ask(
    work: Work, loop: asyncio.AbstractEventLoop, method: str, handle: Any, cluster: Any = SERVING, **options: Any
) -> tuple[int, Any]:
    async def told() -> dict[str, Any]:
        return cluster() if callable(cluster) else cluster

    route = Route(method, "/it", "work", handle, **options)
    status, _, answer = routes.handlers([route], lambda _: work, loop, told)[(method, "/it")](b"")
    assert isinstance(answer, bytes)
    return status, json.loads(answer)


KINDS = [("POST", False, 409, "Indefinite"), ("POST", True, 503, "NotReady"), ("GET", False, 503, "NotReady")]


@pytest.mark.parametrize(("method", "reads", "status", "error"), KINDS)
def test_cancelled_change_is_indefinite_and_cancelled_read_not_ready(
    loop: asyncio.AbstractEventLoop, method: str, reads: bool, status: int, error: str
):
    work = Work()
    with ThreadPoolExecutor(1) as threads:
        asked = threads.submit(ask, work, loop, method, Work.never, reads=reads)
        work.begun.wait()
        assert work.task is not None
        loop.call_soon_threadsafe(work.task.cancel)
        found, answer = asked.result()

    assert (found, answer["error"]) == (status, error)
    assert "controllerd is stopping" in answer["reason"]


@pytest.mark.parametrize(("method", "reads", "status", "error"), KINDS)
def test_timed_out_change_is_indefinite_and_read_not_ready(
    loop: asyncio.AbstractEventLoop, method: str, reads: bool, status: int, error: str
):
    found, answer = ask(Work(), loop, method, Work.never, reads=reads, limit_seconds=0.05)
    assert (found, answer) == (status, {"error": error, "reason": "no result within 0.05 s"})

    found, answer = ask(Work(), loop, method, Work.late, reads=reads)
    assert (found, answer["error"]) == (status, error)


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_without_a_quorum_the_remedy_is_returned_immediately(loop: asyncio.AbstractEventLoop, method: str):
    found, answer = ask(Work(), loop, method, Work.never, LOST)

    remedy = {"error": "NoQuorum", "reason": "the cluster has no quorum: revive controller 1"}
    assert (found, answer) == (503, remedy)


def test_quorum_lost_during_a_change_is_indefinite(loop: asyncio.AbstractEventLoop):
    work = Work()

    found, answer = ask(work, loop, "POST", Work.never, lambda: LOST if work.begun.is_set() else SERVING)

    assert (found, answer["error"]) == (409, "Indefinite")
    assert "revive controller 1" in answer["reason"]


def test_finished_work_returns_200_with_its_result(loop: asyncio.AbstractEventLoop):
    assert ask(Work(), loop, "POST", Work.soon) == (200, "done")


@pytest.mark.parametrize("body", [b"{", b'{"text": "\xff"}', b'{"more": ' + b"[" * 100_000])
def test_invalid_body_returns_400(body: bytes):
    class Asked(msgspec.Struct):
        text: str = ""

    status, _, answer = routes.with_errors(lambda given: decoding.from_json(given, Asked))(body)

    assert status == 400
    assert b"invalid request" in answer
