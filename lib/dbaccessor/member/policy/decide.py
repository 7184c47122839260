"""Decides what the worker does next, given the configuration, the disk, the local node and the peers. Pure.

`decide` is the dbaccessor worker's entire policy. It maps a frozen `View` to a frozen `Action` without reading any
file, clock or socket. In a situation that it does not recognize, it returns a Wait, never a Reconfigure. The text
of each action is built in `reasons`.

Three rules take precedence over all others:

1. *Bootstrap*: a controller bootstraps the cluster only if controller.conf designates it, there is no sign that the
   cluster already exists, and the controller has neither an identity nor data.
2. *Reconfigure*: a node without a leader makes itself the only member (`single_member`) if three *preconditions* hold:
   the configuration lists no other controller that could have data; every other member has been silent for
   `hold_seconds`; and there is no sign that this node's log is out of date. There is one exception: if one of two
   voters responds but can never vote again, the other voter also becomes the only member. `witnesses` decides when a
   peer's empty disk counts as evidence.
3. A node starts only on data that certainly belongs to this controller, cluster and epoch. Any other data is put aside.
   If this cluster may need that data, a leader must first prove that it does not (`member.commit_barrier`).
"""

from __future__ import annotations

import dataclasses

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite import quorum
from dbaccessor.member.policy import (
    after_reboot,
    cluster_identity,
    copied_data,
    epochs,
    reasons,
    remedies,
    single_member,
    tentative_epoch,
    unsupported_peers,
)
from dbaccessor.member.policy.actions import (
    Action,
    Bootstrap,
    Forget,
    Inquire,
    Join,
    PutAside,
    Serve,
    Start,
    Supersede,
    Wait,
)
from dbaccessor.member.policy.situation import Peer, Running, View
from dbaccessor.modes import Mode, Rule
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Identity
from dbaccessor.status import LOST_DATA


def decide(view: View) -> Action:
    """Return the next action. Every View maps to an Action."""
    return unsupported_peers.restrict(view, _decide(view))


def _decide(view: View) -> Action:
    conf = view.conf
    if conf is None:
        if view.running is not None:
            return Serve(reasons.SERVING_WITHOUT_CONF)
        return Wait("bind-address", Code.NO_CONF(detail=view.conf_problem))
    identity = view.disk.identity
    if identity is None:
        if not view.disk.has_files:
            return _decide_without_data(view, conf)
        if conf.bootstrapped or view.peers_with_data:
            return _put_aside_if_leader_exists(view, reasons.UNKNOWN_OWNER, None)
        return PutAside(reasons.UNKNOWN_OWNER)
    if identity.state == "left" and identity.controller_id == conf.controller_id and _is_same_cluster(identity, conf):
        # Check this first: the checks below could discard the "left" identity, and the controller would rejoin.
        return Wait("left", Code.LEFT(conf, name=identity.name))
    if action := _check_data_owner(view, conf, identity):
        return action
    if view.running is not None:
        return _decide_while_running(view, conf, identity, view.running)
    return _decide_while_stopped(view, conf, identity)


def restart_problem(view: View) -> str | None:
    """Return why this node would not restart on its data if it were stopped now, or None if it would.

    There are many situations in which `decide` leaves a running node alone but would not start a stopped one.
    """
    action = decide(dataclasses.replace(view, running=None))
    identity = view.disk.identity
    conf = view.conf
    if identity is None or conf is None or not isinstance(action, Start | Join):
        return action.reason
    epoch_problem = epochs.later_epoch(conf, identity)
    if epoch_problem and len(_followers_of_other_leader(view, identity)) < quorum.quorum(len(view.members)):
        # This node's epoch is outdated, so it can restart only if the others keep a leader while it is stopped.
        return reasons.restart_in_old_epoch(epoch_problem)
    return None


def _check_data_owner(view: View, conf: ControllerConf, identity: Identity) -> Action | None:
    """Apply rule 3: return an action if the data belongs to another controller, cluster or epoch, or else None."""
    disk = view.disk
    if identity.superseded is None and (newer_epoch := epochs.newer_epoch(view, identity)):
        return Supersede(newer_epoch, reasons.newer_epoch_exists(identity, newer_epoch))
    if identity.superseded is not None:
        return PutAside(reasons.superseded_data(identity))
    if view.running is not None:
        if identity.controller_id != conf.controller_id:
            # This controller.conf was written for another controller, so it lists this node as a peer. It is not a safe
            # basis for any decision.
            problem = Code.CONF_OF_OTHER_MEMBER(conf, theirs=conf.controller_id, ours=identity.controller_id)
            return Wait("configuration", problem)
        if not _is_same_cluster(identity, conf):
            problem = Code.CONF_OF_OTHER_CLUSTER(conf, theirs=conf.cluster_uuid, ours=identity.cluster_uuid)
            return Wait("configuration", problem)
        return None
    if not _is_same_cluster(identity, conf):
        return PutAside(reasons.data_of_other_cluster(conf, identity))
    if not disk.has_files:
        return _decide_after_data_loss(view, conf, identity)
    if identity.controller_id != conf.controller_id:
        reason = reasons.data_of_other_controller(conf, identity)
        return PutAside(reason) if identity.state == "left" else _put_aside_if_leader_exists(view, reason, identity)
    if disk.marked_id not in (None, identity.dqlite_id):
        return _put_aside_if_leader_exists(view, reasons.data_of_other_node(view, identity), identity)
    return None


