"""The text of the actions that `member.policy.decide` returns. Pure.

Each function returns a reason, or a (reason, remedy) pair for a Wait. The conditions in this module only choose the
wording; `decide` chooses the action. Phrases that depend on the mode come from `remedies`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy import copied_data, remedies
from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.modes import Mode, Rule
from dbaccessor.state.identity import Epoch, Identity

SERVING_WITHOUT_CONF: Final = "still serving; there is no readable controller configuration file"
UNKNOWN_OWNER: Final = "data without an identity file: its owner is unknown"
CHECKING_EPOCH: Final = "asking the other members whether a newer epoch exists"
NO_CLUSTER_IDENTITY: Final = (
    "the leader unit has not yet published the cluster's identity and which controller bootstraps it"
)


# The configuration.


def no_conf(view: View) -> tuple[str, str]:
    return (
        view.conf_problem or "there is no controller configuration file yet",
        "wait for the charm to write it (see juju status); without a charm, call ownconf.write",
    )


def conf_of_other_controller(conf: ControllerConf, identity: Identity) -> tuple[str, str]:
    return (
        (
            f"the configuration is {conf.noun} {conf.controller_id}'s, but this node is {conf.noun}"
            f" {identity.controller_id}'s"
        ),
        f"write the configuration for {conf.noun} {identity.controller_id}; {remedies.for_mode(conf).conf}",
    )


def conf_of_other_cluster(conf: ControllerConf, identity: Identity) -> tuple[str, str]:
    return (
        f"the configuration is for cluster {conf.cluster_uuid}, but this node is a member of {identity.cluster_uuid}",
        f"if the configuration is correct, restart {remedies.for_mode(conf).process}: it will move its data to aside/",
    )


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


def data_kept_until_leader(view: View, reason: str) -> tuple[str, str]:
    return (
        f"{reason}; it stays in place until the others have a leader",
        (
            "start the other members, or put the correct files back; if neither is possible, use"
            f" {remedies.for_mode(view.conf).recover}"
        ),
    )


def damaged_or_copied_data(view: View) -> str:
    return f"{_damage(view) if view.disk.damage else copied_data.COPY}; the others have a leader"


def damaged_data_without_leader(view: View) -> tuple[str, str]:
    return _damage(
        view
    ), f"start the other members; if they are lost, use {remedies.for_mode(view.conf).recover} --salvage"


def _damage(view: View) -> str:
    return f"the node cannot start on its data: {view.disk.damage}"


# Missing data.


def missing_data(conf: ControllerConf, identity: Identity) -> str:
    return f"the data of {identity.name} is missing; this {conf.noun} is joining under a new id"


def missing_data_without_leader(conf: ControllerConf, identity: Identity) -> tuple[str, str]:
    return (
        f"the data of {identity.name} is missing, and the others have no leader",
        (
            "put the data back, or start one of the others; if all have put their data aside, use"
            f" {remedies.for_mode(conf).recover}"
        ),
    )


def last_member_without_data(conf: ControllerConf, *, had_data: bool) -> tuple[str, str]:
    advice = remedies.for_mode(conf)
    return (
        f"cluster {conf.cluster_uuid} exists, but its data is missing from this {conf.noun}, which is the last one",
        f"put the data back, or use {advice.recover}{'' if had_data else advice.bootstrap}",
    )


def no_member_with_data(conf: ControllerConf) -> tuple[str, str]:
    advice = remedies.for_mode(conf)
    return f"the data is missing from every {conf.noun}", f"put it back, or use {advice.recover}{advice.bootstrap}"


# Epochs. `epoch_problem` is the result of `epochs.later_epoch`.


def newer_epoch_exists(identity: Identity, newer_epoch: Epoch) -> str:
    return f"epoch {newer_epoch} exists; this node's data is from epoch {identity.epoch} and must no longer be used"


def superseded_data(identity: Identity) -> str:
    return f"data of epoch {identity.epoch} was superseded by epoch {identity.superseded}"


def stopped_in_old_epoch(conf: ControllerConf, epoch_problem: str) -> tuple[str, str]:
    return epoch_problem, f"start a {conf.noun} from that epoch; if none is left, use {remedies.for_mode(conf).recover}"


def serving_in_old_epoch(conf: ControllerConf, epoch_problem: str) -> tuple[str, str]:
    return (
        epoch_problem,
        (
            f"before all {conf.noun}s are next stopped at the same time, choose which data to keep with"
            f" {remedies.for_mode(conf).recover}"
        ),
    )


def restart_in_old_epoch(epoch_problem: str) -> str:
    return f"{epoch_problem}, and the others may be unable to elect a leader without this node's vote"


def rival_epochs(conf: ControllerConf, epoch: Epoch | None, rival: Peer) -> tuple[str, str]:
    return (
        f"the members are in rival epochs, {epoch} and {rival.epoch}",
        f"choose which data to keep with {remedies.for_mode(conf).recover}",
    )


# Bootstrapping and joining.


def checking_cluster(conf: ControllerConf) -> str:
    return f"asking the other {conf.noun}s whether the cluster exists"


def bootstrapping(conf: ControllerConf) -> str:
    return f"the configuration designates {conf.noun} {conf.controller_id} to bootstrap cluster {conf.cluster_uuid}"


def no_bootstrap_address(conf: ControllerConf) -> str:
    return f"{remedies.named(conf, [conf.bootstrap_controller])} will bootstrap the cluster but has no address yet"


def joining(conf: ControllerConf, leader: str, *, resuming: bool) -> str:
    verb = "resumes joining" if resuming else "joins"
    return f"{verb} cluster {conf.cluster_uuid} through its leader {leader}"


def no_member_found(view: View, conf: ControllerConf, *, resuming: bool) -> tuple[str, str]:
    """Explain why no responding peer has the cluster's data. The most specific cause is reported."""
    if distrusted := view.named(*(p.controller_id for p in view.peers if p.distrusted)):
        return f"this {conf.noun} can reach {distrusted}, but a certificate was rejected", remedies.for_mode(conf).trust
    outsiders = ", ".join(p.controller_id for p in view.peers if p.name and not p.same_cluster)
    if outsiders and conf.mode is Mode.STANDALONE:
        return (
            f"member {outsiders} belongs to a cluster that is not named {conf.cluster_uuid!r}",
            "give all members the same `cluster`, or correct `members`",
        )
    silent = view.named(*(p.controller_id for p in view.peers if not p.answers))
    silent_note = f" (no response from {silent})" if silent else ""
    return (
        f"no member of cluster {conf.cluster_uuid} has responded yet{silent_note}",
        _no_member_remedy(view, conf, resuming=resuming),
    )


