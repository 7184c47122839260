"""Decides whether an operator may make one node the only member, although the configuration lists others. Pure.

This is for a cluster that has lost its quorum but still has several controllers (docs/how-to/recover.md). `force` skips
two checks: whether a later epoch was started elsewhere, and whether the silent voters could form a quorum. The operator
then guarantees that the silent controllers are shut down.
"""

from __future__ import annotations

from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY
from dbaccessor.member.policy import remedies
from dbaccessor.member.policy.actions import Reconfigure
from dbaccessor.member.policy.epochs import later_epoch, newer_epoch, rival_notice
from dbaccessor.member.policy.situation import Peer, Running, View
from dbaccessor.problems import phrases
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.support import natural_order


def plan(view: View, voters: frozenset[str], *, force: bool) -> Reconfigure | str:
    """Return the action, or a sentence that explains why the rebuild is refused and what to do instead.

    `voters` are the raft names of the voters in this node's own log.
    """
    identity = view.disk.identity
    running = view.running
    advice = phrases.for_mode(view.conf)
    if identity is None or identity.state != "member" or identity.superseded is not None:
        return "this node is not a member of a cluster: choose one that is"
    if running is None or not running.answers:
        return (
            f"this {view.noun}'s node is not running; {advice.status} shows why, and {advice.recover} works on a"
            " stopped node"
        )
    if running.leader:
        return f"the cluster has a quorum: the leader is {running.leader}"
    if running.silent_seconds < view.hold_seconds:
        return (
            f"there has been no leader for only {running.silent_seconds:.1f} s; try again after {view.hold_seconds:g} s"
        )
    epoch_problem = "" if view.conf is None else later_epoch(view.conf, identity)
    refusal = (
        _check_epoch_and_leader(view, identity)
        or _check_is_voter(view, identity, running, voters)
        or _check_log_is_newest(view, identity, running)
        or _check_quorum_is_lost(view, identity, voters)
    )
    if not refusal and epoch_problem and not force:
        refusal = (
            f"{epoch_problem}: the writes made there would be lost. Start a {view.noun} from that epoch, or compare the"
            f" members' data with {advice.recover}; if you are sure that none is left, repeat with {advice.force}"
        )
    if refusal := refusal or ("" if force else _check_silent_voters(view, identity, voters)):
        return refusal
    others = tuple(n for n in view.members if controller_of(n) != identity.controller_id)
    origin = (
        f"forced by the operator, who confirmed that the unreachable {view.noun}s are shut down"
        if force
        else "requested by the operator"
    )
    gives_up = f"{epoch_problem}, and the writes made there are discarded" if epoch_problem else ""
    return Reconfigure(others, f"rebuild-cluster {origin}", gives_up)


def remedy(view: View, identity: Identity, running: Running, *, is_voter: bool) -> str:
    """Return how to continue with the newest log among the responding members. Each of them gives the same advice."""
    departed = view.conf.departed if view.conf is not None else ()
    local = Peer(identity.controller_id, running=True, last=running.last, votes=is_voter)
    peers = (p for p in view.peers_with_data if p.epoch == identity.epoch and p.superseded is None)
    nodes = [local, *(p for p in peers if p.controller_id not in departed)]
    nodes.sort(key=lambda node: natural_order.key(node.controller_id))
    newest = max(nodes, key=lambda node: (node.last, _can_rebuild(node)))
    if newest.last == NO_ENTRY:
        return f"use {phrases.for_mode(view.conf).recover} with a copy of another member's data, or restore a backup"
    return remedies.continue_with(view.conf, newest.controller_id, can_rebuild=_can_rebuild(newest))


def _can_rebuild(node: Peer) -> bool:
    return node.running and bool(node.votes)


