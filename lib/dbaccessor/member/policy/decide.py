"""Decides what the worker does next, given the configuration, the disk, the local node and the peers. Pure.

`decide` is the dbaccessor worker's entire policy. It maps a frozen `View` to a frozen `Action` without reading any
file, clock or socket. In a situation that it does not recognize, it returns a Wait, never a Reconfigure.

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
    remedies,
    single_member,
    tentative_epoch,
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
from dbaccessor.state.identity import Identity


def decide(view: View) -> Action:
    """Return the next action. Every View maps to an Action."""
    conf = view.conf
    if conf is None:
        if view.running is not None:
            return Serve("still serving; there is no readable controller configuration file")
        reason = view.conf_problem or "there is no controller configuration file yet"
        return Wait(
            "bind-address",
            reason,
            "wait for the charm to write it (see juju status); without a charm, call ownconf.write",
        )
    identity = view.disk.identity
    if identity is not None:
        if (
            identity.state == "left"
            and identity.controller_id == conf.controller_id
            and _is_same_cluster(identity, conf)
        ):
            # Check this first: the checks below could discard the "left" identity, and the controller would rejoin.
            return Wait("left", f"{identity.name} has left the cluster permanently", remedies.of(conf).after_leaving)
        action = _check_data_owner(view, conf, identity)
        if action is not None:
            return action
    elif view.disk.has_files:
        reason = "data without an identity file: its owner is unknown"
        return (
            _put_aside_if_leader_exists(view, reason, None) if conf.bootstrapped or view.holders else PutAside(reason)
        )
    if view.running is not None and identity is not None:
        return _decide_while_running(view, conf, identity, view.running)
    if identity is not None:
        return _decide_while_stopped(view, conf, identity)
    return _decide_without_data(view, conf)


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
        return f"{epoch_problem}, and the others may be unable to elect a leader without this node's vote"
    return None


def _check_data_owner(view: View, conf: ControllerConf, identity: Identity) -> Action | None:
    """Apply rule 3: return an action if the data belongs to another controller, cluster or epoch, or else None."""
    disk = view.disk
    if identity.superseded is None and (newer_epoch := epochs.newer_epoch(view, identity)):
        reason = (
            f"epoch {newer_epoch} exists; this node's data is from epoch {identity.epoch} and must no longer be used"
        )
        return Supersede(newer_epoch, reason)
    if identity.superseded is not None:
        return PutAside(f"data of epoch {identity.epoch} was superseded by epoch {identity.superseded}")
    if view.running is not None:
        if identity.controller_id != conf.controller_id:
            # This controller.conf was written for another controller, so it lists this node as a peer. It is not a safe
            # basis for any decision.
            return Wait(
                "configuration",
                f"the configuration is {view.noun} {conf.controller_id}'s, but this node is {view.noun}"
                f" {identity.controller_id}'s",
                f"write the configuration for {view.noun} {identity.controller_id}; {remedies.of(conf).conf}",
            )
        if not _is_same_cluster(identity, conf):
            return Wait(
                "configuration",
                f"the configuration is for cluster {conf.cluster_uuid}, but this node is a member of"
                f" {identity.cluster_uuid}",
                f"if the configuration is correct, restart {remedies.of(conf).process}: it will move its data to"
                " aside/",
            )
        return None
    if not _is_same_cluster(identity, conf):
        return PutAside(f"data of cluster {identity.cluster_uuid}; the configuration says {conf.cluster_uuid}")
    if not disk.has_files:
        return _decide_after_data_loss(view, conf, identity)
    if identity.controller_id != conf.controller_id:
        reason = f"data of {view.noun} {identity.controller_id}; this is {view.noun} {conf.controller_id}"
        return PutAside(reason) if identity.state == "left" else _put_aside_if_leader_exists(view, reason, identity)
    if disk.marked_id not in (None, identity.dqlite_id):
        reason = (
            f"the data directory belongs to Dqlite id {disk.marked_id}, but the identity file specifies"
            f" {identity.dqlite_id}"
        )
        return _put_aside_if_leader_exists(view, reason, identity)
    return None


def _put_aside_if_leader_exists(view: View, reason: str, identity: Identity | None) -> PutAside | Wait:
    """Put aside data that this node cannot use, but only under a leader: it may hold the cluster's newest writes."""
    for peer in _leaders(view):
        if identity is None or peer.epoch == identity.epoch:
            return PutAside(reason, peer.name)
    remedy = f"start the other members, or put the correct files back; if neither is possible, use {_recover(view)}"
    return Wait("data", f"{reason}; it stays in place until the others have a leader", remedy)


