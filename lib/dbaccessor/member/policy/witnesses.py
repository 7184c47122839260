"""Decides whether a peer that answers without log entries proves that it has no acknowledged write. Pure.

A member that starts before its disk is mounted answers exactly like a new one. Under the charm it would not answer,
because its controller.conf is on that disk, and the charm reports where the newest log ends. Without a charm, only an
answer that comes from the member's own disk counts.
"""

from __future__ import annotations

from collections.abc import Iterable

from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.modes import Rule
from dbaccessor.support import natural_order

REMEDY = (
    "mount its disk or put its data back, then restart it; if the data is permanently lost, restart this member with"
    " the lost members marked as departed, then list them again"
)


def shows_no_entries(peer: Peer) -> bool:
    """Return whether `peer` answers, and reports no data of this cluster or an empty log."""
    return peer.answers and (peer.holds_data is False or (peer.same_cluster and peer.empty))


def has_no_entries(peer: Peer, view: View) -> bool:
    """Return whether `peer` certainly holds no log entries. Such a peer joins again when it hears of a new epoch."""
    if not shows_no_entries(peer):
        return False
    conf = view.conf
    if conf is not None and (conf.has_rule(Rule.TRUST_EMPTY_MEMBERS) or peer.controller_id in conf.departed):
        return True
    return peer.gave_up_data or (peer.empty and peer.name in view.members)


def doubt(view: View, controller_ids: Iterable[str]) -> str | None:
    """Return a sentence that names those of these controllers that show no entries, but may have some elsewhere."""
    peers = map(view.peer, natural_order.sort(controller_ids))
    doubtful = [peer.controller_id for peer in peers if shows_no_entries(peer) and not has_no_entries(peer, view)]
    if not doubtful:
        return None
    who = view.noun if len(doubtful) == 1 else f"each of {view.noun}s"
    return f"{who} {', '.join(doubtful)} is responding without its data, which may be newer"
