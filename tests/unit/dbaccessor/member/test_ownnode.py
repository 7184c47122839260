"""`OwnNode`: a stop that succeeds, fails or hangs, and when the node is restarted."""

from __future__ import annotations

import asyncio
import threading

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.localnode import MemberFact, Probe
from dbaccessor.member import ownnode
from dbaccessor.member.ownnode import OwnNode
from dbaccessor.network.raftterms import Terms


class NodeThatStops:
    def __init__(self, how) -> None:
        self.running = True
        self._how = how

    def stop(self) -> None:
        self._how()
        self.running = False


def own_node(tmp_path, how) -> OwnNode:
    own = OwnNode(tmp_path)
    own._node = NodeThatStops(how)
    return own


def test_node_that_never_stops_is_stuck_at_the_limit(tmp_path, caplog):
    let_go = threading.Event()
    own = own_node(tmp_path, let_go.wait)

    async def story() -> None:
        await own.stop(limit_seconds=0.05)
        assert (own.stuck, own.running) == (True, False)
        await own.finish(limit_seconds=0.05)
        assert own.stuck

    asyncio.run(story())

    assert "it waits for a request that does not end" in caplog.text
    assert "it ends with this process" in caplog.text
    let_go.set()


def test_a_node_that_stops_is_not_stuck(tmp_path):
    own = own_node(tmp_path, lambda: None)

    asyncio.run(own.stop())

    assert (own.stuck, own.running) == (False, False)


def test_failed_stop_raises_and_is_not_stuck(tmp_path):
    def fail() -> None:
        raise errors.Refused("it says no")

    own = own_node(tmp_path, fail)

    with pytest.raises(errors.Refused, match="it says no"):
        asyncio.run(own.stop())
    assert not own.stuck


@pytest.mark.parametrize(("leader", "spoken", "restarts"), [("", 50, True), ("", 0, False), ("other", 50, False)])
def test_a_voter_that_ignores_its_leader_restarts(tmp_path, monkeypatch, leader: str, spoken: int, restarts: bool):
    own, node = OwnNode(tmp_path), NodeThatSays()
    own.local, own.terms, own._name = node, Terms(7), "me"
    node.probed = Probe(leader, (MemberFact(7, "me", "voter"),))
    asyncio.run(own.poll())
    own.terms.spoken = spoken
    asyncio.run(own.poll())
    assert not own.deposed, "it may be receiving a large message"
    monkeypatch.setattr(ownnode, "_IGNORING_SECONDS", 0.0)

    asyncio.run(own.poll())

    assert own.deposed is restarts


class NodeThatSays:
    def __init__(self) -> None:
        self.probed: Probe | None = None

    async def probe(self, deadline_seconds: float) -> Probe | None:
        return self.probed


def test_a_voter_that_was_busy_while_its_leader_spoke_does_not_restart(tmp_path, monkeypatch):
    """It has replayed its log for seconds, and the leader has stepped down meanwhile."""
    monkeypatch.setattr(ownnode, "_IGNORING_SECONDS", 0.0)
    own, node, leaderless = OwnNode(tmp_path), NodeThatSays(), Probe("", (MemberFact(7, "me", "voter"),))
    own.local, own.terms, own._name = node, Terms(7), "me"

    for node.probed, own.terms.spoken in ((leaderless, 0), (None, 50), (leaderless, 50)):
        asyncio.run(own.poll())

    assert not own.deposed


@pytest.mark.parametrize(
    ("leaders", "has_hooks", "restarts"),
    [
        (["me", "other"], True, False),
        (["me", "other"], False, True),
        (["me", None, ""], False, True),
        (["other", "me", None, "me"], False, False),
    ],
)
def test_a_former_leader_restarts_only_if_its_sqlite_has_no_hooks(tmp_path, leaders, has_hooks, restarts):
    own = OwnNode(tmp_path)
    own._name, own.local, own._has_hooks = "me", NodeThatSays(), has_hooks

    for leader in leaders:
        own.local.probed = None if leader is None else Probe(leader, ())
        asyncio.run(own.poll())

    assert own.deposed is restarts
