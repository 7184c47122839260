"""Lays the changes that commands have made over the `members` and `departed` that a member was started with."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from dbaccessor import conf
from dbaccessor.conf import Change, Changes, ControllerConf
from dbaccessor.state import known_addresses
from dbaccessor.state.identity import Members
from dbaccessor.state.store import Store
from dbaccessor.support.text import host_port


class MemberList(NamedTuple):
    addresses: dict[str, str]
    departed: set[str]
    changes: Changes


def of(
    state_dir: Path, local_id: str, members: Mapping[str, str], departed: Collection[str], news: Changes | None = None
) -> MemberList:
    """Return what controller.conf is to contain. The changes are `news`, or else those in the present file."""
    old, store = _written(state_dir), Store(state_dir)
    changes, learned = news or (old and old.changes) or Changes(), store.members()
    if (identity := store.identity()) is not None:
        if changes.cluster_id != (identity.superseded or identity.epoch).cluster_id:
            changes = Changes()  # The directory has become another cluster's, as after `restore --new-cluster`.
        own = changes.members.get(local_id)
        is_alone = [known.name for known in learned.known if not known.dropped] == [identity.name]
        if own is not None and own.removed and own.epoch < identity.epoch.number and is_alone:
            # An operator has recovered or restored the cluster on this member since. No other member has its data.
            back = Change(own.number + 1, members[local_id], epoch=identity.epoch.number)
            changes = Changes(changes.cluster_id, {**changes.members, local_id: back})
    before = known_addresses.apply(old, learned) if old else ControllerConf(controller_id=local_id, generation=0)
    return _lay_over(local_id, members, departed, changes, before, learned)


def _lay_over(
    local_id: str,
    members: Mapping[str, str],
    departed: Collection[str],
    changes: Changes,
    old: ControllerConf,
    learned: Members,
) -> MemberList:
    """Pure. A removal outranks `members`, and `departed` outranks an addition. An address in `members` stays."""

    def place(address: str) -> str:
        return host_port.with_port(address, old.dqlite_port)

    applied = old.changes.members if old.changes is not None else {}
    removed = {member: change.address for member, change in changes.members.items() if change.removed}
    nodes = {local_id, *(known.controller_id for known in learned.known)}
    # A list without ids names a member by its address alone, which need not be that member's id.
    guesses = {i for i, address in members.items() if i == address} - nodes - changes.members.keys()
    vacated = {place(address) for address in removed.values() if address}
    addresses = {i: a for i, a in members.items() if i not in removed and not (i in guesses and place(a) in vacated)}
    gone = {*departed, *removed, *(learned.aliases.get(i, i) for i in applied.keys() - changes.members)}
    for given_id, change in changes.members.items():
        member = learned.aliases.get(given_id, given_id)
        member, is_applied = given_id if member in removed else member, applied.get(given_id) == change
        # A member that `departed` has once named stays out when the argument no longer names it.
        if change.removed or member in (*addresses, *departed) or (is_applied and member in old.departed):
            continue
        address = old.db_bind_addresses.get(member, change.address) if is_applied else change.address
        owner = next(
            (i for i, a in {**addresses, local_id: members[local_id]}.items() if place(a) == place(address)), None
        )
        if owner is None or owner in guesses:
            addresses = {i: a for i, a in addresses.items() if i != owner} | {member: address}
        elif member in old.db_bind_addresses and member not in nodes:
            gone.add(member)  # It never came. For a member with a node, `ownconf.write` asks for the new address.
    return MemberList(addresses, gone - addresses.keys(), changes)


def _written(state_dir: Path) -> ControllerConf | None:
    reader = conf.ConfReader(state_dir / conf.FILE_NAME)
    reader.read()
    return reader.conf
