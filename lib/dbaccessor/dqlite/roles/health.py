"""Assesses, on the leader, whether each member is responding and storing new entries. Reads no clock and does no I/O.

A response alone proves too little: a member also responds if its disk hangs, or if only small packets reach it. The
leader therefore records where its log ends, and measures how long each member takes to acknowledge that entry.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass

from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.dqlite.raft.progress import Progress
from dbaccessor.dqlite.roles.changes import Health, MemberHealth
from dbaccessor.timing import Timing


@dataclass(frozen=True)
class Report:
    """A running member's report about itself.

    `members` lists the members in its own log. `ailing` means that its disk has a fault, and `retiring` that it is
    about to stop or leave.
    """

    members: tuple[Member, ...] = ()
    domain: str = ""
    ailing: bool = False
    retiring: bool = False


@dataclass(frozen=True)
class Survey:
    """The cluster as its leader sees it. `reports` is keyed by Dqlite id, and omits unresponsive members.

    `progress` is None if raft's messages cannot be parsed, as with an unknown libdqlite.
    """

    leader_id: int
    members: tuple[Member, ...]
    reports: Mapping[int, Report]
    progress: Progress | None
    timing: Timing


@dataclass
class _Record:
    """What the leader remembers of one member's progress and faults."""

    # The index that the member has to acknowledge next, and since when.
    due_index: int = 0
    due_since: float = math.inf
    # The member has stored everything that the leader's log held at this time.
    current_at: float = -math.inf
    faulty_since: float = math.inf
    # The last index that the member has acknowledged, and the time at which that index last changed.
    stored_index: int = 0
    moved_at: float = -math.inf


class HealthWatch:
    """Judges the members' health from a series of surveys.

    Call `judge` about twice a second. It updates these attributes, which name members by Dqlite id:

    - `lagging`: the members that respond, but store no new entries
    - `refusing`: those of them that keep refusing the leader's messages, so neither disk nor network is the cause
    - `left_behind`: the failed members that the leader is committing without
    - `lags`: how many entries each member has not acknowledged, if that is known
    """

    def __init__(self) -> None:
        self.lagging: frozenset[int] = frozenset()
        self.refusing: frozenset[int] = frozenset()
        self.left_behind: frozenset[int] = frozenset()
        self.lags: tuple[tuple[int, int], ...] = ()
        self._records: dict[int, _Record] = {}
        self._term = 0

    def judge(self, survey: Survey, now: float) -> list[MemberHealth]:
        """Return the health of each member at the monotonic time `now`."""
        term, last_index = survey.progress.sent if survey.progress is not None else (0, 0)
        previous_records = self._records if term == self._term else {}
        self._term = term
        self._records = {m.dqlite_id: previous_records.get(m.dqlite_id) or _Record() for m in survey.members}
        for member in survey.members:
            self._measure(member, survey, last_index, now)
        stored = survey.progress.stored if survey.progress is not None else {}
        followers = (m.dqlite_id for m in survey.members if m.role is not Role.SPARE and m.dqlite_id in stored)
        lags = {i: max(0, last_index - stored[i].last_index) for i in followers}
        self.lags = tuple((lags | {survey.leader_id: 0}).items())
        overdue_ids = (i for i, record in self._records.items() if now - record.due_since >= survey.timing.lag_seconds)
        self.lagging = frozenset(overdue_ids)
        refused_at = survey.progress.refused_at if survey.progress is not None else {}
        self.refusing = frozenset(
            i for i in self.lagging if now - refused_at.get(i, -math.inf) < survey.timing.hold_seconds
        )
        cluster = [self._assess(member, survey, now) for member in survey.members]
        self.left_behind = frozenset(
            s.member.dqlite_id for s in cluster if s.health is Health.FAILED and not s.replicates
        )
        return cluster

    def _measure(self, member: Member, survey: Survey, last_index: int, now: float) -> None:
        dqlite_id = member.dqlite_id
        record = self._records[member.dqlite_id]
        if dqlite_id not in survey.reports or member.role is Role.SPARE:
            record.due_since = math.inf
            record.current_at = -math.inf
        elif dqlite_id == survey.leader_id or survey.progress is None:
            record.due_since = math.inf
            record.current_at = now
        else:
            # Require a new acknowledgement even if the log has not grown: heartbeats must reach the member too.
            stored = survey.progress.stored.get(dqlite_id)
            if stored is not None and stored.last_index != record.stored_index:
                record.stored_index = stored.last_index
                record.moved_at = now
            if stored is not None and stored.at >= record.due_since and stored.last_index >= record.due_index:
                record.current_at = record.due_since
                record.due_since = math.inf
            # A large entry takes time to reach any follower. That only counts as lag once it is committed.
            if record.due_since == math.inf or survey.progress.is_keeping_up(dqlite_id, record.due_since):
                record.due_index = last_index
                record.due_since = now

    def _assess(self, member: Member, survey: Survey, now: float) -> MemberHealth:
        record = self._records[member.dqlite_id]
        report = survey.reports.get(member.dqlite_id)
        is_lagging = member.dqlite_id in self.lagging
        # A stand-by that lags may be receiving a large snapshot. Its replacement would have to start from zero.
        is_stalled = now - max(record.due_since, record.moved_at) >= survey.timing.standby_timeout_seconds
        is_faulty = report is None or report.ailing or is_stalled or (is_lagging and member.role is Role.VOTER)
        record.faulty_since = min(record.faulty_since, now) if is_faulty else math.inf
        if now - record.faulty_since >= survey.timing.hold_seconds or (report is not None and report.retiring):
            health = Health.FAILED
        elif report is None or is_faulty:
            health = Health.UNSURE
        elif member.role is Role.SPARE or member.dqlite_id == survey.leader_id:
            health = Health.HEALTHY
        else:
            is_current = now - record.current_at <= survey.timing.hold_seconds
            health = Health.HEALTHY if is_current and set(report.members) == set(survey.members) else Health.UNSURE
        return MemberHealth(
            member, health, report is not None and not is_lagging, report.domain if report is not None else ""
        )
