"""Decides whether a node that has lost its leader makes itself the only member (rule 2 of `policy.decide`). Pure."""

from __future__ import annotations

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY, LastEntry
from dbaccessor.member.policy import cluster_identity, epochs, forced_rebuild, remedies, witnesses
from dbaccessor.member.policy.actions import Reconfigure, Wait
from dbaccessor.member.policy.situation import Peer, Running, View
from dbaccessor.modes import Rule
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.support import natural_order

# Allow an election this many times `hold_seconds` before raft counts as stuck. After a partition, several elections can
# fail in a row.
_ELECTION_HOLD_TIMES = 4


def decide(view: View, conf: ControllerConf, identity: Identity, running: Running) -> Reconfigure | Wait:
    """Return Reconfigure if this node may become the only member, or else a Wait for the first unmet condition."""
    others = tuple(n for n in view.members if controller_of(n) != identity.controller_id)
    if reason := _explain_sole_voter(view, conf, identity, running):
        return Reconfigure(others, f"no leader; {reason}")
    wait = (
        _check_leader_or_rival(view, identity)
        or _check_election(view, identity, running)
        or _check_configuration(view, conf, identity, running)
        or _check_members_silent(view, others)
        or _check_log_is_newest(conf, identity, running)
    )
    if wait is not None:
        return wait
    if not others:
        return Wait("leader", Code.NO_LEADER_ALONE(conf))
    reason = f"generation {conf.generation} lists only this {view.noun}; {', '.join(others)} silent for the hold time"
    return Reconfigure(others, f"no leader; {reason}")


def _explain_sole_voter(view: View, conf: ControllerConf, identity: Identity, running: Running) -> str | None:
    """If there are two voters and the other one can never vote again, return the reason. Otherwise return None.

    docs/explanation/failover.md describes the two cases, and explains why no write is lost.
    """
    other = view.peer(controller_of(running.co_voter))
    if (
        conf.local_address is None
        or _check_leader_or_rival(view, identity)
        or _explain_outdated_log(conf, identity, running)
    ):
        return None
    if witnesses.has_no_entries(other, view):
        reason = f"{view.named(other.controller_id)} no longer has the data of {running.co_voter}, the other voter"
    elif other.name == running.co_voter and other.votes is False and other.running and _has_older_log(other, view):
        reason = f"{running.co_voter} does not know that it is a voter, and its log is older than this node's"
    else:
        return None
    remaining_ids = {controller_of(name) for name in view.members} - {conf.controller_id, other.controller_id}
    is_safe = all(
        witnesses.has_no_entries(p, view) or _has_older_log(p, view) or _is_departed_and_silent(p, view)
        for p in map(view.peer, remaining_ids)
    )
    return reason if is_safe else None


def _has_older_log(peer: Peer, view: View) -> bool:
    """Return whether `peer` is responding, is in this node's epoch, and has an older log than this node."""
    identity = view.disk.identity
    running = view.running
    same_epoch = peer.answers and peer.same_cluster and identity is not None and peer.epoch == identity.epoch
    return same_epoch and peer.superseded is None and running is not None and NO_ENTRY < peer.last < running.last


def _is_departed_and_silent(peer: Peer, view: View) -> bool:
    """Return whether `peer` was permanently removed and has been silent for the hold time.

    Silence alone is not enough: the peer might still be running as a separate cluster.
    """
    departed = view.conf is not None and peer.controller_id in view.conf.departed
    return departed and not peer.answers and (peer.silent_seconds or 0.0) >= view.hold_seconds


def _check_leader_or_rival(view: View, identity: Identity) -> Wait | None:
    """Return a Wait if any peer follows a leader, or is in a rival epoch."""
    for peer in view.peers_with_data:
        if peer.leader:
            return Wait("leader", Code.NO_LEADER_HERE(name=view.named(peer.controller_id), leader=peer.leader))
    return epochs.rival_notice(view, identity)


def _check_election(view: View, identity: Identity, running: Running) -> Wait | None:
    """Return a Wait if all members are running in this node's epoch, and so should soon elect a leader."""
    others = {controller_of(name) for name in view.members} - {identity.controller_id}
    running_ids = {peer.controller_id for peer in view.peers_with_data if peer.running and peer.epoch == identity.epoch}
    is_recent = running.silent_seconds < _ELECTION_HOLD_TIMES * view.hold_seconds
    return Wait("leader", Code.ELECTION()) if is_recent and others and others <= running_ids else None


def _check_configuration(view: View, conf: ControllerConf, identity: Identity, running: Running) -> Wait | None:
    """Return a Wait unless controller.conf shows that no other controller can hold data (precondition 1).

    The file must assign this controller an address, be newer than the last join, and list no peer that may have data.
    """
    if conf.local_address is None:
        return Wait("leader", Code.NO_LEADER_NO_ADDRESS(conf, advice=remedies.no_address(conf).remedy))
    listed_ids = {*conf.others, *conf.db_unresolved, *_members_not_departed(view, conf)} - {conf.controller_id}
    if not all(witnesses.has_no_entries(view.peer(i), view) for i in listed_ids):
        if cluster_wait := cluster_identity.check_foreign_members(view):
            return cluster_wait
        # The message also lists silent peers that are missing from the configuration, unless they have departed.
        polled_ids = listed_ids | {p.controller_id for p in view.peers} - set(conf.departed)
        silent_ids = [i for i in polled_ids if not view.peer(i).answers]
        if not silent_ids and (doubt := witnesses.describe_unproven_peers(view, listed_ids)):
            return Wait("leader", Code.NO_QUORUM_EMPTY_MEMBER(detail=doubt))
        if not silent_ids and any(
            view.peer(i).unchanged_seconds < _ELECTION_HOLD_TIMES * view.hold_seconds for i in listed_ids
        ):
            return Wait(
                "leader", Code.ELECTION()
            )  # A peer has just returned, and needs time to start its node and to vote.
        if not silent_ids:
            return _check_replaced_data(view, conf) or _advise_repair(view, conf, identity, running)
        members = [controller_of(name) for name in view.members]
        rebooting_ids = [i for i in silent_ids if remedies.may_be_rebooting(conf, view.peer(i).unchanged_seconds)]
        absences = {i: view.peer(i).absence for i in silent_ids}
        return Wait("leader", remedies.no_quorum(conf, silent_ids, members, absences, rebooting_ids))
    # Require a configuration newer than the last join, because an older one might omit the controller that joined. The
    # same generation is acceptable if it lists every controller that joined in it: they have no data, as checked above.
    lists_all_joiners = bool(view.recorded_by) and set(view.recorded_by) <= conf.others.keys()
    if conf.generation < (view.recorded_generation if lists_all_joiners else view.recorded_generation + 1):
        return Wait(
            "leader", Code.NO_LEADER_OLD_CONF(conf, generation=conf.generation, joined=view.recorded_generation)
        )
    return None


