"""Keeps a member from acting while another member runs an old release or an unpatched libdqlite. Pure.

The two nodes exchange no Raft messages, so the other member may appear to have lost this one, or its leader. Nothing
may be concluded from that. Both keep responding to polls, so neither counts the other as lost.
"""

from __future__ import annotations

import dataclasses

from dbaccessor.member.policy.actions import Action, Serve, Supersede, Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.modes import Mode
from dbaccessor.state.identity import controller_of
from dbaccessor.support import compatible_versions

TOPIC = "version"


def restrict(view: View, action: Action) -> Action:
    """Return `action`, or a Wait if an unsupported member is running. A node that is already serving continues."""
    wait = _find_wait(view)
    if wait is None or isinstance(action, Supersede) or (isinstance(action, Wait) and action.topic == "left"):
        return action
    if isinstance(action, Serve):
        return dataclasses.replace(action, notice=action.notice or wait)
    return wait


def _find_wait(view: View) -> Wait | None:
    conf = view.conf
    if conf is None:
        return None
    member_ids = {*conf.others, *map(controller_of, view.members)} - set(conf.departed)
    for peer in view.peers_with_data:
        if peer.version_problem and peer.controller_id in member_ids:
            remedy = compatible_versions.CHARM_REMEDY if conf.mode is Mode.CHARM else compatible_versions.REMEDY
            return Wait(TOPIC, f"{view.named(peer.controller_id)} {peer.version_problem}", remedy)
    return None
