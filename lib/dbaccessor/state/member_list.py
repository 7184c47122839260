"""Decides which members controller.conf lists, with which ids and addresses. No I/O.

`decide` merges all sources. Where they disagree about a member, the first matching row wins:

    source                                          the member is
    ----------------------------------------------  -------------------------------------------------------------
    1  a command has removed it                     departed
    2  the argument `members` lists it              listed at that address
    3  the argument `departed` names it             departed
    4  a command has added it                       listed, unless it has departed since or its address is taken
    5  the old file has it as departed              departed
    6  the old file lists it, and no node is known  kept, until it certainly has no node; then forgotten
    7  the old file lists it, and it has a node     kept if it may have moved to a new address in `members`
    8  the old file lists it                        missing, so `ownconf.write` refuses the list

In the in-process mode, only rows 2, 3, 5 and 8 apply. The charm's list comes from Juju, and is never merged.

Ids are resolved before the table is applied. A member that is listed without an id uses its address as its id, and
keeps that id wherever it moves. An explicit id takes precedence over a stored one, which takes precedence over the
address. A running member corrects the remaining guesses, and follows members that move
(`dbaccessor.member.address_watch`). `corrected` applies what it has learned.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec
from msgspec.structs import replace

from dbaccessor.conf import Change, Changes, ControllerConf
from dbaccessor.modes import Rule
from dbaccessor.state.identity import Identity, Members
from dbaccessor.support.text import host_port


class Stored(msgspec.Struct, frozen=True):
    """The contents of the state directory's controller.conf, members.json and identity.json."""

    written: ControllerConf | None
    learned: Members
    identity: Identity | None


class Arguments(msgspec.Struct, frozen=True, kw_only=True):
    """What a standalone member was started with, and what it has learned since.

    - `members` has addresses by id. An entry that was given without an id has its address as its id.
    - `listed_id` is this member's key in `members`, and `local_id` is its real id (`stored_id`).
    - `departed` has ids or addresses.
    - `news` replaces the old file's record of the commands.
    - `nodeless` are the ids that a leader has just shown to have no node.
    """

    local_id: str
    listed_id: str
    members: Mapping[str, str]
    departed: Collection[str] = ()
    news: Changes | None = None
    nodeless: Collection[str] = ()


class MemberList(msgspec.Struct, frozen=True, kw_only=True):
    """The members by their ids. `changes` and `kept` are as in `ControllerConf`.

    - `forgotten` may leave the list without having departed, because they never were members.
    - `missing` are in the old file, but are neither listed, departed nor forgotten. Such a list must not be written.
    """

    addresses: dict[str, str]
    departed: frozenset[str] = frozenset()
    changes: Changes | None = None
    kept: frozenset[str] = frozenset()
    forgotten: frozenset[str] = frozenset()
    missing: frozenset[str] = frozenset()


def decide(given: Arguments | MemberList, stored: Stored) -> MemberList:
    """Return the list for the next controller.conf. Passing the result back in leaves it unchanged.

    A standalone member passes its `Arguments`. An in-process member passes a complete `MemberList`.
    """
    old = corrected(stored.written or ControllerConf(controller_id="", generation=0), stored.learned)
    if isinstance(given, Arguments):
        listed, new_addresses = _assign_ids(given, stored, old)
        listed = _keep_omitted(listed, new_addresses, given, stored.learned, old)
        changes = _changes_in_force(given, stored, old)
        listed = _apply_commands(listed, changes, given.local_id, stored.learned, old)
    else:
        listed = given
    departed = listed.departed.union(old.departed).difference(listed.addresses)
    missing = frozenset(old.db_bind_addresses).difference(listed.addresses, departed, listed.forgotten)
    return replace(listed, departed=departed, kept=listed.kept.intersection(listed.addresses), missing=missing)


def corrected(written: ControllerConf, learned: Members) -> ControllerConf:
    """Return the configuration with the ids in `learned.aliases`, and the addresses in `learned.moved`.

    A correction lasts only while the file has the entry that it corrects. The charm's file is never corrected.
    """
    if not (learned.aliases or learned.moved) or not written.has_rule(Rule.FOLLOW_MOVED_MEMBERS):
        return written
    local_id = written.controller_id
    listed = written.db_bind_addresses
    aliases = {
        guess: real
        for guess, real in learned.aliases.items()
        if listed.get(guess) == guess != local_id and real not in (local_id, *written.departed)
    }
    addresses = {member: address for member, address in listed.items() if member not in aliases}
    addresses |= {real: guess for guess, real in aliases.items()}
    for member, move in learned.moved.items():
        if member != local_id and addresses.get(member) == move.listed:
            addresses[member] = move.address
    return replace(written, db_bind_addresses=addresses)


def stored_id(address: str, members: Collection[str], written: ControllerConf | None, identity: Identity | None) -> str:
    """Return the id of the local member, which `members` lists only by this address."""
    source = written or identity
    # If the stored id is listed as another member, the directories are probably mixed up. `ownconf.write` reports that.
    if source is None or source.controller_id in members:
        return address
    return source.controller_id