def _advise_repair(view: View, conf: ControllerConf, identity: Identity, running: Running) -> Wait:
    """Return the Wait for a cluster that has no quorum although no remaining controller is silent."""
    repair = forced_rebuild.remedy(view, identity, running, is_voter=running.role == "voter")
    stopped = view.named(*(p.controller_id for p in view.peers_with_data if not p.running))
    return Wait("leader", Code.NO_QUORUM_ALL_RESPONDING(conf, stopped=stopped, repair=repair))


def _check_replaced_data(view: View, conf: ControllerConf) -> Wait | None:
    """Return a Wait if members run on old disks whose nodes were replaced in the newest log, and so cannot vote."""
    identity = view.disk.identity
    if identity is None or view.running is None:
        return None
    local = Peer(identity.controller_id, name=identity.name, last=view.running.last, members=view.last_members)
    nodes = [local, *(peer for peer in view.peers_with_data if peer.epoch == identity.epoch)]
    newest = max(nodes, key=lambda node: node.last)
    listed_ids = set(map(controller_of, newest.members))
    replaced_ids = [n.controller_id for n in nodes if n.controller_id in listed_ids and n.name not in newest.members]
    if not replaced_ids:
        return None
    names = view.named(*replaced_ids)
    return Wait("leader", Code.NO_QUORUM_OLD_DISKS(conf, names=names, newest=view.named(newest.controller_id)))


def _members_not_departed(view: View, conf: ControllerConf) -> set[str]:
    """Return the members that still count even if a standalone member's configuration omits them.

    `members` need not list a member that was added by a command, so a regenerated file is no proof of a removal.
    """
    if not conf.has_rule(Rule.COUNT_UNLISTED_MEMBERS):
        return set()
    return set(map(controller_of, view.members)) - set(conf.departed)


def _check_members_silent(view: View, others: tuple[str, ...]) -> Wait | None:
    """Return a Wait if any other member, past or present, may still be serving this cluster (precondition 2).

    A member is not serving if it has been silent for the hold time, has none of this cluster's data, or its epoch was
    superseded.
    """
    for name in others:
        peer = view.peer(controller_of(name))
        if peer.answers and not witnesses.shows_no_entries(peer) and peer.superseded is None:
            return Wait("leader", Code.NO_LEADER_REMOVED_RUNNING(view.conf, name=view.named(peer.controller_id)))
        if not peer.answers and peer.silent_seconds is None:
            return Wait("leader", Code.NO_LEADER_NOT_CONTACTED(view.conf, name=name))
        if not peer.answers and (peer.silent_seconds or 0.0) < view.hold_seconds:
            return Wait("leader", Code.NO_LEADER_HOLDING(name=name))
    return None


def _check_log_is_newest(conf: ControllerConf, identity: Identity, running: Running) -> Wait | None:
    """Return a Wait if anything suggests that this node's log is not the newest (precondition 3)."""
    problem = _explain_outdated_log(conf, identity, running)
    return Wait("leader", Code.NO_LEADER_OUTDATED_LOG(conf, detail=problem)) if problem else None


def _explain_outdated_log(conf: ControllerConf, identity: Identity, running: Running) -> str | None:
    """Return a reason to doubt that this node's log is the newest, or None if there is none."""
    if running.role != "voter":
        return f"this node is a {running.role or 'node of unknown role'}, so its log may be outdated or empty"
    if 0 < conf.db_epoch < identity.epoch.number:
        return None  # `conf` describes the log of an earlier epoch, which cannot be ahead of this epoch's log.
    if epoch_problem := epochs.later_epoch(conf, identity):
        return epoch_problem  # The logs cannot be compared, because raft's terms restart in each epoch.
    local_end = running.last
    newest_end = LastEntry(conf.db_last_term, conf.db_last_index)
    # This node must be in `db_voters`, unless its log is newer than that report, in which case it was promoted later.
    if conf.db_voters and conf.controller_id not in conf.db_voters and not (newest_end.term and local_end > newest_end):
        return f"the last known voters were {', '.join(natural_order.sort(conf.db_voters))}, not this {conf.noun}"
    # Every voter has entries, so NO_ENTRY means here that a newer libdqlite wrote the log in an unknown format.
    if local_end == NO_ENTRY:
        return "the end of this node's log is unknown"
    if conf.db_voters and not newest_end.term:
        return "the end of the newest log is unknown"
    return (
        f"this node's log ends at {local_end}, but the newest known log ends at {newest_end}"
        if local_end < newest_end
        else None
    )
