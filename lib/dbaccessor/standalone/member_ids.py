"""Gives ids to the members that `members` lists without one.

A new member takes its address as its id, and keeps that id wherever it moves. So the ids that a state directory has
stored outrank the addresses. A running member corrects the remaining guesses (`dbaccessor.member.address_watch`).

An entry that `members` no longer has may be a typo, or a member that has joined while this one was down. So it stays
listed, and keeps this member from going on alone, until a leader shows that it has no node.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from dbaccessor import conf
from dbaccessor.state import known_addresses
from dbaccessor.state.reading import StateReader


class Assigned(NamedTuple):
    """`kept` is as in `ControllerConf`. `forgotten` were listed, never had a node, and have not departed."""

    addresses: dict[str, str]
    departed: list[str]
    kept: set[str]
    forgotten: set[str]


def own(state_dir: Path, listed_id: str, members: Mapping[str, str]) -> str:
    """Return the id of the member that `members` lists as `listed_id`, and that runs in this directory."""
    if members[listed_id] != listed_id:
        return listed_id
    written, identity = written_conf(state_dir), StateReader(state_dir).identity()
    stored = written.controller_id if written else identity.controller_id if identity else listed_id
    # If the stored id is listed as another member, the directories are probably mixed up. `ownconf.write` says so.
    return listed_id if stored in members else stored


def assign(
    state_dir: Path, listed_id: str, members: Mapping[str, str], departed: Iterable[str], nodeless: Collection[str] = ()
) -> Assigned:
    """Put the stored ids in place of addresses. `nodeless` are ids that a leader has just shown to have no node."""
    local_id, remembered = own(state_dir, listed_id, members), StateReader(state_dir).members()
    written = written_conf(state_dir)
    listed = written.db_bind_addresses if written else {}
    known = known_addresses.apply(written, remembered).db_bind_addresses if written else {}
    ids = remembered.aliases | {a: i for i, a in (*listed.items(), *known.items())}
    gone = [entry if entry in known else ids.get(entry, entry) for entry in departed]
    assigned = {i: a for i, a in members.items() if i not in (a, listed_id)} | {local_id: members[listed_id]}
    guessed = {}
    for address in (a for i, a in members.items() if i == a and i != listed_id):
        member = ids.get(address, address)
        if member in assigned or (member != address and member in (*members, *gone)):
            member = address
        assigned[member] = address
        if member not in known:
            guessed[member] = address
    omitted = {i: a for i, a in known.items() if i not in (*assigned, *gone)}
    commanded = written.changes.members.keys() if written and written.changes else set()
    nodes = {node.controller_id for node in remembered.known}
    # No member joins a cluster of one without its knowledge. And that one may not start beside a silent entry.
    is_alone = {node.controller_id for node in remembered.known if not node.dropped} == {local_id}
    doubtful = omitted.keys() - nodes - commanded
    forgotten = {i for i in doubtful if is_alone or i in nodeless or omitted[i] in assigned.values()}
    # Each new address may be that of a missing member. The member stays listed until an answer shows where it is.
    missing = {i for i, a in omitted.items() if i not in doubtful and a not in assigned.values()}
    # At the next start those addresses are no longer new, and the same arguments must still be accepted.
    kept = missing & set(written.kept or () if written else ())
    if len(missing - kept) <= len(guessed):
        kept = missing
    kept |= doubtful - forgotten
    assigned |= {i: address for i, address in omitted.items() if i in kept}
    return Assigned(assigned, gone, kept - commanded, forgotten)


def written_conf(state_dir: Path) -> conf.ControllerConf | None:
    reader = conf.ConfReader(state_dir / conf.FILE_NAME)
    reader.read()
    return reader.conf
