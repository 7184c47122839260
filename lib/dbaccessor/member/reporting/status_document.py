"""Builds the worker's reports: the status document and the dependency engine report.

docs/reference/control-socket.md describes the status document, which `hactl`, the charm and the tests read. The
dependency engine report uses Juju's names where Juju has one (docs/reference/control-socket.md).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.dqlite.workarounds.wal_watch import WalWatch
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.database_sizes import DatabaseSizes
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.policy import remedies
from dbaccessor.member.proxy.drain import Drain
from dbaccessor.member.roster import Roster
from dbaccessor.member.waits import StatusRecord, stamp
from dbaccessor.network.dial import AddressBook, Dialer
from dbaccessor.problems import phrases
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import Identity, Known, controller_of
from dbaccessor.status import Cluster, Conf, Health, History, Status, Wait, Workers, without_node_ids
from dbaccessor.status import Member as ShownMember
from dbaccessor.support import natural_order
from dbaccessor.support.text import host_port
from dbaccessor.support.write_locks import WriteLock


class _Verdict(NamedTuple):
    """The cluster's health. `problem` is the main one. The others follow its remedy in `advice`."""

    health: Health
    problem: Problem | None = None
    others: Sequence[Problem] = ()


@dataclass(frozen=True, kw_only=True)
class StatusDocument:
    """Builds the status of this member from the parts of its worker."""

    roster: Roster
    dialer: Dialer
    node: NodeManager
    disk: Disk
    wal: WalWatch
    drain: Drain
    database_sizes: DatabaseSizes
    status_record: StatusRecord
    cluster_view: Callable[[], ClusterView]
    workers: Callable[[], Workers] = Workers
    history: Callable[[], History] = History
    write_locks: Callable[[ClusterView], Sequence[WriteLock]] = lambda _: []

    def build(self) -> Status:
        """Return the worker's part of the status document. Call this on the worker's loop."""
        conf = self.roster.conf
        status_record = self.status_record.section()
        view = self.cluster_view()
        expiry = self.dialer.keyring.expiry() if self.dialer.keyring is not None else None
        cluster_section = None
        if view.identity is not None:
            verdict = _assess_health(view, view.identity, conf, status_record.waits, running=self.node.running)
            verdict = _check_removed_voters(view, conf, self.dialer.book) or _add_stall(verdict, view, conf)
            verdict = _add_lost_writes(verdict, view, conf)
            units = conf.units if conf is not None else {}
            cluster_section = _build_cluster_section(
                view, view.identity, verdict, self.dialer.book, self.roster.known.dropped, units
            )
        conf_section = Conf(problem=self.roster.conf_problem)
        if conf is not None:
            conf_section = Conf(
                generation=conf.generation,
                problem=self.roster.conf_problem,
                db_bind_addresses=conf.db_bind_addresses,
                db_unresolved=list(conf.db_unresolved),
                departed=list(conf.departed),
            )
        waits = status_record.waits
        if (reason := self.drain.reason) is not None:
            waits = [Wait.of("transactions", Code.DRAINING(detail=reason), stamp(self.drain.began_at)), *waits]
        return msgspec.structs.replace(
            status_record,
            waits=waits,
            controller_id=conf.controller_id if conf is not None else "",
            log_frames=self.wal.frames,
            disk_free_bytes=self.disk.free_bytes,
            nearly_full=list(self.database_sizes.nearly_full) if cluster_section is not None else [],
            free_pages=list(self.database_sizes.free_pages) if cluster_section is not None else [],
            being_replaced=list(self.database_sizes.being_replaced) if cluster_section is not None else [],
            write_locks=self.write_locks(view),
            history=self.history(),
            certificate_expiry=expiry.isoformat() if expiry is not None else None,
            conf=conf_section,
            cluster=cluster_section,
            workers=self.workers(),
        )