def _check_epoch_and_leader(view: View, identity: Identity) -> str | None:
    """Return a refusal if a peer follows a leader, or if a newer or rival epoch exists."""
    for peer in view.peers_with_data:
        if peer.leader:
            following = f"{view.named(peer.controller_id)} is following {peer.leader}"
            return f"the cluster has a quorum: {following}; fix the connection to it"
    if superseding_epoch := newer_epoch(view, identity):
        # Refuse, because a rebuild here could start an epoch with the same number as the newer one. The worker is about
        # to put this node's data aside anyway.
        data = f"this node's data, from epoch {identity.epoch}"
        return f"epoch {superseding_epoch} exists: {data}, is being put aside, and the node will join that epoch"
    rival = rival_notice(view, identity)
    return None if rival is None else str(rival.problem)


def _check_is_voter(view: View, identity: Identity, running: Running, voters: frozenset[str]) -> str | None:
    if running.role != "voter":
        problem = f"this node is a {running.role or 'node of unknown role'}"
    elif identity.name not in voters:
        # If the log does not list this node as a voter, its list of voters may be stale.
        problem = "this node's own log does not list it as a voter"
    else:
        return None
    return f"{problem}, so it cannot rebuild the cluster: {remedy(view, identity, running, is_voter=False)}"


def _check_log_is_newest(view: View, identity: Identity, running: Running) -> str | None:
    """Return a refusal if any member may have a newer log, even if its node is stopped."""
    advice = phrases.for_mode(view.conf)
    same_epoch = [p for p in view.peers_with_data if p.epoch == identity.epoch and p.superseded is None]
    for peer in same_epoch:
        if peer.last.index or peer.empty:
            continue
        if peer.running:
            return (
                f"{view.named(peer.controller_id)} has not yet reported where its log ends; try again in a few seconds"
            )
        return (
            f"{view.named(peer.controller_id)} has data from this cluster, but its node is not running and it has not"
            " reported where its log ends: try again in a few seconds; if this persists, get that node running"
            f" ({advice.status} there shows why it is not), or, to discard the writes that only it has, stop"
            f" {advice.process} there and repeat with {advice.force}"
        )
    newest = max(same_epoch, key=lambda p: (p.last, p.running, _can_rebuild(p)), default=None)
    if newest is None or newest.last <= running.last:
        return None
    problem = f"{view.named(newest.controller_id)} has a newer log ({newest.last}; here {running.last})"
    if newest.running:
        return f"{problem}: {remedies.continue_with(view.conf, newest.controller_id, can_rebuild=_can_rebuild(newest))}"
    return (
        f"{problem}, but its node is not running: get that node running ({advice.status} there shows why it is not), or"
        f" use {advice.recover} with its directory"
    )


def _check_quorum_is_lost(view: View, identity: Identity, voters: frozenset[str]) -> str | None:
    """Return a refusal if the responding voters form a quorum, in which case they can elect a leader unaided."""
    running_ids = {p.controller_id for p in view.peers_with_data if p.running and p.epoch == identity.epoch}
    responding_voters = [v for v in voters if v == identity.name or controller_of(v) in running_ids]
    if len(responding_voters) < quorum.quorum(len(voters)):
        return None
    return (
        f"{len(responding_voters)} of {len(voters)} voters are responding, which is a quorum: they will elect a leader"
        " automatically"
    )


def _check_silent_voters(view: View, identity: Identity, voters: frozenset[str]) -> str | None:
    """Return a refusal if the silent voters could form a quorum without the others.

    The quorum is computed for one voter fewer than `voters`, because a leader among the silent voters may have demoted
    a voter (even this node) without this node's knowledge. So in a cluster of two voters, one silent voter is enough
    for a refusal.
    """
    departed = view.conf.departed if view.conf is not None else ()
    others = {controller_of(v) for v in voters} - {identity.controller_id, *departed}
    silent_ids = natural_order.sort(i for i in others if not view.peer(i).answers)
    if not silent_ids or len(silent_ids) < quorum.quorum(len(voters) - 1):
        return None
    advice = phrases.for_mode(view.conf)
    if len(silent_ids) == 1:
        return (
            f"{view.named(silent_ids[0])} is not responding and may have continued alone: revive it or, if you are sure"
            f" that it is shut down, repeat with {advice.force}"
        )
    return (
        f"{view.named(*silent_ids)} are not responding, and together they could form a quorum: revive one of them or,"
        f" if you are sure that they are all shut down, repeat with {advice.force}"
    )
