"""`NodeManager`: a stop that succeeds, fails or hangs."""

from __future__ import annotations

import asyncio
import threading

import pytest

from dbaccessor import errors
from dbaccessor.member.node_manager import NodeManager
from message_facts import has_facts


class NodeThatStops:
    def __init__(self, how) -> None:
        self.running = True
        self._how = how

    def stop(self) -> None:
        self._how()
        self.running = False


def local_node(tmp_path, how) -> NodeManager:
    own = NodeManager(tmp_path)
    own._node = NodeThatStops(how)
    return own


def test_node_that_never_stops_is_stuck_at_the_limit(tmp_path, caplog):
    let_go = threading.Event()
    own = local_node(tmp_path, let_go.wait)

    async def story() -> None:
        await own.stop(limit_seconds=0.05)
        assert (own.stuck, own.running) == (True, False)
        await own.finish(limit_seconds=0.05)
        assert own.stuck

    asyncio.run(story())

    assert has_facts(caplog.text, "waiting", "request", "not finished")
    assert "it will exit with this process" in caplog.text
    let_go.set()


def test_a_node_that_stops_is_not_stuck(tmp_path):
    own = local_node(tmp_path, lambda: None)

    asyncio.run(own.stop())

    assert (own.stuck, own.running) == (False, False)


def test_failed_stop_raises_and_is_not_stuck(tmp_path):
    def fail() -> None:
        raise errors.Refused("it says no")

    own = local_node(tmp_path, fail)

    with pytest.raises(errors.Refused, match="it says no"):
        asyncio.run(own.stop())
    assert not own.stuck