def _assess_health(
    view: ClusterView,
    identity: Identity,
    conf: ControllerConf | None,
    waits: Sequence[Wait],
    *,
    running: bool,
) -> _Verdict:
    members = sorted(view.members, key=lambda m: natural_order.key(m.name))
    problems = view.member_problems
    absent_members = [m for m in members if m.dqlite_id not in view.alive]
    rebooting_ids = [
        i
        for i in (controller_of(m.name) for m in absent_members)
        if remedies.may_be_rebooting(conf, view.unchanged_seconds.get(i, 0.0))
    ]

    def name(member: Member) -> str:
        return remedies.named(conf, [controller_of(member.name)])

    if not running:
        return _Verdict("down", others=[Code.NODE_STOPPED(conf)])
    if identity.state == "joining":
        return _Verdict("degraded")
    if not view.leader:
        disk_wait = next((w for w in waits if w.for_ == "disk"), None)
        if disk_wait is not None and view.leader_answer is not None:
            # A failed write has stopped raft in this node, so it follows no leader although the others have one.
            return _Verdict("degraded", disk_wait.problem)
        wait = next((w for w in waits if w.remedy or w.for_ == "leader"), None)
        cause = None if wait is None else wait.problem
        if cause is None and absent_members and not quorum.has_quorum(members, view.alive):
            missing_ids = [controller_of(m.name) for m in absent_members]
            member_ids = [controller_of(m.name) for m in members]
            cause = remedies.no_quorum(conf, missing_ids, member_ids, view.absences, rebooting_ids)
        return _Verdict("no-quorum", cause and cause.as_outage())  # With a quorum, an election needs no help.
    if rivals := natural_order.sort(view.rivals):
        return _Verdict("degraded", Code.SPLIT(conf, names=remedies.named(conf, rivals), count=len(rivals)))
    if wait := next((w for w in waits if w.for_ == "cluster"), None):
        return _Verdict("degraded", wait.problem)
    member_problems = [problems[m.dqlite_id].about(name(m)) for m in members if m.dqlite_id in problems]
    if silent_ids := [controller_of(m.name) for m in absent_members if m.dqlite_id not in problems]:
        if not member_problems and all(_is_joining(m, view, conf) for m in absent_members):
            return _Verdict("degraded", others=[Code.MEMBERS_JOINING(names=remedies.named(conf, silent_ids))])
        silence = remedies.not_responding(conf, silent_ids, view.absences, rebooting=rebooting_ids)
        return _Verdict("degraded", silence, member_problems)
    if member_problems:
        return _Verdict("degraded", others=member_problems)
    for member in members:
        if detail := view.running[member.dqlite_id].workers.problem:
            return _Verdict("degraded", Code.WORKER_FAILING_ELSEWHERE(name=name(member), detail=detail))
    if off_target := quorum.off_target(members):
        units = conf.units if conf is not None else {}
        pending_change = without_node_ids(view.roles.pending, phrases.for_mode(conf).noun, units)
        return _Verdict("degraded", others=[Code.ROLES_CHANGING(detail=pending_change or off_target)])
    for member in members:
        if detail := view.running[member.dqlite_id].workers.job_problem:
            return _Verdict("degraded", Code.JOB_FAILING(detail=detail))
        if detail := view.running[member.dqlite_id].workers.provider_problem:
            return _Verdict("degraded", Code.PROVIDER_FAILING(name=name(member), detail=detail))
    if unjoined := remedies.unjoined_members(conf, {controller_of(m.name) for m in members}):
        return _Verdict("healthy", others=[unjoined] if len(members) > 2 else [Code.NOT_HA(), unjoined])
    if len(members) <= 2:
        return _Verdict("healthy", others=[remedies.too_few_members(conf)])
    zones = " or ".join(quorum.critical_domains(members, view.domains))
    return _Verdict("healthy", others=[Code.CRITICAL_ZONE(conf, zones=zones)] if zones else [])


def _is_joining(member: Member, view: ClusterView, conf: ControllerConf | None) -> bool:
    """Return whether a silent member's unit is so new that this controller may not have reached its node yet."""
    controller_id = controller_of(member.name)
    if conf is None or controller_id in (*conf.leaving, *conf.removed, *conf.departed):
        return False
    last_answer = view.last_answers.get(controller_id)
    has_run = last_answer is not None and last_answer.running
    is_new = member.role is Role.SPARE or controller_id not in conf.db_bind_addresses
    return is_new and not has_run and remedies.may_be_rebooting(conf, view.unchanged_seconds.get(controller_id, 0.0))


def _check_removed_voters(view: ClusterView, conf: ControllerConf | None, book: AddressBook) -> _Verdict | None:
    """Return a verdict if only departed controllers vote, so that no other member can take over and remove them.

    If the quorum needs the leader, a vote is vacant or has failed, and the leader gives it to a stand-by unaided.
    """
    if conf is None or not view.leader or conf.controller_id in conf.departed:
        return None
    if any(m.role is Role.VOTER and controller_of(m.name) not in conf.departed for m in view.members):
        return None
    follower_ids = {m.dqlite_id for m in view.members if m.name != view.leader}
    if not quorum.has_quorum(view.members, follower_ids & (view.alive - view.member_problems.keys())):
        return None
    leader_id = controller_of(view.leader)
    # If one of them stops, the others give its vote to a stand-by, which removes them. Stopping two loses the quorum.
    ip = book.addresses.get(leader_id, "the leader")
    return _Verdict("degraded", Code.REMOVED_VOTERS(ip=ip, name=remedies.named(conf, [leader_id])))


