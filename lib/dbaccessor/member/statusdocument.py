"""Builds what the worker reports: the status document and the engine report.

docs/reference/status.md describes the status document, which `hactl`, the charm and the tests read. The engine report
uses Juju's names where Juju has one (docs/reference/engine-report.md).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from dbaccessor import naturalorder
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.connection import Role
from dbaccessor.member.sharedstate import SharedState
from dbaccessor.policy import remedies
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.status import NOT_HA, Cluster, Conf, Health, without_node_ids
from dbaccessor.status import Member as ShownMember


def of(shared: SharedState) -> dict[str, Any]:
    """Return the worker's part of the status document. Call this on the worker's loop."""
    conf, status_record = shared.conf, shared.status_record.section()
    keyring = shared.dialer.keyring
    expiry = keyring.expiry() if keyring is not None else None
    identity = shared.identity
    section = cluster_section(shared, identity, status_record["waits"]) if identity is not None else None
    in_force = Conf(problem=shared.reader.problem)
    if conf is not None:
        in_force = Conf(
            generation=conf.generation,
            problem=shared.reader.problem,
            db_bind_addresses=conf.db_bind_addresses,
            db_unresolved=list(conf.db_unresolved),
            departed=list(conf.departed),
        )
    return {
        "controller-id": conf.controller_id if conf is not None else "",
        **status_record,
        "log-frames": shared.log_frames,
        "disk-free-bytes": shared.disk.free_bytes,
        "certificate-expiry": expiry.isoformat() if expiry is not None else None,
        "conf": msgspec.to_builtins(in_force),
        "cluster": msgspec.to_builtins(section),
    }


def cluster_section(shared: SharedState, identity: Identity, waits: Iterable[Mapping[str, Any]]) -> Cluster:
    """Return the `cluster` part. With no leader, `problem` is the first of `waits` with a remedy or topic "leader"."""
    conf, view, book = shared.conf, shared.cluster_view(), shared.dialer.book
    members = tuple(sorted(view.members, key=lambda m: naturalorder.key(m.name)))
    leader, ailing, addresses = view.leader, view.ailing, book.addresses
    ids = view.alive & {m.dqlite_id for m in members}
    silent = [controller_of(m.name) for m in members if m.dqlite_id not in ids]
    domains = {dqlite_id: answer.failure_domain for dqlite_id, answer in view.running.items()}
    health: Health
    problem = ""
    if not shared.own.running:
        health, advice = "down", "the database node of this controller does not run; see `waits` for the reason"
    elif identity.state == "joining":
        health, advice = "degraded", ""
    elif not leader:
        health, advice = "no-quorum", ""
        if wait := next((w for w in waits if w["remedy"] or w["for"] == "leader"), None):
            problem, advice = wait["reason"], wait["remedy"]
        elif silent and not quorum.has_quorum(members, ids):  # With a quorum, an election needs no help.
            problem, advice = remedies.no_quorum(conf, silent, silent)
    elif rivals := naturalorder.sort(view.rivals):
        health, (problem, advice) = "degraded", remedies.split(rivals)
    elif silent:
        health, (problem, advice) = "degraded", remedies.silence(conf, silent)
    elif ailing:
        ailments = [
            f"controller {controller_of(m.name)}: {ailing[m.dqlite_id]}" for m in members if m.dqlite_id in ailing
        ]
        health, advice = "degraded", "; ".join(ailments)
    elif off_target := quorum.off_target(members):
        health, advice = (
            "degraded",
            f"the roles are still changing: {without_node_ids(view.roles.pending) or off_target}",
        )
    elif len(members) <= 2:
        health, advice = "healthy", f"{NOT_HA}; {remedies.of(conf).grow}"
    else:
        health, advice = "healthy", remedies.critical_domains(conf, quorum.critical_domains(members, domains))
    may_lose = quorum.may_lose(members, ids - ailing.keys()) if leader else 0
    return Cluster(
        uuid=identity.cluster_uuid,
        epoch=identity.epoch,
        leader=controller_of(leader) if leader else None,
        health=health,
        ha=bool(leader) and may_lose > 0,
        may_lose=may_lose,
        problem=problem,
        advice=advice,
        dropped=naturalorder.sort({controller_of(known.name) for known in shared.known.dropped}),
        log_ended_at=identity.log_ended_at,
        members=[
            ShownMember(
                controller_id=controller_of(m.name),
                dqlite_id=m.dqlite_id,
                name=m.name,
                address=_with_port(addresses.get(controller_of(m.name), ""), book.port),
                role=str(m.role),
                leader=m.name == leader,
                answers=m.dqlite_id in ids,
                here=m.dqlite_id == identity.dqlite_id,
                failure_domain=domains.get(m.dqlite_id, ""),
                problem=ailing.get(m.dqlite_id, ""),
            )
            for m in members
        ],
    )


def engine_report(status: Mapping[str, Any], databases: Mapping[str, Any]) -> dict[str, Any]:
    """Return the worker's part of an engine report: a summary of the status, and a section for each database."""
    section = status["cluster"] or {"members": (), "leader": None, "may-lose": 0, "epoch": None}
    members = section["members"]
    leader = next((m for m in members if m["leader"]), None)
    own = next((m for m in members if m["here"]), None)
    return {
        "leader": leader["address"] if leader is not None else "",
        "leader-id": str(leader["dqlite-id"]) if leader is not None else "",
        "leader-role": leader["role"] if leader is not None else "",
        "leader-changes": status["leader-changes"],
        "state": status["state"],
        "reason": status["reason"],
        "role": own["role"] if own is not None else "",
        "members": {str(role): sum(m["role"] == str(role) for m in members) for role in Role},
        # As in `ha_controller_db_quorum_margin`: -1 if the quorum is lost, 0 if the cluster cannot lose another voter.
        "quorum-margin": section["may-lose"] if section["leader"] is not None else -1,
        "ready-seconds": status["ready-seconds"],
        "last-handover": status["last-handover"],
        "log-frames": status["log-frames"],
        "epoch": section["epoch"],
        "generation": status["conf"]["generation"],
        "databases": dict(databases),
    }


def _with_port(ip: str, port: int) -> str:
    if not ip:
        return ""
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
