"""Corrects the members in controller.conf by what this node has learned from the members themselves. Pure."""

from __future__ import annotations

import msgspec

from dbaccessor.conf import ControllerConf
from dbaccessor.modes import Rule
from dbaccessor.state.identity import Members


def apply(written: ControllerConf, members: Members) -> ControllerConf:
    """Return the configuration with the ids in `members.aliases`, and the addresses in `members.moved`.

    A correction lasts only while the file has the entry that it corrects. The charm's file is never corrected.
    """
    if not (members.aliases or members.moved) or not written.has_rule(Rule.FOLLOW_MOVED_MEMBERS):
        return written
    own, listed = written.controller_id, written.db_bind_addresses
    aliases = {
        guess: real
        for guess, real in members.aliases.items()
        if listed.get(guess) == guess != own and real not in (own, *written.departed)
    }
    addresses = {i: address for i, address in listed.items() if i not in aliases}
    addresses |= {real: guess for guess, real in aliases.items()}
    addresses |= {i: move.address for i, move in members.moved.items() if i != own and addresses.get(i) == move.listed}
    return msgspec.structs.replace(written, db_bind_addresses=addresses)
