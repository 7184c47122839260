"""Distinguishes this node's cluster from others with the same name, and decides what to do on meeting one. Pure.

Users choose the name, and most keep the default, so a cluster also has a random id that is part of every epoch
(`Epoch.cluster_id`). See docs/explanation/epochs.md for the full rule.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.modes import Rule
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Epoch, Identity, controller_of
from dbaccessor.support import natural_order
from dbaccessor.support.majority import quorum


@dataclass(frozen=True)
class ClusterIdentity:
    """The values that distinguish this node's cluster from others.

    `epoch` is None if the name is sufficient: either the charm generated it at random, or this node has not joined a
    cluster.

    `nodes` are the raft names of the members that this node remembers, and `local_node` is its own.
    """

    name: str = ""
    epoch: Epoch | None = None
    local_node: str = ""
    nodes: frozenset[str] = frozenset()

    def includes(self, name: str, epoch: Epoch | None, node: str = "", dropped: Collection[str] = ()) -> bool:
        """Return whether `node`, which reports this cluster `name` and `epoch`, belongs to this node's cluster.

        `dropped` lists the raft names that `node` has dropped. Versions up to 0.3.0 generated a new id for each epoch.
        Raft names are random too, so a shared name proves a common history even if the ids differ.
        """
        if not name or name != self.name:
            return False
        if self.epoch is None or epoch is None or epoch.cluster_id == self.epoch.cluster_id:
            return True
        later_epoch = max(epoch, self.epoch, key=lambda candidate: candidate.number)
        return self.local_node in dropped or (later_epoch.has_new_id and node in self.nodes)


def of(conf: ControllerConf | None, identity: Identity | None, nodes: Iterable[str] = ()) -> ClusterIdentity:
    """Return the identity of this node's cluster. `nodes` are the raft names of the remembered members."""
    if identity is None:
        return ClusterIdentity("" if conf is None else conf.cluster_uuid)
    epoch = None if conf is not None and conf.has_rule(Rule.NAME_IDENTIFIES_CLUSTER) else identity.epoch
    return ClusterIdentity(identity.cluster_uuid, epoch, identity.name, frozenset(nodes))


def check_foreign_members(view: View) -> Wait | None:
    """Return a Wait that names the listed members whose data belongs to another cluster, or None if there are none."""
    return foreign_data_wait(view.foreign) if view.foreign else None


def foreign_data_wait(foreign: Iterable[str]) -> Wait:
    """Return a Wait that reports that these members hold the data of another cluster with the same name."""
    return Wait("cluster", Code.OTHER_CLUSTER_DATA(ids=", ".join(natural_order.sort(foreign))))


def start_problem(view: View, conf: ControllerConf, identity: Identity) -> Wait | None:
    """Return a Wait if the member list may combine two clusters, and lists no other member of this node's cluster.

    A machine that once ran alone is indistinguishable from the first machine of a growing cluster. If both started,
    each would serve its own data under the same member list. Each therefore waits for a response from the newly listed
    members.
    """
    others = {controller_of(name) for name in view.members} - {identity.controller_id}
    if not others <= {*view.foreign, *conf.departed}:
        return None
    if view.foreign or not (unheard_ids := view.unheard & conf.others.keys()):
        return check_foreign_members(view)
    return Wait("cluster", Code.RAN_ALONE(conf, ids=", ".join(natural_order.sort(unheard_ids))))


def may_be_stray(conf: ControllerConf, identity: Identity, nodes: Iterable[str]) -> bool:
    """Return whether this node bootstrapped a cluster and is still alone, like a member that has lost its disk.

    `nodes` are the raft names of the known members. A cluster that an operator restored or recovered is intentional.
    """
    is_bootstrapped = identity.state == "member" and identity.epoch.number == 1 and not identity.backup
    return conf.has_rule(Rule.REPORT_SPLIT) and is_bootstrapped and set(nodes) <= {identity.name}


def claim_wait(conf: ControllerConf, identity: Identity) -> Wait | None:
    """Return a Wait if this node must stay stopped, because its writes may be meant for the cluster that claimed it."""
    return Wait("cluster", Code.CLAIMED(conf, id=identity.claimed_by)) if identity.claimed_by else None


def joinable_peers(conf: ControllerConf, holders: list[Peer]) -> list[Peer] | Wait:
    """Return the holders that a new node may join. If they belong to several clusters, choose the majority's."""
    holders_per_cluster = Counter(peer.epoch.cluster_id for peer in holders if peer.epoch is not None)
    if conf.has_rule(Rule.NAME_IDENTIFIES_CLUSTER) or len(holders_per_cluster) <= 1:
        return holders
    ((largest_id, count),) = holders_per_cluster.most_common(1)
    if count >= quorum(len(conf.others)) and list(holders_per_cluster.values()).count(count) == 1:
        return [peer for peer in holders if peer.epoch is not None and peer.epoch.cluster_id == largest_id]
    member_ids = ", ".join(peer.controller_id for peer in holders)
    return Wait("cluster", Code.SEVERAL_CLUSTERS(conf, ids=member_ids, total=len(holders_per_cluster)))
