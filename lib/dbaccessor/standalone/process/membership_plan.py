"""Decides what a command changes in the list of members, or why it must not. Pure.

The list only says who may be a member. The leader then adds and removes nodes, one at a time, with its own checks
(`dbaccessor.member.leader.membership`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from dbaccessor import errors
from dbaccessor.conf import Change, Changes, ControllerConf
from dbaccessor.dqlite import quorum
from dbaccessor.standalone import member_names
from dbaccessor.standalone.command_socket import Request
from dbaccessor.support import natural_order
from dbaccessor.support.text import host_port

_ID: Final = re.compile(r"[\w.:\[\]-]{1,260}", re.ASCII)
# Every answer between members carries all changes, and must fit into a frame.
MAX_IDS: Final = 256


class NotYet(errors.Refused):
    """The cluster is changing, so the same command may succeed in a moment."""


@dataclass(frozen=True)
class Facts:
    """The cluster at one moment. All members are named by their ids.

    - `nodes` are the members in raft's list. `answering` are those whose nodes run, and `healthy` also store new
      entries.
    - `earlier` are those that do not follow commands. `remembered` are all that this member knows to have had a node.
    - `departed` is this member's argument of that name. `aliases` are as in `dbaccessor.state.identity.Members`.
    """

    conf: ControllerConf
    changes: Changes
    epoch: int
    nodes: frozenset[str]
    voters: frozenset[str]
    answering: frozenset[str]
    healthy: frozenset[str]
    earlier: frozenset[str] = frozenset()
    remembered: frozenset[str] = frozenset()
    departed: frozenset[str] = frozenset()
    aliases: Mapping[str, str] = field(default_factory=dict)

    def listed_at(self, address: str) -> str | None:
        port = self.conf.dqlite_port
        place = host_port.comparable(address, port)
        return next((i for i, a in self.conf.db_bind_addresses.items() if host_port.comparable(a, port) == place), None)

    def is_only_invited(self, member: str) -> bool:
        return member in self.changes.members and member not in self.nodes | self.remembered


@dataclass(frozen=True)
class Plan:
    """What a command changes in the list of members.

    `goes` and `comes` are ids, "" for none. `changes` is empty if the list is right already.
    """

    goes: str
    comes: str
    changes: Mapping[str, Change]


def plan(request: Request, facts: Facts) -> Plan:
    """Return what a command changes in the list of members.

    `request.address` must be a valid address, or "". Raises Refused with the remedy.
    """
    goes = "" if request.command == "add-member" else _find(request.member, facts)
    if earlier := natural_order.sort(facts.earlier - {goes}):
        raise errors.Refused(
            f"member {', '.join(earlier)} would not learn of the change: upgrade it to version 0.4.0 or later and run"
            " it with connect or serve; or change `members` and `departed`, and restart the members one at a time"
        )
    if request.command == "add-member":
        comes = request.new_id or _id_at(request.address, facts)
        return Plan("", comes, _add(comes, request.address, facts))
    if request.command == "remove-member":
        return Plan(goes, "", _remove(goes, facts))
    return _replace(goes, request, facts)


def whole_list(planned: Plan, facts: Facts) -> dict[str, Change]:
    """Return all changes after the plan. They also name the members that stay.

    Otherwise a member whose `members` lacks some of them could be left with a list of only itself, and go on alone.
    """
    recorded = facts.changes.members
    listed = facts.conf.db_bind_addresses
    news = [i for i in facts.nodes & listed.keys() if i not in recorded or recorded[i].address != listed[i]]
    return {**recorded, **{i: _next(i, listed[i], facts, removed=False) for i in news}, **planned.changes}


def _find(word: str, facts: Facts) -> str:
    listed = facts.conf.db_bind_addresses
    if word in (*listed, *facts.nodes, *facts.conf.departed):
        return word
    removed = {i: _last_address(i, facts) for i in facts.conf.departed}
    for addresses in (listed, removed):
        if word and (member := member_names.find(word, addresses, facts.conf.dqlite_port)):
            return member
    raise errors.Refused(f"unknown member {word}; the members are {', '.join(natural_order.sort(listed))}")


def _id_at(address: str, facts: Facts) -> str:
    """Return the id for an address that was given without one, and at which no member has answered with its own."""
    if listed := facts.listed_at(address):
        return listed
    port = facts.conf.dqlite_port
    place = host_port.comparable(address, port)
    removed = {i: _last_address(i, facts) for i in facts.conf.departed}
    former = [i for i, last in removed.items() if last and host_port.comparable(last, port) == place]
    if former := [i for i in former if host_port.comparable(i, port) != place]:
        # A removed member does not answer. If it is started again, it can join only under its own id.
        member = natural_order.sort(former)[-1]
        raise errors.Refused(
            f"{address} was the address of the removed member {member}: specify {member}={address} if the member there"
            f" has that id, or {address}={address} if it has none"
        )
    return address


def _replace(goes: str, request: Request, facts: Facts) -> Plan:
    if goes in facts.answering:
        raise errors.Refused(
            f"member {goes} is still running: use add-member for the new member first, then remove-member"
        )
    address = request.address or _last_address(goes, facts)
    if not address:
        raise errors.Refused(f"member {goes} was removed: specify the new machine's address")
    comes = request.new_id or (_id_at(address, facts) if request.address else goes)
    if comes == goes:  # The leader removes the old node when the new one joins.
        return Plan("", comes, _add(comes, address, facts))
    return Plan(goes, comes, _add(comes, address, facts, goes) | _remove(goes, facts))


def _add(member: str, address: str, facts: Facts, instead_of: str = "") -> dict[str, Change]:
    conf = facts.conf
    owner = facts.listed_at(address)
    if owner == member:
        return {}
    if not _ID.fullmatch(member):
        raise errors.Refused(f"{member[:60]!r} is not a valid id: use letters, digits, dots and hyphens")
    if member not in facts.changes.members and len(facts.changes.members) >= MAX_IDS:
        raise errors.Refused(
            f"membership commands have reached the limit of {MAX_IDS} ids: reuse a removed member's id, or extend"
            " `members`"
        )
    if owner not in (None, instead_of):
        raise errors.Refused(
            f"{address} is the address of member {owner}: choose another address, or remove that member"
        )
    if conf.tls == "off" and host_port.parse(address).is_remote:
        raise errors.Refused(f"{address} is on another machine: first restart all members with a `secret`")
    if member in facts.departed:
        raise errors.Refused(f"{member} is in `departed`: choose another id, or restart all members without that entry")
    before = _last_address(member, facts)
    moves = before and host_port.comparable(before, conf.dqlite_port) != host_port.comparable(address, conf.dqlite_port)
    if moves and not (member in conf.db_bind_addresses and facts.is_only_invited(member)):
        # If the old machine returned, each of the two would take the other's place again and again.
        raise errors.Refused(f"the id {member} belongs to the machine at {before}: give the new machine a different id")
    return {member: _next(member, address, facts, removed=False)}


def _remove(member: str, facts: Facts) -> dict[str, Change]:
    if member in facts.conf.departed:
        return {}
    if member in facts.nodes:
        _check_quorum(member, facts)
    address = "" if facts.is_only_invited(member) else _last_address(member, facts)
    # A member that was added by its address alone may have brought another id along.
    entries = {member, *(i for i in facts.changes.members if facts.aliases.get(i) == member and i not in facts.nodes)}
    return {i: _next(i, address, facts, removed=True) for i in entries}


def _check_quorum(member: str, facts: Facts) -> None:
    # Otherwise one member's list could lack a majority of the voters, and that member could go on alone beside them.
    if leaving := natural_order.sort(facts.nodes & set(facts.conf.departed)):
        raise NotYet(
            f"member {', '.join(leaving)} is still being removed: see dbaccessor status, then repeat the command"
        )
    if facts.nodes == {member}:
        raise errors.Refused(f"{member} is the last member and has the only copy of the data: add another member first")
    if not (staying := facts.voters - {member}):
        raise NotYet(f"member {member} is the only voter: repeat the command once another member has caught up")
    if len(staying & facts.healthy) < quorum.quorum(len(staying)):
        down = ", ".join(natural_order.sort(staying - facts.healthy))
        raise errors.Refused(
            f"without member {member}, writes would stop, because member {down} is down or not storing writes: revive,"
            " replace or remove that member first"
        )


def _last_address(member: str, facts: Facts) -> str:
    change = facts.changes.members.get(member)
    return facts.conf.db_bind_addresses.get(member) or (change.address if change is not None else "")


def _next(member: str, address: str, facts: Facts, *, removed: bool) -> Change:
    before = facts.changes.members.get(member)
    return Change(1 if before is None else before.number + 1, address, removed, facts.epoch)
