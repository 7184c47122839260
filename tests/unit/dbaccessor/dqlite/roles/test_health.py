"""`HealthWatch`: a member is only healthy while it responds and stores the leader's entries."""

from __future__ import annotations

import pytest

from dbaccessor import timing
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.dqlite.raft.progress import Acknowledgement, Progress
from dbaccessor.dqlite.raft.protocol import Messages
from dbaccessor.dqlite.roles.changes import Health
from dbaccessor.dqlite.roles.health import HealthWatch, Report, Survey
from dbaccessor.network.raft_terms import Listener, Terms
from samples import raft_messages


class Follower:
    """Member 2, under leader 1. `stores` and `hears` say what it does with new entries and with heartbeats."""

    def __init__(self, role=Role.VOTER):
        self.members = (Member(1, "controller-0-1", Role.VOTER), Member(2, "controller-1-2", role))
        self.report = Report(self.members)
        self.progress, self.watch = Progress(), HealthWatch()
        self.stores = self.hears = self.leader_writes = True
        self.is_receiving = False
        self._now, self._index, self._stored = 0.0, 0, 0

    def after(self, seconds):
        for _ in range(int(seconds * 2)):
            self._now += 0.5
            self._index += self.leader_writes
            self._stored = self._index if self.stores else self._stored
            if self.progress is not None:
                self.progress.sent = (1, self._index)
                if self.is_receiving:
                    self.progress.busy_at[2] = self._now
                elif self.hears:
                    self.progress.stored[2] = Acknowledgement(self._stored, self._now)
            reports = {1: Report(), **({2: self.report} if self.report else {})}
            survey = Survey(1, self.members, reports, self.progress, timing.for_latency())
            leader, standing = self.watch.judge(survey, self._now)
            assert leader.health is Health.HEALTHY
        return standing


def test_member_is_healthy_only_after_acknowledging_the_end_of_the_log():
    follower = Follower(Role.STANDBY)
    follower.stores = False
    assert follower.after(2).health is Health.UNSURE

    follower.stores = True
    assert follower.after(1).health is Health.HEALTHY


def test_member_whose_log_lacks_the_current_configuration_is_not_healthy():
    follower = Follower()
    follower.report = Report((follower.members[0], Member(2, "controller-1-2", Role.STANDBY)))

    assert follower.after(2).health is Health.UNSURE


@pytest.mark.parametrize("report", [None, Report(ailing=True)], ids=["silent", "ailing"])
def test_a_voter_has_failed_when_its_fault_has_lasted_for_the_hold_time(report):
    follower = Follower()
    sound, follower.report = follower.report, report
    assert follower.after(2).health is Health.UNSURE
    follower.report = sound
    assert follower.after(1).health is Health.HEALTHY

    follower.report = report
    assert follower.after(2).health is Health.UNSURE
    assert follower.after(1).health is Health.FAILED


def test_a_silent_voter_is_left_behind_after_the_hold_time_and_until_it_answers():
    follower = Follower()
    sound, follower.report = follower.report, None
    follower.after(2)
    assert follower.watch.left_behind == set()
    follower.after(1)
    assert follower.watch.left_behind == {2}

    follower.report = sound
    follower.after(0.5)
    assert follower.watch.left_behind == set()


def test_retiring_member_counts_as_failed_immediately_but_still_replicates():
    follower = Follower()
    follower.report = Report(follower.members, retiring=True)

    standing = follower.after(0.5)

    assert (standing.health, standing.replicates) == (Health.FAILED, True)


@pytest.mark.parametrize(("fault", "leader_writes"), [("stores", True), ("hears", True), ("hears", False)])
@pytest.mark.parametrize(("role", "health"), [(Role.VOTER, Health.FAILED), (Role.STANDBY, Health.UNSURE)])
def test_member_that_answers_but_acknowledges_nothing_is_lagging(fault, leader_writes, role, health):
    follower = Follower(role)
    follower.leader_writes = leader_writes
    assert follower.after(20).health is Health.HEALTHY

    setattr(follower, fault, False)
    assert follower.after(5).replicates
    assert follower.watch.lagging == set()
    standing = follower.after(7)
    assert (standing.health, standing.replicates, follower.watch.lagging) == (health, False, {2})

    setattr(follower, fault, True)
    assert follower.after(1).health is Health.HEALTHY
    assert follower.watch.lagging == set()


def test_voter_that_is_receiving_a_large_entry_only_lags_once_the_entry_is_committed():
    follower = Follower()
    follower.after(1)
    follower.progress.committed = follower.progress.stored[2].last_index
    follower.is_receiving = True

    assert follower.after(90).replicates
    assert (follower.watch.lagging, follower.watch.left_behind) == (set(), set())

    follower.progress.committed += 1
    assert follower.after(11).health is Health.FAILED


def test_response_for_index_0_does_not_revoke_an_acknowledgement():
    progress = Progress()
    progress.record_stored(2, 40)

    progress.record_stored(2, 0)

    assert progress.stored[2].last_index == 40
    assert progress.is_keeping_up(2, since=progress.stored[2].at)


def test_a_stand_by_that_stores_nothing_has_failed_after_the_stall_time():
    follower = Follower(Role.STANDBY)
    follower.after(1)
    follower.stores = False

    assert follower.after(55).health is Health.UNSURE
    assert follower.after(10).health is Health.FAILED
    follower.stores = True
    assert follower.after(1).health is Health.HEALTHY


def test_a_stand_by_that_is_far_behind_but_advances_has_not_failed():
    follower = Follower(Role.STANDBY)
    follower.stores, follower._index = False, 1000

    for follower._stored in range(1, 5):
        assert follower.after(50).health is Health.UNSURE


def test_a_lagging_member_is_refusing_only_while_its_refusals_arrive():
    follower = Follower()
    follower.hears = False
    follower.after(10)
    follower.progress.refused_at[2] = 10.0

    follower.after(1)
    assert follower.watch.refusing == {2}
    follower.after(3)
    assert (follower.watch.lagging, follower.watch.refusing) == ({2}, set())


def test_a_spare_gets_no_entries_and_does_not_lag():
    follower = Follower(Role.SPARE)
    follower.hears = False

    assert follower.after(20).health is Health.HEALTHY


def test_health_is_based_on_the_configuration_without_raft_progress():
    follower = Follower(Role.STANDBY)
    follower.progress = None

    assert follower.after(20).health is Health.HEALTHY


def test_progress_reads_the_leaders_last_index_and_accepted_results_from_raft_messages():
    terms = Terms(1)
    heartbeat = raft_messages.message(1, raft_messages.words(7, 40, 7, 39, 0))
    queued = raft_messages.message(1, raft_messages.words(7, 30, 7, 29, 0))
    for _, message in Messages().feed(memoryview(raft_messages.opening(2) + heartbeat + queued)):
        if message is not None:
            terms.progress.record_sent(message)
    accepted = raft_messages.message(2, raft_messages.words(7, 0, 38))
    rejected = raft_messages.message(2, raft_messages.words(7, 41, 99))

    Listener(terms, 2)(memoryview(raft_messages.opening(2) + accepted + rejected))

    assert (terms.progress.sent, terms.progress.stored[2].last_index) == ((7, 40), 38)
    assert list(terms.progress.refused_at) == [2]