def _decide_after_data_loss(view: View, conf: ControllerConf, identity: Identity) -> Forget | Wait:
    """Keep the identity until the cluster works without it, because the data may return (a disk mounted late)."""
    gone = f"the data of {identity.name} is missing"
    if leaders := _leaders(view):
        return Forget(f"{gone}; this {view.noun} is joining under a new id", leaders[0].name)
    if not conf.others:
        return _last_one_without_data(conf, held=True)
    remedy = f"put the data back, or start one of the others; if all have put their data aside, use {_recover(view)}"
    return Wait("data", f"{gone}, and the others have no leader", remedy)


def _recover(view: View) -> str:
    return remedies.of(view.conf).recover


def _leaders(view: View) -> list[Peer]:
    return [peer for peer in view.holders if peer.leader and peer.leader == peer.name]


def _last_one_without_data(conf: ControllerConf, *, held: bool) -> Wait:
    return Wait(
        "data",
        f"cluster {conf.cluster_uuid} exists, but its data is missing from this {conf.noun}, which is the last one",
        f"put the data back, or use {remedies.of(conf).recover}{'' if held else remedies.of(conf).bootstrap}",
    )


def _is_same_cluster(identity: Identity, conf: ControllerConf) -> bool:
    """Return whether the configuration specifies the identity's cluster, or no cluster at all."""
    return conf.cluster_uuid in ("", identity.cluster_uuid)


def _decide_while_stopped(view: View, conf: ControllerConf, identity: Identity) -> Action:
    """Decide for a stopped node whose data belongs to this controller and cluster."""
    if conf.local_address is None:
        return Wait("bind-address", *remedies.no_address(conf))
    if identity.tentative is not None:
        objection = identity.tentative.objection
        return tentative_epoch.withdrawn(objection) if objection else Inquire(tentative_epoch.ASKING)
    if not view.peers_asked:
        return Wait("peers", "asking the other members whether a newer epoch exists")
    if cluster_wait := cluster_identity.start_problem(view, conf, identity):
        return cluster_wait
    if restore_wait := tentative_epoch.wait_for_restored(view, identity):
        return restore_wait
    damaged = f"the node cannot start on its data: {view.disk.damage}" if view.disk.damage else ""
    if (damaged or view.disk.copied) and (followers := _followers_of_other_leader(view, identity)):
        return PutAside(f"{damaged or copied_data.COPY}; the others have a leader", followers[0].leader)
    if damaged:
        return Wait("data", damaged, f"start the other members; if they are lost, use {_recover(view)} --salvage")
    if identity.state == "joining":
        join = _decide_join(view, conf, resuming=True)
        if isinstance(join, Join):
            return join
        # Start anyway: this node may be a voter already, and the others may need its vote to elect a leader.
        reason = f"starting, and will finish joining later: {join.reason}"
    else:
        reason = f"starting with the data of {identity.name}, epoch {identity.epoch}"
    # Do not start if a later epoch exists: this node's vote could help the old epoch's voters elect a leader on
    # abandoned data. If they already have a leader, the vote makes no difference, so the node may start.
    if (epoch_problem := epochs.later_epoch(conf, identity)) and not _followers_of_other_leader(view, identity):
        return Wait(
            "epoch", epoch_problem, f"start a {view.noun} from that epoch; if none is left, use {_recover(view)}"
        )
    wait = after_reboot.wait(view, identity)
    if wait is None and view.disk.copied:
        return epochs.rival_notice(view, identity) or copied_data.decide(view, conf, identity)
    return wait or Start(reason)


