"""Gives ids to the members that `members` lists without one.

A new member takes its address as its id, and keeps that id wherever it moves. So the ids that a state directory has
stored outrank the addresses. A running member corrects the remaining guesses (`dbaccessor.member.addresswatch`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

from dbaccessor import conf
from dbaccessor.state import knownaddresses
from dbaccessor.state.store import Store


def own(state_dir: Path, listed_id: str, members: Mapping[str, str]) -> str:
    """Return the id of the member that `members` lists as `listed_id`, and that runs in this directory."""
    if members[listed_id] != listed_id:
        return listed_id
    written, identity = _written(state_dir), Store(state_dir).identity()
    stored = written.controller_id if written else identity.controller_id if identity else listed_id
    # If the stored id is listed as another member, the directories are probably mixed up. `ownconf.write` says so.
    return listed_id if stored in members else stored


def assign(
    state_dir: Path, listed_id: str, members: Mapping[str, str], departed: Iterable[str]
) -> tuple[dict[str, str], list[str], set[str]]:
    """Return `members` and `departed`, with the stored ids in place of addresses, and `ControllerConf.kept`."""
    own_id, remembered = own(state_dir, listed_id, members), Store(state_dir).members()
    written = _written(state_dir)
    listed = written.db_bind_addresses if written else {}
    known = knownaddresses.apply(written, remembered).db_bind_addresses if written else {}
    ids = remembered.aliases | {a: i for i, a in (*listed.items(), *known.items())}
    gone = [entry if entry in known else ids.get(entry, entry) for entry in departed]
    assigned = {i: a for i, a in members.items() if i not in (a, listed_id)} | {own_id: members[listed_id]}
    guessed = {}
    for address in (a for i, a in members.items() if i == a and i != listed_id):
        member = ids.get(address, address)
        if member in assigned or (member != address and member in (*members, *gone)):
            member = address
        assigned[member] = address
        if member not in known:
            guessed[member] = address
    # Each new address may be that of a missing member. The member stays listed until an answer shows where it is.
    missing = {i: a for i, a in known.items() if i not in (*assigned, *gone) and a not in assigned.values()}
    # At the next start those addresses are no longer new, and the same arguments must still be accepted.
    kept = missing.keys() & set(written.kept or () if written else ())
    if len(missing.keys() - kept) <= len(guessed):
        kept = set(missing)
    assigned |= {i: address for i, address in missing.items() if i in kept}
    return assigned, gone, kept - set(written.changes.members if written and written.changes else ())


def _written(state_dir: Path) -> conf.ControllerConf | None:
    reader = conf.ConfReader(state_dir / conf.FILE_NAME)
    reader.read()
    return reader.conf
