"""`RaftWatch`: which raft message exchanges indicate a fault in the local node, and when the node restarts."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from dbaccessor import timing
from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES_RESULT, Message
from dbaccessor.member.raft_watch import NOT_INSTALLED, REFUSING, STOPPED, RaftWatch
from dbaccessor.network.raft_terms import Listener, Terms
from samples import raft_messages

LEADER = MemberFact(8, "leader", "voter")
SNAPSHOT = raft_messages.install_snapshot(3, b"", b"x" * 8)  # It ends at index 10.


class Follower:
    """A node that gets ten heartbeats a second. `answer` is its rejected index and its last stored one, or None."""

    def __init__(self, role: str) -> None:
        self.role, self.now = role, 0.0
        self.watch = RaftWatch(lambda: self.now)
        self.leader: MemberFact | None = LEADER
        self.start()

    def start(self) -> None:
        self.watch.record_stop()
        self.terms = Terms(7)
        self.terms.following = Following(lambda: self.now)
        self.hear = Listener(self.terms, LEADER.dqlite_id)
        self.hear(memoryview(raft_messages.opening(LEADER.dqlite_id)))
        self.answer: tuple[int, int] | None = (0, 20)
        self.has_stopped = self.is_busy = False

    def say(self, rejected: int, last_stored: int) -> None:
        self.terms.following.record_sent(Message(APPEND_ENTRIES_RESULT, (3, rejected, last_stored), 0))

    async def send_as(self, member: MemberFact, message: bytes) -> None:
        if not self.has_stopped:
            self.terms.following.record_sent(Message(4, (0, 0, 1), 0))

    def after(self, seconds: int) -> str:
        async def play() -> None:
            for _ in range(10 * seconds):
                self.now += 0.1
                self.hear(memoryview(raft_messages.append_entries(3, after=20)))
                if self.answer is not None and not self.has_stopped and not self.is_busy:
                    self.say(*self.answer)
                named = LEADER.name if self.role == "voter" and not self.has_stopped else ""
                probe = None if self.is_busy else Probe(named, (MemberFact(7, "me", self.role), LEADER))
                await self.watch.poll(self, self.terms, probe, self.role, self.leader, timing.for_latency())

        asyncio.run(play())
        return self.watch.fault


@pytest.mark.parametrize("role", ["voter", "stand-by"])
def test_node_that_ignores_its_leader_restarts_and_is_faulty_until_it_follows(role: str):
    node = Follower(role)
    assert node.after(30) == ""
    node.has_stopped = True
    assert node.after(1) == "", "it may be receiving a large message"

    assert (node.after(6), node.watch.restart_due) == (STOPPED, True)

    node.start()
    node.is_busy = True
    assert (node.after(30), node.watch.restart_due) == (STOPPED, False)
    node.is_busy = False
    assert node.after(2) == ""


@pytest.mark.parametrize("role", ["voter", "stand-by"])
def test_node_that_was_busy_while_its_leader_sent_messages_does_not_restart(role: str):
    """It has replayed its log for seconds, and the leader has stepped down meanwhile."""
    node = Follower(role)
    node.has_stopped = True
    for node.is_busy, seconds in ((False, 1), (True, 30), (False, 1)):
        assert node.after(seconds) == ""


def test_stand_by_that_waits_for_its_disk_does_not_restart():
    node = Follower("stand-by")
    node.answer = None

    assert node.after(60) == ""


def test_stand_by_that_cannot_reach_its_leader_does_not_restart():
    node = Follower("stand-by")
    node.has_stopped, node.leader = True, None

    assert node.after(60) == ""


@pytest.mark.parametrize(("outcome", "fault"), [((0, 10), ""), ((10, 0), NOT_INSTALLED)])
def test_slow_install_of_a_snapshot_is_a_fault_only_if_it_fails(outcome: tuple[int, int], fault: str):
    node = Follower("stand-by")
    node.hear(memoryview(SNAPSHOT))
    node.answer = 20, 0
    assert node.after(60) == ""

    node.say(*outcome)
    node.answer = 0, 20

    assert node.after(2) == fault


def test_late_rejection_of_a_heartbeat_at_the_snapshot_index_is_not_a_failed_install():
    node = Follower("stand-by")
    node.hear(memoryview(raft_messages.heartbeat(3) + SNAPSHOT))

    node.say(10, 0)

    assert node.after(2) == ""


def test_node_that_refuses_everything_restarts_unless_it_accepts_first():
    node = Follower("voter")
    node.answer = 20, 25
    assert node.after(15) == ""
    assert (node.after(10), node.watch.restart_due) == (REFUSING, True)

    node.answer = 0, 20

    assert (node.after(2), node.watch.restart_due) == ("", False)


def test_responses_during_a_slow_transfer_do_not_hide_that_a_node_refuses_everything():
    node = Follower("voter")
    node.answer = 20, 25

    for _ in range(25):
        node.say(0, 0)
        fault = node.after(1)

    assert fault == REFUSING


def test_fault_ends_when_the_restarted_node_is_a_spare():
    node = Follower("stand-by")
    node.has_stopped = True
    node.after(10)

    node.start()
    node.role, node.answer = "spare", None

    assert node.after(1) == ""


def test_pause_between_restarts_doubles_while_the_fault_returns():
    node, restarts = Follower("voter"), []
    for _ in range(100):
        node.has_stopped = True
        node.after(1)
        if node.watch.restart_due:
            restarts.append(node.now)
            node.start()

    assert [later - earlier for earlier, later in itertools.pairwise(restarts)] == pytest.approx([10, 20, 40], abs=1.5)
