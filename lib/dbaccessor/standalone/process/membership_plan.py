"""Decides how a command changes the member list, or why it must be refused. Pure.

The list only specifies who may be a member. The leader then adds and removes nodes one at a time, with its own checks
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
# Every response between members carries all the changes, and must fit in one frame.
MAX_IDS: Final = 256


class NotYet(errors.Refused):
    """The cluster is changing, so the same command may succeed in a moment."""


@dataclass(frozen=True)
class Facts:
    """A snapshot of the cluster's state. Members are identified by their ids.

    - `nodes` are the members in raft's configuration. `answering` are those whose nodes are running, and `healthy`
      those that also store new entries.
    - `outdated` are those that do not support membership commands. `remembered` are all that this member knows to have
      had a node.
    - `departed` is this member's argument of that name. `aliases` are as in `dbaccessor.state.identity.Members`.
    """

    conf: ControllerConf
    changes: Changes
    epoch: int
    nodes: frozenset[str]
    voters: frozenset[str]
    answering: frozenset[str]
    healthy: frozenset[str]
    outdated: frozenset[str] = frozenset()
    remembered: frozenset[str] = frozenset()
    departed: frozenset[str] = frozenset()
    aliases: Mapping[str, str] = field(default_factory=dict)

    def listed_at(self, address: str) -> str | None:
        port = self.conf.dqlite_port
        key = host_port.comparable(address, port)
        return next((i for i, a in self.conf.db_bind_addresses.items() if host_port.comparable(a, port) == key), None)

    def is_only_invited(self, member: str) -> bool:
        return member in self.changes.members and member not in self.nodes | self.remembered


@dataclass(frozen=True)
class Plan:
    """The changes that a command makes to the member list.

    An id is "" if the command removes or adds no member. `changes` is empty if the list is already correct.
    """

    removed_id: str
    added_id: str
    changes: Mapping[str, Change]


def plan(request: Request, facts: Facts) -> Plan:
    """Return the changes that a command makes to the member list.

    `request.address` must be a valid address, or "". Raises Refused with the remedy.
    """
    old_id = "" if request.command == "add-member" else _find_member(request.member, facts)
    if outdated := natural_order.sort(facts.outdated - {old_id}):
        raise errors.Refused(
            f"member {', '.join(outdated)} would not learn of the change: run it with connect or serve; or change"
            " `members` and `departed`, and restart the members one at a time"
        )
    if request.command == "add-member":
        new_id = request.new_id or _id_at(request.address, facts)
        return Plan("", new_id, _add(new_id, request.address, facts))
    if request.command == "remove-member":
        return Plan(old_id, "", _remove(old_id, facts))
    return _replace(old_id, request, facts)


def whole_list(planned: Plan, facts: Facts) -> dict[str, Change]:
    """Return the complete set of changes after the plan, including entries for the members that remain.

    Otherwise a member whose `members` omits some of them could end up listing only itself, and continue alone.
    """
    recorded = facts.changes.members
    addresses = facts.conf.db_bind_addresses
    unrecorded = [i for i in facts.nodes & addresses.keys() if i not in recorded or recorded[i].address != addresses[i]]
    return {
        **recorded,
        **{i: _next_change(i, addresses[i], facts, removed=False) for i in unrecorded},
        **planned.changes,
    }


def _find_member(word: str, facts: Facts) -> str:
    listed = facts.conf.db_bind_addresses
    if word in (*listed, *facts.nodes, *facts.conf.departed):
        return word
    removed = {i: _last_address(i, facts) for i in facts.conf.departed}
    for addresses in (listed, removed):
        if word and (member := member_names.find(word, addresses, facts.conf.dqlite_port)):
            return member
    raise errors.Refused(f"unknown member {word}; the members are {', '.join(natural_order.sort(listed))}")


def _id_at(address: str, facts: Facts) -> str:
    """Choose the id for an address that was given without one, when no member there has reported its own."""
    if listed_id := facts.listed_at(address):
        return listed_id
    port = facts.conf.dqlite_port
    key = host_port.comparable(address, port)
    removed = {i: _last_address(i, facts) for i in facts.conf.departed}
    former = [i for i, last in removed.items() if last and host_port.comparable(last, port) == key]
    if former := [i for i in former if host_port.comparable(i, port) != key]:
        # A removed member does not respond. If it is restarted, it can only join under its own id.
        member = natural_order.sort(former)[-1]
        raise errors.Refused(
            f"{address} was the address of the removed member {member}: specify {member}={address} if the member there"
            f" has that id, or {address}={address} if it has none"
        )
    return address


def _replace(old_id: str, request: Request, facts: Facts) -> Plan:
    if old_id in facts.answering:
        raise errors.Refused(
            f"member {old_id} is still running: use add-member for the new member first, then remove-member"
        )
    address = request.address or _last_address(old_id, facts)
    if not address:
        raise errors.Refused(f"member {old_id} was removed: specify the new machine's address")
    new_id = request.new_id or (_id_at(address, facts) if request.address else old_id)
    if new_id == old_id:  # The leader removes the old node when the new one joins.
        return Plan("", new_id, _add(new_id, address, facts))
    return Plan(old_id, new_id, _add(new_id, address, facts, old_id) | _remove(old_id, facts))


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
    previous = _last_address(member, facts)
    is_moving = previous and host_port.comparable(previous, conf.dqlite_port) != host_port.comparable(
        address, conf.dqlite_port
    )
    if is_moving and not (member in conf.db_bind_addresses and facts.is_only_invited(member)):
        # If the old machine came back, the two would keep replacing each other.
        raise errors.Refused(
            f"the id {member} belongs to the machine at {previous}: give the new machine a different id"
        )
    return {member: _next_change(member, address, facts, removed=False)}


def _remove(member: str, facts: Facts) -> dict[str, Change]:
    if member in facts.conf.departed:
        return {}
    if member in facts.nodes:
        _check_quorum(member, facts)
    address = "" if facts.is_only_invited(member) else _last_address(member, facts)
    # A member that was added by address alone may have joined with a different id.
    entries = {member, *(i for i in facts.changes.members if facts.aliases.get(i) == member and i not in facts.nodes)}
    return {i: _next_change(i, address, facts, removed=True) for i in entries}


def _check_quorum(member: str, facts: Facts) -> None:
    # Otherwise one member's list could omit a majority of the voters, and that member could continue alone while they
    # also keep running.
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


def _next_change(member: str, address: str, facts: Facts, *, removed: bool) -> Change:
    previous = facts.changes.members.get(member)
    return Change(1 if previous is None else previous.number + 1, address, removed, facts.epoch)
