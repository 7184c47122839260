"""The status document that `GET /status` returns. controllerd writes it, and hactl and the charm read it.

docs/reference/control-socket.md describes the keys. The writer may be older or newer than the reader, so readers ignore
unknown keys, and most keys are optional.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

import msgspec

from dbaccessor.epoch import Epoch
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.problems.status_line import Line as Line
from dbaccessor.support.majority import quorum
from dbaccessor.support.node_names import without_node_ids as without_node_ids
from dbaccessor.support.write_locks import WriteLock

SCHEMA = 1
NOT_HA = (Code.NOT_HA, Code.TOO_FEW_MEMBERS, Code.GROWING)  # The cluster is healthy, but has one or two members.
LOST_DATA = "lost-data"  # The `Wait.for_` of a controller when no controller has the cluster's data.

VOTERS = 3
# The HAControllerDatabaseNearlyFull alert uses the same threshold.
NEARLY_FULL_PERCENT = 80

Health = Literal["healthy", "degraded", "no-quorum", "down"]
# The reason for a graceful shutdown. "stop" is any other SIGTERM, which may or may not be followed by a restart.
type Absence = Literal["restart", "hold", "stop"]


class Wait(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """Something that controllerd is waiting for: what, since when, why, and what would end the wait."""

    for_: str = msgspec.field(name="for")
    since: str
    reason: str
    remedy: str = ""
    source: Problem | None = msgspec.field(default=None, name="problem")  # A member that is too old may send none.

    @classmethod
    def of(cls, topic: str, problem: Problem, since: str) -> Wait:
        return cls(for_=topic, since=since, reason=problem.text, remedy=problem.remedy, source=problem)

    @property
    def problem(self) -> Problem:
        return self.source or Problem(text=self.reason, remedy=self.remedy)


class Conf(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The active controller.conf. If a newer file was rejected, `problem` has the reason."""

    generation: int = 0  # 0: there was no readable controller.conf yet.
    problem: str | None = None
    db_bind_addresses: Mapping[str, str] = {}
    db_unresolved: Sequence[str] = []
    departed: Sequence[str] = []


