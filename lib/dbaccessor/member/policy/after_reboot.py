"""Decides whether a member may start after a reboot, before any hook of the charm has run. Pure.

An operator may remove members by force while their machines are off, and another member then becomes the single member.
When the removed members boot, Juju runs no hook on them, and they must not form a quorum on their old data. So before
the first hook, a member starts only if all other members answer. docs/explanation/epochs.md has the whole rule.
"""

from __future__ import annotations

from dbaccessor.member.policy import remedies
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.support import natural_order


def wait(view: View, identity: Identity) -> Wait | None:
    """Return a Wait that names the members that have not answered, or None if the node may start."""
    if view.may_start:
        return None
    # `last_members` can be empty, because a spare's log lists no members. Then use the members this node remembers.
    members = {controller_of(name) for name in view.last_members or view.members} - {identity.controller_id}
    confirming = {p.controller_id for p in view.peers if p.holds_data and p.epoch == identity.epoch}
    missing = natural_order.sort(members - confirming)
    if not missing:
        return None
    strange = {p.controller_id for p in view.peers if p.answers}
    silent = view.named(*(i for i in missing if i not in strange))
    others = (f"{view.named(i)} (responding, but without data from this epoch)" for i in missing if i in strange)
    named = ", ".join(filter(None, (silent, *others)))
    return Wait(
        "start",
        f"after the reboot, this node is waiting for Juju's start hook or for a response from {named}",
        f"start these controllers' machines; if they are permanently lost, use {remedies.of(view.conf).recover}",
    )
