"""The reasons for the actions that `member.policy.decide` returns. Pure.

The conditions in this module only choose what to report; `decide` chooses the action.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy import remedies
from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.modes import Mode, Rule
from dbaccessor.problems.catalogue import COPY, Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.identity import Epoch, Identity

SERVING_WITHOUT_CONF: Final = "still serving; there is no readable controller configuration file"
UNKNOWN_OWNER: Final = "data without an identity file: its owner is unknown"


# Data that the node cannot use.


def data_of_other_cluster(conf: ControllerConf, identity: Identity) -> str:
    return f"data of cluster {identity.cluster_uuid}; the configuration says {conf.cluster_uuid}"


def data_of_other_controller(conf: ControllerConf, identity: Identity) -> str:
    return f"data of {conf.noun} {identity.controller_id}; this is {conf.noun} {conf.controller_id}"


def data_of_other_node(view: View, identity: Identity) -> str:
    return (
        f"the data directory belongs to Dqlite id {view.disk.marked_id}, but the identity file specifies"
        f" {identity.dqlite_id}"
    )


def damaged_or_copied_data(view: View) -> str:
    cause = Code.DATA_DAMAGED(view.conf, detail=view.disk.damage).text if view.disk.damage else COPY
    return f"{cause}; the others have a leader"


def missing_data(conf: ControllerConf, identity: Identity) -> str:
    return f"the data of {identity.name} is missing; this {conf.noun} is joining under a new id"


# Epochs. `epoch_problem` is the result of `epochs.later_epoch`.


def newer_epoch_exists(identity: Identity, newer_epoch: Epoch) -> str:
    return f"epoch {newer_epoch} exists; this node's data is from epoch {identity.epoch} and must no longer be used"


def superseded_data(identity: Identity) -> str:
    return f"data of epoch {identity.epoch} was superseded by epoch {identity.superseded}"


def restart_in_old_epoch(epoch_problem: str) -> str:
    return f"{epoch_problem}, and the others may be unable to elect a leader without this node's vote"


# Bootstrapping and joining.


def bootstrapping(conf: ControllerConf) -> str:
    return f"the configuration designates {conf.noun} {conf.controller_id} to bootstrap cluster {conf.cluster_uuid}"


def joining(conf: ControllerConf, leader: str, *, resuming: bool) -> str:
    verb = "resumes joining" if resuming else "joins"
    return f"{verb} cluster {conf.cluster_uuid} through its leader {leader}"


def no_member_found(view: View, conf: ControllerConf, *, resuming: bool) -> Problem:
    """Explain why no responding peer has the cluster's data. The most specific cause is reported."""
    if distrusted := view.named(*(p.controller_id for p in view.peers if p.distrusted)):
        return Code.CERTIFICATE_REJECTED_JOINING(conf, names=distrusted)
    outsiders = ", ".join(p.controller_id for p in view.peers if p.name and not p.same_cluster)
    if outsiders and conf.mode is Mode.STANDALONE:
        return Code.OTHER_CLUSTER_NAME(ids=outsiders, cluster=repr(conf.cluster_uuid))
    if conf.cluster_uuid in view.disk.past_cluster_uuids and not resuming:
        advice = {"had_data": True}
    elif conf.bootstrapped and conf.mode is Mode.STANDALONE and not resuming:
        advice = {"needs_all": True}
    elif any(remedies.may_be_rebooting(conf, peer.unchanged_seconds) for peer in view.peers):
        advice = {}
    else:
        advice = {"needs_one": True, "is_new": not resuming} if conf.bootstrapped else {"needs_first": True}
    silent = view.named(*(p.controller_id for p in view.peers if not p.answers))
    return Code.NO_MEMBER_FOUND(conf, cluster=conf.cluster_uuid, silent=silent, **advice)


def no_leader_to_join(view: View, conf: ControllerConf, members: Sequence[Peer]) -> Problem:
    names = view.named(*(p.controller_id for p in members))
    may_have_data = not conf.has_rule(Rule.TRUST_EMPTY_MEMBERS)
    all_empty = may_have_data and all(p.empty for p in members) and all(p.answers for p in view.peers)
    return Code.NO_LEADER_TO_JOIN(conf, names=names, may_have_data=may_have_data, all_empty=all_empty)


# Starting and serving.


def starting(identity: Identity) -> str:
    return f"starting with the data of {identity.name}, epoch {identity.epoch}"


def starting_before_join(join_problem: str) -> str:
    return f"starting, and will finish joining later: {join_problem}"


def serving(identity: Identity, leader: str) -> str:
    return f"{identity.name} is a member; the leader is {leader}"


def too_far_behind(identity: Identity, leader: str) -> str:
    return f"{identity.name} is too far behind, so it is copying the data from {leader}"


def node_busy(conf: ControllerConf) -> str:
    return f"this {conf.noun}'s node is busy and has not responded yet"


def removed_but_listed(conf: ControllerConf, identity: Identity) -> str:
    return (
        f"{identity.name} was removed from the cluster; the configuration still lists {conf.noun} {conf.controller_id}"
    )
