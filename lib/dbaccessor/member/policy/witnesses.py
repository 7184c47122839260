"""Decides whether a peer that reports no log entries can be trusted to hold no acknowledged writes. Pure.

A member that starts before its disk is mounted responds exactly like a new one. Under the charm it would not respond at
all, because its controller.conf is on that disk, and the charm reports where the newest log ends. Without a charm, a
response counts only if it is based on the member's real disk.
"""

from __future__ import annotations

from collections.abc import Iterable

from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.modes import Rule
from dbaccessor.support import natural_order


def shows_no_entries(peer: Peer) -> bool:
    """Return whether `peer` is responding, and reports an empty log or none of this cluster's data."""
    return peer.answers and (peer.holds_data is False or (peer.same_cluster and peer.empty))


def has_no_entries(peer: Peer, view: View) -> bool:
    """Return whether `peer` certainly holds no log entries. Such a peer rejoins when it learns of a new epoch."""
    if not shows_no_entries(peer):
        return False
    conf = view.conf
    if conf is not None and (conf.has_rule(Rule.TRUST_EMPTY_MEMBERS) or peer.controller_id in conf.departed):
        return True
    return peer.gave_up_data or (peer.empty and peer.name in view.members)


def describe_unproven_peers(view: View, controller_ids: Iterable[str]) -> str | None:
    """Describe those of these controllers that report no entries but may have some elsewhere, or return None."""
    peers = map(view.peer, natural_order.sort(controller_ids))
    doubtful_ids = [peer.controller_id for peer in peers if shows_no_entries(peer) and not has_no_entries(peer, view)]
    if not doubtful_ids:
        return None
    subject = view.noun if len(doubtful_ids) == 1 else f"each of {view.noun}s"
    return f"{subject} {', '.join(doubtful_ids)} is responding without its data, which may be newer"