def _assign_ids(arguments: Arguments, stored: Stored, old: ControllerConf) -> tuple[MemberList, int]:
    """Return the arguments with stored ids in place of addresses, and how many entries without an id are new."""
    written_addresses = stored.written.db_bind_addresses if stored.written else {}
    old_addresses = old.db_bind_addresses
    id_by_address = stored.learned.aliases | {
        address: i for i, address in (*written_addresses.items(), *old_addresses.items())
    }
    departed = frozenset(
        entry if entry in old_addresses else id_by_address.get(entry, entry) for entry in arguments.departed
    )
    others = {i: address for i, address in arguments.members.items() if i != arguments.listed_id}
    addresses = {i: address for i, address in others.items() if i != address}
    addresses[arguments.local_id] = arguments.members[arguments.listed_id]
    new_ids = set()
    for address in (address for i, address in others.items() if i == address):
        member = id_by_address.get(address, address)
        if member in addresses or member in arguments.members or member in departed:
            member = address
        addresses[member] = address
        if member not in old_addresses:
            new_ids.add(member)
    return MemberList(addresses=addresses, departed=departed), len(new_ids)


def _keep_omitted(
    listed: MemberList, new_addresses: int, arguments: Arguments, learned: Members, old: ControllerConf
) -> MemberList:
    """Apply rows 6 and 7 to the entries of the old file that the arguments omit.

    An entry without a known node may be a typo, or a member that joined while this one was down. While it is listed, it
    prevents this node from becoming the only member.
    """
    mentioned_ids = listed.departed.union(listed.addresses)
    omitted = {i: address for i, address in old.db_bind_addresses.items() if i not in mentioned_ids}
    displaced = {i for i, address in omitted.items() if address in listed.addresses.values()}
    commanded_ids = set(old.changes.members if old.changes else ())
    without_node = omitted.keys() - {node.controller_id for node in learned.known} - commanded_ids
    # No member can join a one-node cluster without its knowledge, and that node may not start while an unresponsive
    # entry is listed.
    is_single_member = {node.controller_id for node in learned.known if not node.dropped} == {arguments.local_id}
    forgotten = {i for i in without_node if is_single_member or i in arguments.nodeless or i in displaced}

    # Each new address may be that of an omitted member. The member stays listed until a response shows where it is.
    maybe_moved = omitted.keys() - without_node - displaced
    # At the next start those addresses are no longer new, and the same arguments must still be accepted.
    kept_before = maybe_moved.intersection(old.kept or ())
    moved = maybe_moved if len(maybe_moved - kept_before) <= new_addresses else kept_before

    kept = moved | (without_node - forgotten)
    addresses = listed.addresses | {i: address for i, address in omitted.items() if i in kept}
    return replace(listed, addresses=addresses, kept=frozenset(kept - commanded_ids), forgotten=frozenset(forgotten))


def _changes_in_force(arguments: Arguments, stored: Stored, old: ControllerConf) -> Changes:
    """Return the commands that apply to the data in the state directory."""
    changes = arguments.news or old.changes or Changes()
    identity = stored.identity
    if identity is None:
        return changes
    if changes.cluster_id != (identity.superseded or identity.epoch).cluster_id:
        return Changes()  # The directory now belongs to another cluster, as after `restore --new-cluster`.
    local_change = changes.members.get(arguments.local_id)
    is_single_member = [node.name for node in stored.learned.known if not node.dropped] == [identity.name]
    if (
        local_change is not None
        and local_change.removed
        and local_change.epoch < identity.epoch.number
        and is_single_member
    ):
        # An operator has recovered or restored the cluster on this member since. No other member has its data.
        readmission = Change(
            local_change.number + 1, arguments.members[arguments.listed_id], epoch=identity.epoch.number
        )
        return Changes(changes.cluster_id, {**changes.members, arguments.local_id: readmission})
    return changes


def _apply_commands(
    listed: MemberList, changes: Changes, local_id: str, learned: Members, old: ControllerConf
) -> MemberList:
    """Apply rows 1 and 4: the removals, and then the additions."""

    def normalize(address: str) -> str:
        return host_port.comparable(address, old.dqlite_port)

    applied = old.changes.members if old.changes else {}
    nodes = {local_id, *(node.controller_id for node in learned.known)}
    # A list without ids names a member by its address alone, which need not be that member's id.
    guesses = {i for i, address in listed.addresses.items() if i == address} - nodes - changes.members.keys()

    removed = {i: change.address for i, change in changes.members.items() if change.removed}
    vacated = {normalize(address) for address in removed.values() if address}
    dropped = removed.keys() | {guess for guess in guesses if normalize(guess) in vacated}
    addresses = {i: address for i, address in listed.addresses.items() if i not in dropped}
    no_longer_commanded = {learned.aliases.get(i, i) for i in applied if i not in changes.members}
    departed = {*listed.departed, *removed, *no_longer_commanded}

    for given_id, change in changes.members.items():
        real_id = learned.aliases.get(given_id, given_id)
        member = given_id if real_id in removed else real_id
        if change.removed or member in addresses or member in listed.departed:
            continue
        is_applied = applied.get(given_id) == change
        if is_applied and member in old.departed:
            continue  # Once `departed` has named a member, it stays out even if the argument no longer names it.
        address = old.db_bind_addresses.get(member, change.address) if is_applied else change.address
        used_addresses = {**addresses, local_id: listed.addresses[local_id]}
        owner = next((i for i in used_addresses if normalize(used_addresses[i]) == normalize(address)), None)
        if owner is None or owner in guesses:
            addresses = {i: addresses[i] for i in addresses if i != owner}
            addresses[member] = address
        elif member in old.db_bind_addresses and member not in nodes:
            departed.add(member)  # It never joined. For a member with a node, `ownconf.write` asks for the new address.

    # An address that was only a placeholder for an id does not count as a departed member.
    forgotten = listed.forgotten | (listed.addresses.keys() - addresses.keys())
    return replace(
        listed, addresses=addresses, departed=frozenset(departed), changes=changes, forgotten=frozenset(forgotten)
    )
