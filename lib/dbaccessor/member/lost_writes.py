"""Finds out whether the data that a member gives up has acknowledged writes that the leader lacks.

That happens only after a majority of the disks were rolled back (docs/explanation/epochs.md).
"""

from __future__ import annotations

import asyncio

from dbaccessor import errors
from dbaccessor.dqlite.raft import disk_log, log_comparison
from dbaccessor.dqlite.raft.entries import Entry
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import Answer
from dbaccessor.state import commit_record
from dbaccessor.state.identity import Identity
from dbaccessor.state.store import Store


async def exist(store: Store, identity: Identity | None, dialer: Dialer, leader: Answer | None) -> bool:
    """Compare the stopped node's log with that of a leader that has just committed. Raises NotReady or DialError."""
    if leader is None or (address := dialer.book.addresses.get(leader.controller_id)) is None:
        raise errors.NotReady("this node is keeping its data because the leader is not responding")
    if identity is None or identity.epoch != leader.epoch:
        return False
    if (commit_index := await asyncio.to_thread(_read_commit_index, store, identity)) is None:
        return False

    async def ask(index: int) -> Entry | None:
        answer = await dialer.ask(address, index)
        if not answer.running:
            raise errors.NotReady(f"this node is keeping its data because {leader.name} has stopped")
        return answer.entry

    return await log_comparison.has_lost_commits(store.data_dir, ask, commit_index, leader.restarts)


def _read_commit_index(store: Store, identity: Identity) -> int | None:
    """Return None if the log is another node's, or is damaged, because any difference then proves nothing."""
    try:
        is_intact = disk_log.read(store.data_dir, store.recorded_members().closed).complete
        is_ours = store.marked_id() in (None, identity.dqlite_id)
        return commit_record.read(store.state_dir, identity).index if is_intact and is_ours else None
    except OSError:
        return None
