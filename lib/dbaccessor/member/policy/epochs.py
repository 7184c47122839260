"""Compares the controllers' epochs. An epoch supersedes every epoch with a lower number."""

from __future__ import annotations

from dbaccessor import timing
from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Epoch, Identity


def newer_epoch(view: View, identity: Identity) -> Epoch | None:
    """Return the newest epoch that any controller has reported, or None if it is not newer than this node's."""
    reported_epochs = [e for p in view.peers if p.answers and p.same_cluster for e in (p.epoch, p.superseded)]
    reported_epochs.append(view.heard_epoch)
    newer_epochs = [e for e in reported_epochs if e is not None and e.number > identity.epoch.number]
    return max(newer_epochs, key=lambda e: e.number, default=None)


def later_epoch(conf: ControllerConf, identity: Identity) -> str | None:
    """Return a description of both epochs if controller.conf has a later epoch than this node, or else None."""
    if conf.db_epoch <= identity.epoch.number:
        return None
    return f"epoch {conf.db_epoch} was started elsewhere, but this node's data is from epoch {identity.epoch.number}"


def rival_of(one: Epoch | None, other: Epoch | None) -> bool:
    """Return whether the epochs are rivals: they have the same number, but different tags, so neither is newer."""
    return one is not None and other is not None and one.number == other.number and one.tag != other.tag


def rival_notice(view: View, identity: Identity) -> Wait | None:
    """Return a Wait if any peer is in a rival epoch: the cluster has split, and an operator must choose one side."""
    for peer in view.peers_with_data:
        if rival_of(identity.epoch, peer.epoch):
            name = view.named(peer.controller_id)
            return Wait("epoch", Code.RIVAL_EPOCH(view.conf, name=name, theirs=peer.epoch, ours=identity.epoch))
    return None


def silent_rival_notice(view: View, identity: Identity) -> Wait | None:
    """Return a Wait if a peer was recently in a rival epoch. A few missed responses do not end a split."""
    for peer in view.peers:
        if rival_of(identity.epoch, peer.last_epoch) and (peer.silent_seconds or 0) < timing.ABSENT_SECONDS:
            return Wait("epoch", Code.SPLIT(view.conf, names=view.named(peer.controller_id)))
    return None