def _followers_of_other_leader(view: View, identity: Identity) -> list[Peer]:
    """Return the peers in this node's epoch that follow a leader other than this node.

    A peer that still names this node as its leader does not count: it has not yet noticed that this node has stopped.
    """
    return [p for p in view.holders if p.leader not in ("", identity.name) and p.epoch == identity.epoch]


def _decide_without_data(view: View, conf: ControllerConf) -> Action:
    """Decide for a controller that has neither an identity nor data."""
    me = conf.controller_id
    if conf.local_address is None:
        return Wait("bind-address", *remedies.no_address(conf))
    if not conf.cluster_uuid or not conf.bootstrap_controller:
        return Wait(
            "cluster-uuid",
            "the leader unit has not yet published the cluster's identity and which controller bootstraps it",
        )
    if not view.peers_asked:
        return Wait("peers", f"asking the other {view.noun}s whether the cluster exists")
    had_data = conf.cluster_uuid in view.disk.held
    if conf.bootstrap_controller == me and not conf.bootstrapped and not had_data and not view.holders:
        return Bootstrap(f"the configuration designates {view.noun} {me} to bootstrap cluster {conf.cluster_uuid}")
    if not conf.others:
        if conf.bootstrapped or had_data:
            return _last_one_without_data(conf, held=had_data)
        if conf.bootstrap_controller != me:
            return Wait(
                "join", f"{view.noun} {conf.bootstrap_controller} will bootstrap the cluster but has no address yet"
            )
    return _decide_join(view, conf, resuming=False)


def _decide_join(view: View, conf: ControllerConf, *, resuming: bool) -> Join | Wait:
    """Join through the leader of the newest epoch. `resuming` means that an earlier join was interrupted."""
    holders = [p for p in view.holders if p.superseded is None]
    members = holders if resuming else cluster_identity.to_join(conf, holders)
    if isinstance(members, Wait):
        return members
    if not members:
        if cluster_wait := cluster_identity.notice(view):
            return cluster_wait
        if distrusted := view.named(*(p.controller_id for p in view.peers if p.distrusted)):
            reason = f"this {view.noun} can reach {distrusted}, but a certificate was rejected"
            return Wait("join", reason, remedies.of(conf).trust)
        outsiders = ", ".join(p.controller_id for p in view.peers if p.name and not p.same_cluster)
        if outsiders and conf.mode is Mode.STANDALONE:
            reason = f"member {outsiders} belongs to a cluster that is not named {conf.cluster_uuid!r}"
            return Wait("join", reason, "give all members the same `cluster`, or correct `members`")
        silent = view.named(*(p.controller_id for p in view.peers if not p.answers))
        if conf.cluster_uuid in view.disk.held and not resuming:
            remedy = (
                f"start one of the others; if all have put their data aside, use {_recover(view)} with those"
                " directories"
            )
        elif conf.bootstrapped and conf.mode is Mode.STANDALONE and not resuming:
            remedy = f"the other members must also be started{remedies.of(conf).bootstrap}"
        elif any(remedies.may_be_rebooting(conf, peer.unchanged_seconds) for peer in view.peers):
            remedy = ""
        elif conf.bootstrapped:
            remedy = f"start one of the others{'' if resuming else remedies.of(conf).bootstrap}"
        else:
            remedy = f"the {view.noun} that bootstraps the cluster must be running; see its status"
        silent_note = f" (no response from {silent})" if silent else ""
        return Wait("join", f"no member of cluster {conf.cluster_uuid} has responded yet{silent_note}", remedy)
    newest_epoch = max((p.epoch for p in members if p.epoch is not None), key=lambda e: e.number, default=None)
    rivals = [p for p in members if epochs.rival_of(newest_epoch, p.epoch)]
    if rivals:
        return Wait(
            "epoch",
            f"the members are in rival epochs, {newest_epoch} and {rivals[0].epoch}",
            f"choose which data to keep with {_recover(view)}",
        )
    # A new member that adopted the epoch of a permanently stopping cluster would wait for that cluster forever.
    avoids_stopping = conf.has_rule(Rule.AVOID_STOPPING_MEMBERS) and not resuming
    stopping = {p.name for p in members if p.retiring} if avoids_stopping else set()
    for peer in members:
        if (
            peer.leader
            and peer.epoch is not None
            and peer.epoch == newest_epoch
            and not stopping & {peer.name, peer.leader}
        ):
            verb = "resumes joining" if resuming else "joins"
            return Join(peer.leader, f"{verb} cluster {conf.cluster_uuid} through its leader {peer.leader}")
    names = view.named(*(p.controller_id for p in members))
    # A new unit cannot distinguish an election from a lost quorum. The members can, and Juju shows their status too.
    remedy = "if this persists, see their status" if conf.mode is Mode.CHARM else "revive the other members"
    if not conf.has_rule(Rule.TRUST_EMPTY_MEMBERS):
        remedy += "; if this member had data, mount its disk"
        if all(p.empty for p in members) and all(p.answers for p in view.peers):
            remedy += "; if their cluster is permanently lost, stop all members and move their state directories away"
    return Wait("join", f"no leader among the responding members: {names}", remedy)


