"""When a leader or a follower reports that commits have stalled."""

import pytest

from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.raft.backlog import Backlog
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.stall_watch import StallWatch
from dbaccessor.network.handshake import Answer
from dbaccessor.status import Stall
from samples.situations import ME, NAMES

VOTERS = tuple(MemberFact(100 + n, name, "voter") for n, name in enumerate(NAMES))
LEADING = ClusterView(ME, Probe(ME.name, VOTERS))
LEADERLESS = ClusterView(ME, Probe("", VOTERS))


def following(**report):
    cluster = {"cluster_uuid": ME.cluster_uuid, "epoch": ME.epoch, "members": VOTERS}
    answer = Answer(accepted=True, name=NAMES[1], leading=True, **cluster, **report)
    return ClusterView(ME, Probe(NAMES[1], VOTERS), {"1": answer})


class Node:
    """A node that has seen entry 8, of 5000 bytes, while the commit index was 7."""

    def __init__(self):
        self._now = 0
        self.watch = StallWatch(lambda: self._now)
        self.backlog = Backlog()
        self.backlog.record(Message(APPEND_ENTRIES, (1, 7, 1, 7, 1), 5000))

    def poll(self, at, view, indexes=None):
        self._now = at
        self.watch.poll(view, self.backlog, indexes)
        return self.watch.stall


def test_stall_lasts_from_the_tenth_second_until_the_entries_are_committed_and_is_logged_twice(caplog):
    node = Node()

    stalls = [node.poll(at, LEADING, (7, 9)) for at in (0, 9, 10, 11)]

    assert stalls == [None, None, Stall(10, 2, 5000), Stall(11, 2, 5000)]
    assert node.poll(12, LEADING, (8, 9))
    assert node.poll(13, LEADING, (9, 9)) is None
    assert len(caplog.records) == 2


def test_idle_time_does_not_count():
    node = Node()

    assert not any(node.poll(at, LEADING, (8, 8)) for at in (0, 60))
    assert node.poll(61, LEADING, (8, 9)) is None


def test_constant_backlog_is_not_a_stall_while_each_entry_commits_in_time():
    node = Node()

    assert not any(node.poll(at, LEADING, (at, at + 8)) for at in range(60))


def test_commits_that_trickle_are_one_stall_until_an_entry_commits_in_time():
    node = Node()

    stalls = [bool(node.poll(at, LEADING, (at // 7, at // 7 + 2))) for at in range(60)]

    assert stalls == [False] * 10 + [True] * 50
    assert node.poll(60, LEADING, (10, 12)) is None


@pytest.mark.parametrize("is_storing", [True, False])
def test_old_commit_index_is_not_a_stall_while_the_follower_keeps_storing_entries(is_storing):
    node = Node()
    view = following()

    for n in range(12):
        node.backlog.record_sent(Message(APPEND_ENTRIES_RESULT, (1, 0, 8 + n if is_storing else 0), 0))
        node.backlog.record(Message(APPEND_ENTRIES, (1, 8 + n, 1, 7, 1), 5000))
        node.poll(2 * n, view)

    assert (node.watch.local_stall is None) == is_storing


def test_late_news_of_an_old_commit_does_not_end_a_followers_stall():
    node = Node()
    view = following()
    node.poll(0, view)

    node.backlog.record(Message(APPEND_ENTRIES, (2, 8, 1, 8, 1), 5000))
    node.poll(15, view)

    assert node.watch.local_stall


def test_election_does_not_restart_the_clock():
    node = Node()
    node.poll(0, following())
    node.poll(8, LEADERLESS)

    assert node.poll(10, LEADING, (7, 9))


def test_time_without_a_quorum_does_not_count():
    node = Node()
    node.poll(0, LEADING, (7, 9))
    node.poll(60, LEADERLESS)

    assert node.poll(61, LEADING, (7, 9)) is None


@pytest.mark.parametrize("other_stall", [Stall(11), None])
def test_without_the_leaders_report_both_followers_must_see_the_stall(other_stall):
    shared = {"accepted": True, "running": True, "cluster_uuid": ME.cluster_uuid, "epoch": ME.epoch, "leader": NAMES[1]}
    answers = {"2": Answer(**shared, dqlite_id=102, local_stall=other_stall)}
    view = ClusterView(ME, Probe(NAMES[1], VOTERS), answers, own=Answer(**shared, local_stall=Stall(30)))

    assert Node().poll(0, view) == other_stall


def test_entries_that_a_new_leader_lacks_are_not_outstanding():
    node = Node()
    node.backlog.record(Message(APPEND_ENTRIES, (2, 7, 1, 7, 0), 0))
    node.backlog.record(Message(APPEND_ENTRIES, (1, 8, 1, 7, 1), 5000))

    assert not any(node.poll(at, LEADING) for at in (0, 60))


def test_follower_repeats_the_leaders_report_until_it_expires():
    node = Node()
    unanswered = ClusterView(ME, Probe(NAMES[1], VOTERS))

    assert not any(node.poll(at, following()) for at in (0, 60))
    assert node.poll(61, following(stall=Stall(10))) == Stall(10)
    assert [node.poll(at, unanswered) for at in (63, 67)] == [Stall(10), None]
