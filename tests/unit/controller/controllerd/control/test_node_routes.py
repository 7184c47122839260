"""The node's routes on control.socket: a slow rebuild, the health page, and a leaving unit."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, cast

import pytest

from controller.controllerd.control import node_routes
from controller.controllerd.control.node_routes import NodeRoutes
from dbaccessor.member.reporting.charm_hooks import CharmHooks
from samples.statuses import typed


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    """An event loop on its own thread, as the daemon's loop is from the socket threads' point of view."""
    made = asyncio.new_event_loop()
    thread = threading.Thread(target=made.run_forever)
    thread.start()
    yield made
    made.call_soon_threadsafe(made.stop)
    thread.join()
    made.close()


def test_slow_rebuild_is_answered_and_continues(loop: asyncio.AbstractEventLoop, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(node_routes, "_REBUILD_LIMIT_SECONDS", 0.1)
    let_go, ended = asyncio.Event(), threading.Event()

    async def rebuild(force: bool) -> None:
        assert force
        await let_go.wait()
        ended.set()

    worker = SimpleNamespace(commands=SimpleNamespace(rebuild=rebuild))
    none: Any = None
    routes = NodeRoutes(cast(Any, worker), loop, {}, none, none, none, none)

    status, _, body = routes.control()["POST", "/rebuild"](b'{"force": true}')

    assert status == 200
    answer = json.loads(body)
    assert answer["done"] is False
    assert "not finished after 0.1 s, but still in progress" in answer["reason"]
    loop.call_soon_threadsafe(let_go.set)
    assert ended.wait(5), "the rebuild continues after the timeout"


def test_the_reason_on_the_health_page_is_one_line():
    none: Any = None
    worker = SimpleNamespace(status=lambda: typed({"state": "failed", "reason": "no room\nok\x1b[2K"}))

    assert NodeRoutes(cast(Any, worker), none, {}, none, none, none, none).unwell() == r"failed: no room\nok\x1b[2K"


def test_leaving_unit_is_asked_for_no_more_hooks(loop: asyncio.AbstractEventLoop):
    none: Any = None
    asked, unused = [], dict.fromkeys(("store", "disk", "roster", "records", "cluster_view", "status"))
    news = CharmHooks(notify=lambda: asked.append("a hook"), **unused)
    routes = NodeRoutes(cast(Any, SimpleNamespace(charm_hooks=news)), loop, {}, none, none, none, none)
    news.notify()

    status, _, _ = routes.control()["POST", "/unit-leaves"](b"")
    news.notify()

    assert (status, asked) == (204, ["a hook"])