def _put_aside_if_leader_exists(view: View, reason: str, identity: Identity | None) -> PutAside | Wait:
    """Put aside data that this node cannot use, but only under a leader: it may hold the cluster's newest writes."""
    for peer in _leaders(view):
        if identity is None or peer.epoch == identity.epoch:
            return PutAside(reason, peer.name)
    return Wait("data", Code.DATA_KEPT(view.conf, detail=reason))


def _decide_after_data_loss(view: View, conf: ControllerConf, identity: Identity) -> Forget | Wait:
    """Keep the identity until the cluster works without it, because the data may return (a disk mounted late)."""
    if leaders := _leaders(view):
        return Forget(reasons.missing_data(conf, identity), leaders[0].name)
    if not conf.others:
        return Wait(LOST_DATA, Code.DATA_MISSING_LAST_MEMBER(conf, cluster=conf.cluster_uuid))
    if _has_lost_every_copy(view, conf):
        return Wait(LOST_DATA, Code.DATA_MISSING_EVERYWHERE(conf))
    return Wait("data", Code.DATA_MISSING(conf, name=identity.name))


def _has_lost_every_copy(view: View, conf: ControllerConf) -> bool:
    """Return whether the charm's cluster has existed, and every other unit reports that it has no data either."""
    others = [view.peer(controller_id) for controller_id in (*conf.others, *conf.db_unresolved)]
    is_everywhere = all(peer.holds_data is False for peer in others) and not view.peers_with_data
    return conf.mode is Mode.CHARM and conf.bootstrapped and is_everywhere


def _have_all_members_departed(conf: ControllerConf) -> bool:
    """Return whether no remaining unit is a known member, in which case the charm bootstraps a new cluster."""
    return {conf.bootstrap_controller, *conf.db_voters} <= set(conf.departed)


def _leaders(view: View) -> list[Peer]:
    return [peer for peer in view.peers_with_data if peer.leader and peer.leader == peer.name]


def _is_same_cluster(identity: Identity, conf: ControllerConf) -> bool:
    """Return whether the configuration specifies the identity's cluster, or no cluster at all."""
    return conf.cluster_uuid in ("", identity.cluster_uuid)


def _decide_while_stopped(view: View, conf: ControllerConf, identity: Identity) -> Action:
    """Decide for a stopped node whose data belongs to this controller and cluster."""
    if conf.local_address is None:
        return Wait("bind-address", remedies.no_address(conf))
    if identity.tentative is not None:
        objection = identity.tentative.objection
        return tentative_epoch.withdrawn(objection) if objection else Inquire(Code.RESTORE_ASKING().text)
    if not view.peers_asked:
        return Wait("peers", Code.CHECKING_EPOCH())
    # A node that knows no members, not even itself, has only just joined, and cannot lead.
    if view.members and (cluster_wait := cluster_identity.start_problem(view, conf, identity)):
        return cluster_wait
    if restore_wait := tentative_epoch.wait_for_restored(view, identity):
        return restore_wait
    if (view.disk.damage or view.disk.copied) and (followers := _followers_of_other_leader(view, identity)):
        return PutAside(reasons.damaged_or_copied_data(view), followers[0].leader)
    if view.disk.damage:
        return Wait("data", Code.DATA_DAMAGED(conf, detail=view.disk.damage))
    if identity.state == "joining":
        join = _decide_join(view, conf, resuming=True)
        if isinstance(join, Join):
            return join
        # Start anyway: this node may be a voter already, and the others may need its vote to elect a leader.
        reason = reasons.starting_before_join(join.reason)
    else:
        reason = reasons.starting(identity)
    # Do not start if a later epoch exists: this node's vote could help the old epoch's voters elect a leader on
    # abandoned data. If they already have a leader, the vote makes no difference, so the node may start.
    if (epoch_problem := epochs.later_epoch(conf, identity)) and not _followers_of_other_leader(view, identity):
        return Wait("epoch", Code.OLD_EPOCH(conf, detail=epoch_problem))
    if reboot_wait := after_reboot.wait(view, identity):
        return reboot_wait
    if view.disk.copied:
        return epochs.rival_notice(view, identity) or copied_data.decide(view, conf, identity)
    return Start(reason)


def _followers_of_other_leader(view: View, identity: Identity) -> list[Peer]:
    """Return the peers in this node's epoch that follow a leader other than this node.

    A peer that still names this node as its leader does not count: it has not yet noticed that this node has stopped.
    """
    return [p for p in view.peers_with_data if p.leader not in ("", identity.name) and p.epoch == identity.epoch]


