"""Keeps a member from acting while another member runs a release that is too old. Pure.

The two nodes exchange no Raft messages, so the other member may appear to have lost this one, or its leader. Nothing
may be concluded from that. Both keep responding to polls, so neither counts the other as lost.
"""

from __future__ import annotations

import dataclasses

from dbaccessor.member.policy.actions import Action, Serve, Supersede, Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.problems.catalogue import Code
from dbaccessor.state.identity import controller_of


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
            name = view.named(peer.controller_id)
            return Wait("version", Code.UNSUPPORTED_VERSION(conf, name=name, detail=peer.version_problem))
    return None
