"""controller.controllerd.control.database_routes: the total deadline of a request when there is no leader."""

from __future__ import annotations

import asyncio
import contextlib
import json
import threading
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, cast

import pytest

from controller.controllerd.control.database_routes import DatabaseRoutes
from controller.unit import unix_http
from dbaccessor import errors
from dbaccessor.sql import statements, tokens
from samples.statuses import typed


class Leaderless:
    """A worker that lists its databases `knows` times, and then finds no leader before any deadline."""

    def __init__(self, knows: int = 0, takes_seconds: float = 0.0) -> None:
        self.knows = knows
        self.takes_seconds = takes_seconds
        self.given: list[float] = []
        self.databases = self

    async def names(self, *, deadline_seconds: float = 10) -> tuple[str, ...]:
        self.given.append(deadline_seconds)
        if self.knows > 0:
            self.knows -= 1
            await asyncio.sleep(self.takes_seconds)
            return ("controller",)
        await self._poll(deadline_seconds)
        raise AssertionError

    def status(self) -> dict[str, Any]:
        return typed({"state": "waiting"})

    def unlisted(self, _: str) -> Leaderless:
        return self

    async def read(self, sql: str, params: object, *, deadline_seconds: float = 10) -> object:
        self.given.append(deadline_seconds)
        return await self._poll(deadline_seconds)

    @contextlib.asynccontextmanager
    async def transaction(self, *, deadline_seconds: float = 10) -> AsyncIterator[object]:
        self.given.append(deadline_seconds)
        yield await self._poll(deadline_seconds)

    async def _poll(self, seconds: float) -> object:
        await asyncio.sleep(seconds)
        raise errors.NotReady("no leader was found")


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    made = asyncio.new_event_loop()
    thread = threading.Thread(target=made.run_forever)
    thread.start()
    yield made
    made.call_soon_threadsafe(made.stop)
    thread.join()
    made.close()


def ask(worker: Leaderless, loop: asyncio.AbstractEventLoop, request: tuple[str, str], **body: Any) -> tuple[int, Any]:
    handler: unix_http.Handler = DatabaseRoutes(cast(Any, worker), loop, "1", "1.18").routes()[request]
    status, _, answer = handler(json.dumps(body).encode())
    assert isinstance(answer, bytes)
    return status, json.loads(answer)


REQUESTS = [("GET", "/databases"), ("POST", "/sql"), ("POST", "/sql/write")]


@pytest.mark.parametrize("request_", REQUESTS)
def test_request_without_a_leader_is_not_ready_at_its_deadline(
    loop: asyncio.AbstractEventLoop, request_: tuple[str, str]
):
    began = time.monotonic()
    status, answer = ask(Leaderless(), loop, request_, **{"sql": "SELECT 1", "deadline-seconds": 0.1})

    assert (status, answer) == (503, {"error": "NotReady", "reason": "no leader was found"})
    assert time.monotonic() - began < 1


@pytest.mark.parametrize("request_", REQUESTS[1:])
def test_database_lookup_and_statement_share_one_deadline(loop: asyncio.AbstractEventLoop, request_: tuple[str, str]):
    worker = Leaderless(knows=1, takes_seconds=0.1)

    status, _ = ask(worker, loop, request_, **{"sql": "SELECT 1", "deadline-seconds": 0.25})

    assert status == 503
    assert worker.given[0] == 0.25
    assert 0 < worker.given[1] <= 0.15


class Parsing(Leaderless):
    """A worker that parses the statement on the event loop, as the client does, and then finds no leader."""

    async def read(self, sql: str, params: object, *, deadline_seconds: float = 10) -> object:
        statements._long_cache.clear()  # Other long statements have arrived in the meantime.
        assert not statements.read(sql).changes_setting
        raise errors.NotReady("no leader was found")


@pytest.mark.parametrize("request_", REQUESTS[1:])
@pytest.mark.parametrize("verb", ["SELECT ", "PRAGMA table_info "])
def test_long_statement_is_never_tokenized_on_the_event_loop(
    loop: asyncio.AbstractEventLoop, monkeypatch: pytest.MonkeyPatch, request_: tuple[str, str], verb: str
):
    threads = set()
    split = tokens._split
    monkeypatch.setattr(tokens, "_split", lambda sql: threads.add(threading.current_thread().name) or split(sql))
    sql = f"{verb} (1, '{'a' * 100_000}{request_[1]}')"

    status, _ = ask(Parsing(knows=1), loop, request_, **{"sql": sql, "deadline-seconds": 0.1})

    assert (status, threads) == (503, {"sql-parser_0"})


def test_get_databases_needs_no_body(loop: asyncio.AbstractEventLoop):
    handler = DatabaseRoutes(cast(Any, Leaderless(knows=1)), loop, "1", "1.18").routes()[("GET", "/databases")]

    assert handler(b"")[0] == 200


class Stuck(Leaderless):
    """A worker whose COMMIT is never answered."""

    def __init__(self) -> None:
        super().__init__(knows=1)
        self.begun = threading.Event()
        self.task: asyncio.Task[Any] | None = None

    async def _poll(self, seconds: float) -> object:
        self.task = asyncio.current_task()
        self.begun.set()
        return await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("request_", "apply", "expected"),
    [
        (REQUESTS[2], True, (409, "Indefinite")),
        (REQUESTS[2], False, (503, "NotReady")),
        (REQUESTS[1], False, (503, "NotReady")),
    ],
)
def test_cancelled_write_is_indefinite_only_if_applied(
    loop: asyncio.AbstractEventLoop, request_: tuple[str, str], apply: bool, expected: tuple[int, str]
):
    worker = Stuck()
    with ThreadPoolExecutor(1) as threads:
        asked = threads.submit(ask, worker, loop, request_, sql="SELECT 1", apply=apply)
        worker.begun.wait()
        assert worker.task is not None
        loop.call_soon_threadsafe(worker.task.cancel)
        status, answer = asked.result()

    assert (status, answer["error"]) == expected