class Member(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """One Dqlite node of the cluster, as this controller sees it."""

    controller_id: str
    dqlite_id: int = 0
    name: str = ""
    address: str = ""
    role: str
    leader: bool = False
    answers: bool = False
    here: bool = False
    failure_domain: str = ""
    problem: str = ""  # Why the member is unhealthy even though it responds.
    problem_code: str = ""
    unit: str = ""
    version: str = ""
    lag: int | None = None  # How many log entries it lacks. None for a spare, or if the leader has not reported it.
    absence: str = ""  # The `Absence` that it announced before it stopped.
    history_since: str = ""  # As in `History`.


class Stall(msgspec.Struct, frozen=True, rename="kebab"):
    """Commits are outstanding, and none has completed in time for `seconds`.

    When the stall was detected, `entries` log entries were waiting. `size_bytes` is the size of the largest message
    that carried any of them, or 0 if that is unknown.
    """

    seconds: int
    entries: int = 0
    size_bytes: int = 0


class Cluster(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """This controller's cluster. `may_lose` is how many of the responding voters can fail at the same time."""

    uuid: str = ""
    id: str = ""  # Distinguishes clusters with the same name.
    epoch: Epoch = Epoch(0, "")
    leader: str | None = None
    health: Health = "down"
    ha: bool = False
    may_lose: int = 0
    problem: str = ""
    advice: str = ""
    problems: Sequence[Problem] = []  # The source of `problem` and `advice`.
    stall: Stall | None = None
    data_lost_on: str = ""  # As in controller.conf.
    dropped: Sequence[str] = []
    log_ended_at: int = 0  # The last log index at the latest forced reconfiguration, 0 if there was none.
    members: Sequence[Member] = []

    def has(self, *codes: Code) -> bool:
        return any(problem.is_(*codes) for problem in self.problems)

    @property
    def silent(self) -> tuple[str, ...]:
        return tuple(member.controller_id for member in self.members if not member.answers)

    @property
    def units(self) -> dict[str, str]:
        """The members' Juju unit names, by controller id."""
        return {member.controller_id: member.unit for member in self.members if member.unit}

    def restart_problem(self) -> str | None:
        """Return why this member must not restart now, or None. With one or two members, it can always restart."""
        if len(self.members) <= 2:  # Any restart loses the quorum in such a cluster, so waiting would not help.
            return None
        responding = sum(member.answers for member in self.members if member.role == "voter")
        required = min(VOTERS, sum(member.answers for member in self.members))
        if responding < required:
            return f"{responding} of {required} voters"
        return None if self.has_quorum_without_this_member else "the quorum would be lost"

    @property
    def has_quorum_without_this_member(self) -> bool:
        voters = [member for member in self.members if member.role == "voter"]
        healthy = sum(voter.answers and not voter.problem for voter in voters if not voter.here)
        return healthy >= quorum(len(voters))


class Workers(msgspec.Struct, frozen=True):
    """The state of controllerd's workers. `ready` means that they have opened their databases.

    `note` needs no immediate action. `job_problem` and `provider_problem` degrade the cluster's health, but are not
    caused by this controller.
    """

    ready: bool = True
    problem: str | None = None
    note: str | None = None
    job_problem: str | None = msgspec.field(default=None, name="job-problem")
    provider_problem: str | None = msgspec.field(default=None, name="provider-problem")


class DatabaseSize(msgspec.Struct, frozen=True, rename="kebab"):
    """A database's size in use, the size at which its writes fail, and the size of its free pages."""

    name: str
    size_bytes: int
    limit_bytes: int
    free_bytes: int = 0

    @property
    def is_nearly_full(self) -> bool:
        return 100 * self.size_bytes >= NEARLY_FULL_PERCENT * self.limit_bytes


class Handover(msgspec.Struct, frozen=True):
    """The outcome of handing over leadership and the vote: "done", "kept-vote" (no successor) or "too-late"."""

    result: str
    seconds: float
    at: str = ""


class LocalReads(msgspec.Struct, frozen=True):
    """Whether queries run on this member's replica, and if not, why. `lasting` means that waiting will not help."""

    on: bool
    reason: str = ""
    lasting: bool = False
    code: str = ""

    @property
    def lacks_voters(self) -> bool:
        return self.code == "too-few-voters"


class History(msgspec.Struct, frozen=True, rename="kebab"):
    """This member's data history: its oldest time, or else the reason why it is empty. `hours` is the setting."""

    hours: int = 0
    since: str = ""
    size_bytes: int = 0
    reason: str = ""


class Headline(msgspec.Struct, frozen=True):
    controller: Line
    cluster: Line


class Status(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The complete status document. `cluster` is None if this controller is not in a cluster."""

    schema: int = SCHEMA
    controller_id: str = ""
    version: str = ""
    code: str = ""
    dqlite_version: str = ""
    # These two are constant, because a member runs only the engine.
    dqlite_proven: bool = True
    dqlite_patched: bool = True
    sqlite_version: str = ""
    state: str
    reason: str = ""
    since: str = ""
    waits: Sequence[Wait] = []
    problems: Sequence[Problem] = []  # Everything in this document that the status commands report.
    leader_changes: int = 0
    ready_seconds: float | None = None
    last_handover: Handover | None = None
    log_frames: int | None = None
    disk_free_bytes: int | None = None
    nearly_full: Sequence[DatabaseSize] = []  # The fullest database comes first.
    free_pages: Sequence[DatabaseSize] = []  # The database with the most free pages comes first.
    being_replaced: Sequence[str] = []
    write_locks: Sequence[WriteLock] = []  # The oldest lock comes first.
    history: History = History()
    certificate_expiry: str | None = None
    conf: Conf = Conf()
    cluster: Cluster | None = None
    workers: Workers = Workers()
    headline: Headline | None = None  # None if an earlier version has sent the document.
    local_reads: LocalReads | None = None  # Only from a member of `connect` or `serve`.
    address_notes: Sequence[str] = []
    api_addresses: Sequence[str] = []  # Where other machines can connect to this controller.

    @property
    def serves(self) -> bool:
        """Whether this node is a member of a cluster that has a leader."""
        return self.state == "serving" and self.cluster is not None and self.cluster.leader is not None