def _add_stall(verdict: _Verdict, view: ClusterView, conf: ControllerConf | None) -> _Verdict:
    """Make any stall the verdict's problem. Other problems follow its remedy, because they may be its cause."""
    if view.stall is None:
        return verdict
    others = [] if verdict.health == "healthy" else list(filter(None, [verdict.problem, *verdict.others]))
    follower_ids = {m.dqlite_id for m in view.members if m.name != view.leader}
    working_ids = {dqlite_id for dqlite_id, answer in view.running.items() if not answer.ailing}
    stall = remedies.stalled(
        view.stall,
        remedies.named(conf, [controller_of(view.leader)]),
        can_stop_leader=quorum.has_quorum(view.members, follower_ids & working_ids),
    )
    return _Verdict("degraded", stall, others)


def _add_lost_writes(verdict: _Verdict, view: ClusterView, conf: ControllerConf | None) -> _Verdict:
    """Report the acknowledged writes that exist only in a controller's aside/ directory."""
    answers = {**view.answers, view.own.controller_id: view.own}
    directories = {controller_id: answer.lost_writes for controller_id, answer in answers.items()}
    losses = [
        Code.WRITES_ROLLED_BACK(conf, name=remedies.named(conf, [controller_id]), directory=directories[controller_id])
        for controller_id in natural_order.sort(directories)
        if directories[controller_id]
    ]
    if not losses or verdict.health not in ("healthy", "degraded"):
        return verdict  # An outage is more urgent.
    others = [] if verdict.health == "healthy" else verdict.others
    problem, *others = filter(None, [verdict.problem, *losses, *others])
    return _Verdict("degraded", problem, others)


def _build_cluster_section(
    view: ClusterView,
    identity: Identity,
    verdict: _Verdict,
    book: AddressBook,
    dropped: Iterable[Known],
    units: Mapping[str, str],
) -> Cluster:
    members = sorted(view.members, key=lambda m: natural_order.key(m.name))
    health, problem, others = verdict
    leader = view.leader
    problems = view.member_problems
    alive_ids = view.alive
    addresses = book.addresses
    lags = dict(view.roles.lags)
    latest_answers = {a.dqlite_id: a for a in view.last_answers.values()} | view.running
    may_lose = quorum.may_lose(members, alive_ids - problems.keys()) if leader else 0
    return Cluster(
        uuid=identity.cluster_uuid,
        id=identity.epoch.cluster_id,
        epoch=identity.epoch,
        leader=controller_of(leader) if leader else None,
        health=health,
        ha=bool(leader) and may_lose > 0,
        may_lose=may_lose,
        problem=problem.text if problem else "",
        advice="; ".join(filter(None, [problem.remedy if problem else "", *map(str, others)])),
        problems=[problem, *others] if problem else others,
        stall=view.stall,
        dropped=natural_order.sort({controller_of(known.name) for known in dropped}),
        log_ended_at=identity.log_ended_at,
        members=[
            ShownMember(
                controller_id=controller_of(m.name),
                dqlite_id=m.dqlite_id,
                name=m.name,
                address=host_port.with_port(addresses.get(controller_of(m.name), ""), book.port),
                role=str(m.role),
                leader=m.name == leader,
                answers=m.dqlite_id in alive_ids,
                here=m.dqlite_id == identity.dqlite_id,
                failure_domain=latest_answers[m.dqlite_id].failure_domain if m.dqlite_id in latest_answers else "",
                version=latest_answers[m.dqlite_id].version if m.dqlite_id in latest_answers else "",
                history_since=latest_answers[m.dqlite_id].history_since if m.dqlite_id in latest_answers else "",
                unit=units.get(controller_of(m.name), ""),
                lag=lags.get(m.dqlite_id),
                absence="" if m.dqlite_id in alive_ids else view.absences.get(controller_of(m.name), ""),
                problem=str(problems.get(m.dqlite_id, "")),
                problem_code=problems[m.dqlite_id].code if m.dqlite_id in problems else "",
            )
            for m in members
        ],
    )


def engine_report(status: Status, databases: Mapping[str, Any]) -> dict[str, Any]:
    """Return the worker's part of the dependency engine report: a summary, and a section for each database."""
    section = status.cluster or Cluster()
    members = section.members
    leader = next((m for m in members if m.leader), None)
    local = next((m for m in members if m.here), None)
    return {
        "leader": leader.address if leader is not None else "",
        "leader-id": str(leader.dqlite_id) if leader is not None else "",
        "leader-role": leader.role if leader is not None else "",
        "leader-changes": status.leader_changes,
        "state": status.state,
        "reason": status.reason,
        "role": local.role if local is not None else "",
        "members": {str(role): sum(m.role == str(role) for m in members) for role in Role},
        # As in `ha_controller_db_quorum_margin`: -1 if the quorum is lost, 0 if the cluster cannot lose another voter.
        "quorum-margin": section.may_lose if section.leader is not None else -1,
        "ready-seconds": status.ready_seconds,
        "last-handover": msgspec.to_builtins(status.last_handover),
        "log-frames": status.log_frames,
        "epoch": msgspec.to_builtins(section.epoch) if status.cluster else None,
        "generation": status.conf.generation,
        "databases": dict(databases),
    }
