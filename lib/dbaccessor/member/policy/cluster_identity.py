"""Tells this node's cluster from other clusters of the same name, and decides what to do beside one. Pure.

People choose the name, and most keep the default. So a cluster also has a random id, which every epoch carries
(`Epoch.cluster_id`). docs/explanation/epochs.md has the whole rule.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.modes import Rule
from dbaccessor.state.identity import Epoch, Identity, controller_of
from dbaccessor.support import natural_order
from dbaccessor.support.majority import quorum

_REMEDY = (
    "correct the member list; if it is already correct, stop the member whose data you do not want, move its state"
    " directory away, and start it again"
)


@dataclass(frozen=True)
class ClusterIdentity:
    """What tells this node's cluster from others.

    `epoch` is None if the name is enough: the charm draws it at random, or this node has joined no cluster.

    `nodes` are the raft names of the members that this node remembers, and `local_node` is its own.
    """

    name: str = ""
    epoch: Epoch | None = None
    local_node: str = ""
    nodes: frozenset[str] = frozenset()

    def includes(self, name: str, epoch: Epoch | None, node: str = "", dropped: Collection[str] = ()) -> bool:
        """Return whether the node `node`, in this epoch of the cluster `name`, belongs to this node's cluster.

        `dropped` are the raft names that it has left behind. Versions up to 0.3.0 drew a new id with each epoch. A raft
        name is random too, so it proves a common past where the ids differ.
        """
        if not name or name != self.name:
            return False
        if self.epoch is None or epoch is None or epoch.cluster_id == self.epoch.cluster_id:
            return True
        later = max(epoch, self.epoch, key=lambda each: each.number)
        return self.local_node in dropped or (later.has_new_id and node in self.nodes)


def of(conf: ControllerConf | None, identity: Identity | None, nodes: Iterable[str] = ()) -> ClusterIdentity:
    if identity is None:
        return ClusterIdentity("" if conf is None else conf.cluster_uuid)
    epoch = None if conf is not None and conf.has_rule(Rule.NAME_IDENTIFIES_CLUSTER) else identity.epoch
    return ClusterIdentity(identity.cluster_uuid, epoch, identity.name, frozenset(nodes))


def notice(view: View) -> Wait | None:
    """Return a Wait that names the listed members whose data belongs to another cluster, None if there are none."""
    return beside_foreign(view.foreign) if view.foreign else None


def beside_foreign(foreign: Iterable[str]) -> Wait:
    named = ", ".join(natural_order.sort(foreign))
    return Wait("cluster", f"member {named} has the data of another cluster with the same name", _REMEDY)


def start_problem(view: View, conf: ControllerConf, identity: Identity) -> Wait | None:
    """Return a Wait if the list may join two clusters, and no other member of this node's cluster is left in it.

    A machine that once ran alone looks exactly like the first machine of a cluster that grows. If both started, each
    would serve its own data under one list of members. So each first hears from the members that are new to it.
    """
    others = {controller_of(name) for name in view.members} - {identity.controller_id}
    if not others <= {*view.foreign, *conf.departed}:
        return None
    if view.foreign or not (unheard := view.unheard & conf.others.keys()):
        return notice(view)
    named = ", ".join(natural_order.sort(unheard))
    reason = f"this node has run alone, and will not start with a longer member list until {view.noun} {named} responds"
    return Wait("cluster", reason, "start the new members, or list them as departed until they are ready")


def to_join(conf: ControllerConf, holders: list[Peer]) -> list[Peer] | Wait:
    """Return the holders whose cluster a new node joins: all, or those of the cluster that most listed members have."""
    ids = Counter(peer.epoch.cluster_id for peer in holders if peer.epoch is not None)
    if conf.has_rule(Rule.NAME_IDENTIFIES_CLUSTER) or len(ids) <= 1:
        return holders
    ((most, count),) = ids.most_common(1)
    if count >= quorum(len(conf.others)) and list(ids.values()).count(count) == 1:
        return [peer for peer in holders if peer.epoch is not None and peer.epoch.cluster_id == most]
    named = ", ".join(peer.controller_id for peer in holders)
    return Wait("cluster", f"{conf.noun} {named} have the data of {len(ids)} clusters with the same name", _REMEDY)