def _decide_without_data(view: View, conf: ControllerConf) -> Action:
    """Decide for a controller that has neither an identity nor data."""
    if conf.local_address is None:
        return Wait("bind-address", remedies.no_address(conf))
    if not conf.cluster_uuid or not conf.bootstrap_controller:
        return Wait("cluster-uuid", Code.NO_CLUSTER_IDENTITY())
    if not view.peers_asked:
        return Wait("peers", Code.CHECKING_CLUSTER(conf))
    is_designated = conf.bootstrap_controller == conf.controller_id
    had_data = conf.cluster_uuid in view.disk.past_cluster_uuids
    if is_designated and not conf.bootstrapped and not had_data and not view.peers_with_data:
        return Bootstrap(reasons.bootstrapping(conf))
    if not had_data and _has_lost_every_copy(view, conf) and _have_all_members_departed(conf):
        return Wait(LOST_DATA, Code.NEW_CLUSTER_DUE())
    if not conf.others:
        if conf.bootstrapped or had_data:
            return Wait(LOST_DATA, Code.DATA_MISSING_LAST_MEMBER(conf, cluster=conf.cluster_uuid, is_new=not had_data))
        if not is_designated:
            return Wait("join", Code.NO_BOOTSTRAP_ADDRESS(name=view.named(conf.bootstrap_controller)))
    if _has_lost_every_copy(view, conf):
        return Wait(LOST_DATA, Code.DATA_MISSING_EVERYWHERE(conf))
    return _decide_join(view, conf, resuming=False)


def _decide_join(view: View, conf: ControllerConf, *, resuming: bool) -> Join | Wait:
    """Join through the leader of the newest epoch. `resuming` means that an earlier join was interrupted."""
    holders = [p for p in view.peers_with_data if p.superseded is None]
    members = holders if resuming else cluster_identity.joinable_peers(conf, holders)
    if isinstance(members, Wait):
        return members
    if not members:
        return cluster_identity.check_foreign_members(view) or Wait(
            "join", reasons.no_member_found(view, conf, resuming=resuming)
        )
    newest_epoch = max((p.epoch for p in members if p.epoch is not None), key=lambda e: e.number, default=None)
    if rivals := [p for p in members if epochs.rival_of(newest_epoch, p.epoch)]:
        return Wait("epoch", Code.RIVAL_EPOCHS_TO_JOIN(conf, one=newest_epoch, other=rivals[0].epoch))
    # A new member that adopted the epoch of a permanently stopping cluster would wait for that cluster forever.
    avoids_stopping = conf.has_rule(Rule.AVOID_STOPPING_MEMBERS) and not resuming
    stopping = {p.name for p in members if p.retiring} if avoids_stopping else set()
    for peer in members:
        is_in_newest_epoch = peer.epoch is not None and peer.epoch == newest_epoch
        if peer.leader and is_in_newest_epoch and not stopping & {peer.name, peer.leader}:
            return Join(peer.leader, reasons.joining(conf, peer.leader, resuming=resuming))
    return Wait("join", reasons.no_leader_to_join(view, conf, members))


def _decide_while_running(view: View, conf: ControllerConf, identity: Identity, running: Running) -> Action:
    """Decide for a node that is running."""
    if identity.state == "joining":
        return _decide_join(view, conf, resuming=True)
    if running.removed_by:
        if conf.controller_id in conf.departed or conf.local_address is None:
            return Wait("removed", Code.REMOVED(conf, name=identity.name))
        return PutAside(reasons.removed_but_listed(conf, identity), running.removed_by)
    if running.out_of_reach and (followers := _followers_of_other_leader(view, identity)):
        leader = followers[0].leader
        return Join(leader, reasons.too_far_behind(identity, leader), anew=True)
    if (running.leader or running.silent_seconds < view.hold_seconds) and (split := _check_split(view, conf, identity)):
        return Serve(split.reason, split, is_split=True)
    if running.leader:
        notice = epochs.rival_notice(view, identity) or cluster_identity.check_foreign_members(view)
        if notice is None and (epoch_problem := epochs.later_epoch(conf, identity)):
            notice = Wait("epoch", Code.SERVING_OLD_EPOCH(conf, detail=epoch_problem))
        return Serve(reasons.serving(identity, running.leader), notice)
    if running.silent_seconds < view.hold_seconds:
        # An unresponsive node may just be busy: a snapshot of 1,000 databases blocks libdqlite for two seconds.
        return Serve(Code.ELECTION().text if running.answers else reasons.node_busy(conf))
    if not running.answers:
        return Wait("node", Code.NODE_NOT_RESPONDING(conf))
    return single_member.decide(view, conf, identity, running)


def _check_split(view: View, conf: ControllerConf, identity: Identity) -> Wait | None:
    """Return a Wait if the listed members have diverging histories. The charm uses the unit status instead."""
    if not conf.has_rule(Rule.REPORT_SPLIT):
        return None
    if rival := epochs.rival_notice(view, identity) or epochs.silent_rival_notice(view, identity):
        return rival
    foreign_has_leader = any(view.peer(member).leader for member in view.foreign)
    return cluster_identity.start_problem(view, conf, identity) if foreign_has_leader else None
