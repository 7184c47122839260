"""Decides whether a member may start after a reboot, before any charm hook has run. Pure.

An operator may forcibly remove members while their machines are off, after which another member continues alone. When
the removed members boot, Juju runs no hook on them, and they must not form a quorum on their old data. Until the first
hook, a member therefore starts only if all the other members respond. See docs/explanation/epochs.md for the full rule.
"""

from __future__ import annotations

from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.support import natural_order


def wait(view: View, identity: Identity) -> Wait | None:
    """Return a Wait that names the members that have not responded, or None if the node may start."""
    if view.may_start:
        return None
    # `last_members` can be empty, because a spare's log lists no members. Fall back on the remembered members.
    members = {controller_of(name) for name in view.last_members or view.members} - {identity.controller_id}
    confirmed_ids = {p.controller_id for p in view.peers if p.holds_data and p.epoch == identity.epoch}
    missing_ids = natural_order.sort(members - confirmed_ids)
    if not missing_ids:
        return None
    responding_ids = {p.controller_id for p in view.peers if p.answers}
    silent_names = view.named(*(i for i in missing_ids if i not in responding_ids))
    other_names = (
        f"{view.named(i)} (responding, but without data from this epoch)" for i in missing_ids if i in responding_ids
    )
    names = ", ".join(filter(None, (silent_names, *other_names)))
    return Wait("start", Code.AFTER_REBOOT(view.conf, names=names))