def _no_member_remedy(view: View, conf: ControllerConf, *, resuming: bool) -> str:
    advice = remedies.for_mode(conf)
    if conf.cluster_uuid in view.disk.past_cluster_uuids and not resuming:
        return f"start one of the others; if all have put their data aside, use {advice.recover} with those directories"
    if conf.bootstrapped and conf.mode is Mode.STANDALONE and not resuming:
        return f"the other members must also be started{advice.bootstrap}"
    if any(remedies.may_be_rebooting(conf, peer.unchanged_seconds) for peer in view.peers):
        return ""
    if conf.bootstrapped:
        return f"start one of the others{'' if resuming else advice.bootstrap}"
    return f"the {conf.noun} that bootstraps the cluster must be running; see its status"


def no_leader_to_join(view: View, conf: ControllerConf, members: Sequence[Peer]) -> tuple[str, str]:
    names = view.named(*(p.controller_id for p in members))
    # A new unit cannot distinguish an election from a lost quorum. The members can, and Juju shows their status too.
    remedy = "if this persists, see their status" if conf.mode is Mode.CHARM else "revive the other members"
    if not conf.has_rule(Rule.TRUST_EMPTY_MEMBERS):
        remedy += "; if this member had data, mount its disk"
        if all(p.empty for p in members) and all(p.answers for p in view.peers):
            remedy += "; if their cluster is permanently lost, stop all members and move their state directories away"
    return f"no leader among the responding members: {names}", remedy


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


def node_not_responding(conf: ControllerConf) -> tuple[str, str]:
    return (
        f"this {conf.noun}'s node is not responding",
        f"if this persists, check the log and restart {remedies.for_mode(conf).process}",
    )


# Leaving and removal.


def has_left(conf: ControllerConf, identity: Identity) -> tuple[str, str]:
    return f"{identity.name} has left the cluster permanently", remedies.for_mode(conf).after_leaving


def removed(conf: ControllerConf, identity: Identity) -> tuple[str, str]:
    return f"{identity.name} was removed from the cluster", remedies.for_mode(conf).after_removal


def removed_but_listed(conf: ControllerConf, identity: Identity) -> str:
    return (
        f"{identity.name} was removed from the cluster; the configuration still lists {conf.noun} {conf.controller_id}"
    )
