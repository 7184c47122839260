"""Compares the log of a stopped node with the leader's log. After a disk rollback, they can contradict each other.

Raft relies on a rule: if two logs have an entry with the same index and term, they are equal up to this entry. After a
disk was rolled back to an old state, this rule may not hold (docs/explanation/epochs.md). libdqlite 1.18.7 then
aborts, silently stops following, or has different rows from the leader. So we find the last entry that has the same
index and term in both logs, and compare its checksums. If the leader has compacted that entry, `restarts` decides.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path

from dbaccessor.dqlite.raft import disk_log, file_format, membership, restarts
from dbaccessor.dqlite.raft.entries import Committed, LastEntry
from dbaccessor.dqlite.raft.entries import Entry as Entry
from dbaccessor.dqlite.raft.file_format import Batch, Listing

# Try this many times to read a log. A read can fail while a running node renames a segment or writes its last entry.
_ATTEMPTS = 5
# Up to this many entries at the end of a log may differ from the leader's, and are assumed to be uncommitted. That is
# enough, because a leader that is cut off appends only one entry for each database with a waiting writer.
_MAX_UNCOMMITTED = 64
# Replaces _MAX_UNCOMMITTED if the whole cluster has restarted since the log was written. It is lower, because the
# leader's disk may have been rolled back, and the node may have crashed before it recorded its last commits.
_MAX_AFTER_A_STOP = 4

type Ask = Callable[[int], Awaitable[Entry | None]]


def find(directory: Path, index: int) -> Entry | None:
    """Return the entry with this index, or the last entry of a shorter log. Return None if only a snapshot has it.

    The node may be running.
    """
    for _ in range(_ATTEMPTS):
        with contextlib.suppress(OSError):
            if (entry := _find(directory, index)) is not None:
                return entry
    return None


def find_restart(directory: Path, committed: Committed) -> LastEntry | None:
    """Return the first committed entry since the restart that `committed.term` follows, or None if there is none."""
    first = None
    index = committed.index
    while (entry := find(directory, index)) and restarts.number(entry.term) == restarts.number(committed.term):
        first = LastEntry(entry.term, entry.begin)
        index = entry.begin - 1
    return first


def _find(directory: Path, index: int) -> Entry | None:
    begin = 0
    term = 0
    match = None
    for record in _entries(directory, Listing.of(directory), index):
        if record[0] > index:
            break
        if record[1] != term:
            begin, term = record[:2]
        match = record
    if match is None:
        return None
    position, _, name, batch, offset, size = match
    with (directory / name).open("rb", buffering=0) as file:
        checksum = file_format.checksum(file_format.parts(file.fileno(), offset, offset + size))
        return Entry(position, term, begin, checksum) if batch.is_whole(file.fileno()) else None


def _entries(directory: Path, listing: Listing, index: int) -> Iterator[tuple[int, int, str, Batch, int, int]]:
    """Yield index, term, segment, batch, offset and size of each entry. Begin with the segment that has `index`."""
    position = 1 + listing.snapshot[1]
    names = [name for _, name in listing.opened]
    if listing.closed:
        before = [(first, name) for first, _, name in listing.closed if first <= index]
        if not before:
            return
        position, newest = before[-1]
        names.insert(0, newest)
    for name in names:
        with (directory / name).open("rb", buffering=0) as file:
            for batch in file_format.batches(file.fileno()):
                for term, _, size, offset in batch.entries:
                    yield position, term, name, batch, offset, size
                    position += 1


async def contradiction(
    directory: Path, name: str, ask: Ask, commit_index: int = 0, leader_restarts: Sequence[LastEntry] = ()
) -> str | None:
    """Return why the stopped node `name` must not follow the current leader, or None if it may.

    `ask` returns what `find` returns for the leader's log, or None if the leader's version cannot answer.
    `commit_index` is the node's recorded commit index. The leader must not have replaced any entry up to it.
    """
    last = await asyncio.to_thread(disk_log.last_entry_on_disk, directory)
    if last is None or not last.index:
        return None
    if await asyncio.to_thread(membership.voters, directory) == (name,):
        return "its log lists no other voter, but another node is the leader"
    if await _diverges(directory, last, ask, commit_index, leader_restarts):
        return "its log contradicts the leader's log, which can happen after a disk is reverted to an earlier state"
    return None


async def has_lost_commits(
    directory: Path, ask: Ask, commit_index: int, leader_restarts: Sequence[LastEntry] = ()
) -> bool:
    """Return whether the leader lacks entries that the stopped node knows to be committed.

    Unlike `contradiction`, this ignores all later entries, which an ordinary power cut can leave behind.
    """
    last = await asyncio.to_thread(disk_log.last_entry_on_disk, directory)
    index = max(commit_index, Listing.of(directory).snapshot[1])
    if last is None or not index:
        return False
    return await _diverges(directory, LastEntry(last.term, index), ask, index, leader_restarts)


async def _diverges(
    directory: Path, last: LastEntry, ask: Ask, commit_index: int, leader_restarts: Sequence[LastEntry]
) -> bool:
    """Return whether the log up to `last` differs from the leader's by more than an uncommitted tail."""
    # All entries in a snapshot were committed.
    snapshot_term, snapshot_index, *_ = Listing.of(directory).snapshot
    if restarts.have_replaced(leader_restarts, Committed(max(commit_index, snapshot_index), last.term)):
        return True
    index = last.index
    limit = _MAX_UNCOMMITTED
    while index >= max(snapshot_index, commit_index, last.index - limit, 1):
        leader_entry = await ask(index)
        if leader_entry is not None and restarts.number(leader_entry.term) != restarts.number(last.term):
            limit = _MAX_AFTER_A_STOP
        if leader_entry is None and index == last.index:
            return False  # The leader has this entry only in a snapshot, and will send the snapshot.
        if leader_entry is None or leader_entry.index < snapshot_index:
            break
        local_entry = await asyncio.to_thread(find, directory, leader_entry.index)
        local_position = local_entry and (local_entry.index, local_entry.term)
        if leader_entry.index == snapshot_index and local_position != (snapshot_index, snapshot_term):
            local_entry = None  # The snapshot has replaced this entry's segment, which the next start removes.
        if local_entry is None and leader_entry.index > snapshot_index:
            return False  # The node's own log is unreadable. Let the node start: the library will report why.
        if local_entry is None or local_entry.term == leader_entry.term:
            if (
                leader_entry.term == snapshot_term
                if local_entry is None
                else local_entry.checksum == leader_entry.checksum
            ):
                return False
            break
        index = (local_entry if local_entry.term > leader_entry.term else leader_entry).begin - 1
    return True
