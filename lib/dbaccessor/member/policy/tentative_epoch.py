"""Decides whether a member may announce the epoch that it got from a restore, an import or a recovery. Pure.

Every member that learns of the epoch gives up its data. The epoch is therefore *tentative* until the member has checked
with the others again at startup. Until then, the member reports it only in a field that supersedes nothing, and its
node does not run.

If two such members can reach each other, at most one announces its epoch. Each starts listening before it polls, so at
least one sees the other. That one either yields permanently, or waits until the other has yielded.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from dbaccessor.member.policy import cluster_identity, epochs
from dbaccessor.member.policy.actions import PutAside, Supersede, Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Epoch, Identity
from dbaccessor.support import natural_order

TOPIC = "restore"


@dataclass(frozen=True)
class RespondingMember:
    """A member that responded with data from a cluster of the same name. `backup` is as in its Identity."""

    controller_id: str
    epoch: Epoch
    is_tentative: bool = False
    is_foreign: bool = False
    has_leader: bool = False
    backup: str = ""


@dataclass(frozen=True)
class Announce:
    """Announce the epoch, so that it supersedes the earlier ones."""

    reason: str = "no other member objects to the restored data"


@dataclass(frozen=True)
class Withdraw:
    """Never announce the epoch. If the member only waited, it would replace the others' data at their next election."""

    reason: str


type Verdict = Announce | Withdraw | PutAside | Supersede | Wait


def judge(identity: Identity, others: Sequence[RespondingMember], doubt: str | None) -> Verdict:
    """Return the verdict on the tentative epoch. `doubt` describes a member that may be serving but did not respond."""
    if verdict := _yield_to_other(identity, others):
        return verdict
    if any(other.is_foreign and other.has_leader for other in others):
        # Other imports wait for the serving member too. Naming one of them would hide which member has live writes.
        others = [other for other in others if not (other.is_foreign and other.is_tentative)]
    if objection := _find_objection(identity, others):
        return Withdraw(objection)
    for other in others:
        if other.is_tentative:
            return Wait(TOPIC, Code.RESTORE_CONTESTED(id=other.controller_id))
        if other.is_foreign and other.has_leader:
            return Wait("cluster", Code.OTHER_CLUSTER_SERVING(id=other.controller_id))
        if other.is_foreign:
            return cluster_identity.foreign_data_wait([other.controller_id])
    if doubt is not None:
        return Wait(TOPIC, Code.RESTORE_IN_DOUBT(detail=doubt))
    return Announce()


def withdrawn(objection: str) -> Wait:
    """Return the Wait for a member that has withdrawn its epoch because of `objection`."""
    return Wait(TOPIC, Code.RESTORE_WITHDRAWN(detail=objection))


def wait_for_restored(view: View, identity: Identity) -> Wait | None:
    """Return a Wait if a restored member was started before any other node, and is still checking with its peers.

    A silent machine delays that check by ten seconds. If the others elected a leader in the meantime, the restored
    member would have to withdraw.
    """
    if any(peer.running for peer in view.peers_with_data):
        return None
    for peer in view.peers_with_data:
        epoch = peer.tentative_epoch
        if epoch is not None and epoch.cluster_id == identity.epoch.cluster_id and epoch.number > identity.epoch.number:
            return Wait(TOPIC, Code.RESTORE_ELSEWHERE(name=view.named(peer.controller_id)))
    return None


def _yield_to_other(identity: Identity, others: Sequence[RespondingMember]) -> PutAside | Supersede | None:
    for other in others:
        if not (other.is_tentative or other.is_foreign) and other.epoch.number > identity.epoch.number:
            return Supersede(other.epoch, f"epoch {other.epoch} exists; the restored data is from {identity.epoch}")
        # No write is lost: the node has never run on its data, and the other member started from the same backup.
        is_same_backup = bool(identity.backup) and other.backup == identity.backup
        if is_same_backup and (_takes_precedence(other, identity) or _is_serving_same_restore(other, identity)):
            return PutAside(f"member {other.controller_id} was restored from the same backup and takes precedence")
    return None


def _is_serving_same_restore(other: RespondingMember, identity: Identity) -> bool:
    """Return whether `other` is serving, and has a lower epoch only because this member was restored repeatedly."""
    first_number = None if identity.tentative is None else identity.tentative.first_number
    return other.has_leader and first_number is not None and other.epoch.number >= first_number


def _find_objection(identity: Identity, others: Sequence[RespondingMember]) -> str | None:
    is_forced = identity.tentative is not None and identity.tentative.is_forced
    for other in others:
        if other.is_foreign and not other.is_tentative:
            continue
        if _takes_precedence(other, identity):
            return f"member {other.controller_id} has started epoch {other.epoch} with different data"
        if other.has_leader and not is_forced:
            return f"member {other.controller_id} was still serving in epoch {other.epoch} when this member started"
    return None


def _takes_precedence(other: RespondingMember, identity: Identity) -> bool:
    """Return whether `other` wins: by higher epoch number, then by being announced, then by lower controller id."""
    if not epochs.rival_of(identity.epoch, other.epoch):
        return other.epoch.number > identity.epoch.number
    return not other.is_tentative or natural_order.key(other.controller_id) < natural_order.key(identity.controller_id)