def _decide_while_running(view: View, conf: ControllerConf, identity: Identity, running: Running) -> Action:
    """Decide for a node that is running."""
    if identity.state == "joining":
        return _decide_join(view, conf, resuming=True)
    if running.removed_by:
        if conf.controller_id in conf.departed or conf.local_address is None:
            return Wait("removed", f"{identity.name} was removed from the cluster", remedies.of(conf).after_removal)
        still_listed = f"the configuration still lists {view.noun} {conf.controller_id}"
        return PutAside(f"{identity.name} was removed from the cluster; {still_listed}", running.removed_by)
    if running.out_of_reach and (followers := _followers_of_other_leader(view, identity)):
        leader = followers[0].leader
        return Join(leader, f"{identity.name} is too far behind, so it is copying the data from {leader}", anew=True)
    if (running.leader or running.silent_seconds < view.hold_seconds) and (split := _check_split(view, conf, identity)):
        return Serve(split.reason, split, is_split=True)
    if running.leader:
        notice = epochs.rival_notice(view, identity) or cluster_identity.notice(view)
        if notice is None and (epoch_problem := epochs.later_epoch(conf, identity)):
            remedy = (
                f"before all {view.noun}s are next stopped at the same time, choose which data to keep with"
                f" {_recover(view)}"
            )
            notice = Wait("epoch", epoch_problem, remedy)
        return Serve(f"{identity.name} is a member; the leader is {running.leader}", notice)
    if running.silent_seconds < view.hold_seconds:
        # An unresponsive node may just be busy: a snapshot of 1,000 databases blocks libdqlite for two seconds.
        return Serve(
            single_member.ELECTION if running.answers else f"this {view.noun}'s node is busy and has not responded yet"
        )
    if not running.answers:
        remedy = f"if this persists, check the log and restart {remedies.of(conf).process}"
        return Wait("node", f"this {view.noun}'s node is not responding", remedy)
    return single_member.decide(view, conf, identity, running)


def _check_split(view: View, conf: ControllerConf, identity: Identity) -> Wait | None:
    """Return a Wait if the listed members have diverging histories. The charm uses the unit status instead."""
    if not conf.has_rule(Rule.REPORT_SPLIT):
        return None
    if rival := epochs.rival_notice(view, identity) or epochs.silent_rival_notice(view, identity):
        return rival
    foreign_has_leader = any(view.peer(member).leader for member in view.foreign)
    return cluster_identity.start_problem(view, conf, identity) if foreign_has_leader else None
