"""Reads the end of the raft log, and the node's last term, from a data directory.

Stop the node before you call these functions, except for `last_entry_on_disk`, `closed_until` and `stored_term`. They
cannot tell whether libdqlite will accept the directory: only starting the node shows that.
"""

from __future__ import annotations

import logging
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import file_format, salvage, snapshot_file
from dbaccessor.dqlite.raft.entries import LastEntry as LastEntry
from dbaccessor.dqlite.raft.file_format import Listing, UnknownFormat
from dbaccessor.dqlite.raft.salvage import Segment, Snapshot
from dbaccessor.support import files

log = logging.getLogger(__name__)

# How many times to list and read the files. A running node may rename its open segments during an attempt.
_ATTEMPTS = 5


NO_ENTRY: Final = LastEntry()


def last_entry_on_disk(directory: Path) -> LastEntry | None:
    """Return the log's newest complete entry: NO_ENTRY if the log is empty, None if the entry is unknown.

    This entry may be uncommitted: raft can remove the last entries of a deposed leader later.
    """
    best: LastEntry | None = None
    for _ in range(_ATTEMPTS):
        before = Listing.of(directory)
        try:
            entry = _last_entry(directory, before)
        except FileNotFoundError:
            continue
        except UnknownFormat:
            return None
        if Listing.of(directory) == before:
            return entry
        best = entry if best is None else max(best, entry, key=_position)
    return best


def _last_entry(directory: Path, listing: Listing) -> LastEntry:
    """Return the last entry. Raises UnknownFormat, and FileNotFoundError if a file was renamed meanwhile."""
    term, index, _, name = listing.snapshot
    snapshot = LastEntry(term, index)
    if name:
        with (directory / (name + file_format.META_SUFFIX)).open("rb", buffering=0) as file:
            file_format.is_known(directory / name, file_format.read_word(file.fileno(), 0))
    _, last, newest_closed = listing.closed[-1] if listing.closed else (0, 0, "")
    index = last or snapshot.index
    term = 0
    for _, name in listing.opened:
        count, segment_term = _entries_of(directory / name)
        if count == 0:
            break  # The library created this segment and all later ones in advance.
        index, term = index + count, segment_term
    if term == 0 and newest_closed:
        _, term = _entries_of(directory / newest_closed)
    return max(LastEntry(term, index), snapshot, key=_position)


def _position(entry: LastEntry) -> tuple[int, int]:
    """Return the sort key for entries of one log. The index comes first, because `node.recover` resets the term."""
    return entry.index, entry.term


def closed_until(directory: Path) -> int:
    """Return the index of the last entry before the open segments."""
    listing = Listing.of(directory)
    return listing.closed[-1][1] if listing.closed else listing.snapshot[1]


def _entries_of(path: Path) -> tuple[int, int]:
    """Return the number of entries in a segment, and the term of the last one, up to the first incomplete batch.

    Only the last batch can be incomplete, so only its data is checked.
    """
    with path.open("rb", buffering=0) as file:
        fd = file.fileno()
        if not file_format.is_known(path, file_format.read_word(fd, 0)):
            return 0, 0
        before = total = (0, 0)
        last: file_format.Batch | None = None
        for batch in file_format.batches(fd):
            before, total, last = total, (total[0] + len(batch.entries), batch.entries[-1][0]), batch
        return total if last is None or last.is_whole(fd) else before


def stored_term(directory: Path) -> int | None:
    """Return the newest term that this directory's node has been in, 0 if no node ever ran, None if unknown."""
    try:
        records = file_format.metadata(directory).values()
    except OSError:
        return None
    if not records:
        return 0 if last_entry_on_disk(directory) == NO_ENTRY else None
    return None if None in records else max(record[1] for record in records if record)


@dataclass(frozen=True)
class Log:
    """The extent of a log. `term` and `index` identify the last usable entry, and are 0 if there is none.

    `first` is the first index that exists as an entry and not only in a snapshot (0: none). `damage` names the damaged
    files, "" if there are none. `complete` is False if entries are known to be lost.
    """

    term: int = 0
    index: int = 0
    first: int = 0
    damage: str = ""
    complete: bool = True


def read(directory: Path, closed: int = 0) -> Log:
    """Return what the log in `directory` holds, an empty Log if there is none. Raises OSError.

    `closed` is an earlier result of `closed_until`, 0 if unknown. If the closed segments now end before this index, one
    is missing. The open segments are then ignored, because they do not follow the closed ones without a gap.
    """
    usable = _choose(directory, closed)
    first = usable.segments[0].first if usable.segments else 0
    return Log(usable.term, usable.index, first, usable.damage, usable.complete)


def cut(directory: Path, closed: int = 0) -> Log:
    """Delete the files and entries that `read` does not count, so that a node can start. Return the log that is left.

    Use this only on a copy, never on a member's own data, because it deletes entries and the vote.
    """
    usable = _choose(directory, closed)
    stored_terms = (term for _, term in filter(None, file_format.metadata(directory).values()))
    term = max(usable.snapshot.term, *(t for s in usable.segments for t in s.terms), *stored_terms, 1)
    names = {usable.snapshot.name, usable.snapshot.name + file_format.META_SUFFIX, *(s.name for s in usable.segments)}
    for name in file_format.names(directory):
        if file_format.is_raft_file(name) and name not in names:
            (directory / name).unlink()
    for segment in usable.segments:
        os.truncate(directory / segment.name, segment.end)
        (directory / segment.name).rename(directory / f"{segment.first:016d}-{segment.readable:016d}")
    if usable.index:
        (directory / "metadata1").write_bytes(file_format.METADATA.pack(file_format.FORMAT, 1, term, 0))
    return Log(usable.term, usable.index, usable.segments[0].first if usable.segments else 0)


def _choose(directory: Path, closed: int) -> salvage.Kept:
    listing = Listing.of(directory)
    return salvage.choose(
        [
            Snapshot(name, term, i, snapshot_file.damage(directory, name) or "")
            for term, i, _, name in listing.snapshots
        ],
        [_read_segment(directory / name, first, last) for first, last, name in listing.closed],
        [_read_segment(directory / name) for _, name in listing.opened],
        closed,
    )


def _read_segment(path: Path, first: int = 0, last: int = 0) -> Segment:
    """Read one segment up to its end or its first damaged batch. An open segment has no `first` and `last`."""
    with path.open("rb", buffering=0) as file:
        fd = file.fileno()
        word = file_format.read_word(fd, 0)
        if not word and not file_format.bytes_from(fd, 0):
            # libdqlite creates open segments full of zeros. So only a closed segment or a 0-byte file is damaged.
            is_truncated = last or not os.fstat(fd).st_size
            return Segment(
                path.name, first, last, damage=f"{path.name} is empty" if is_truncated else "", torn=not last
            )
        if not file_format.is_known(path, word):
            return Segment(path.name, first, last, damage=f"{path.name} does not have a valid segment header")
        terms: list[int] = []
        kind, end = 0, file_format.WORD.size
        for batch in file_format.batches(fd):
            if not batch.is_whole(fd):
                break
            kind = kind or batch.entries[0][1]
            terms += (term for term, *_ in batch.entries)
            end = batch.end
        damage = ""
        if os.pread(fd, 2 * file_format.WORD.size, end).strip(b"\0"):
            damage = f"{path.name} is damaged after entry {len(terms)}"
        elif trailing_bytes := file_format.bytes_from(fd, end):
            damage = f"{path.name} has {trailing_bytes} trailing bytes"
        torn = not last and not file_format.is_cut_off(fd, end)
    expected = last - first + 1
    if last and len(terms) != expected:
        damage = damage or f"{path.name} contains {len(terms)} entries instead of {expected}"
        if len(terms) > expected:  # The indexes in the file's name are wrong, so no entry can be used.
            terms = []
    return Segment(path.name, first, last, tuple(terms), end, damage, torn, kind == file_format.CHANGE)


def metadata_damage(directory: Path) -> str | None:
    """Return what is wrong with metadata1 and metadata2, which hold the node's term and vote, or None.

    Call this only if the log has entries, because a new log does not have these files yet. A node that has entries
    aborts without the files. Raises OSError.
    """
    records = file_format.metadata(directory)
    for name, record in records.items():
        if record is None:
            return f"{name} is damaged"
    versions = [record[0] for record in records.values() if record]
    if not versions:
        return "metadata1 and metadata2, which hold the node's term, are empty or missing"
    if 0 in versions or len(set(versions)) < len(versions):
        return "metadata1 and metadata2 contradict each other"
    return None


def keep_one_vote(directory: Path, dqlite_id: int) -> None:
    """If this node's last vote may have been lost, record a vote for itself, so that it cannot vote twice in a term.

    Raft writes its term and vote to metadata1 and metadata2 alternately, incrementing the version each time. Normally
    both files are intact and their versions differ by one. Otherwise the last write, and a vote with it, may have been
    lost. Call this before each start, once `hazard` has found nothing. Raises OSError.
    """
    records = sorted(filter(None, file_format.metadata(directory).values()))
    last = last_entry_on_disk(directory)
    if not records or last is None:
        return
    version, term = records[-1]
    if records[0][0] == version - 1 and last.term <= term:
        return
    version, term = version + 1, max(term, last.term)
    content = file_format.METADATA.pack(file_format.FORMAT, version, term, dqlite_id)
    files.replace(directory / f"metadata{2 - version % 2}", content)
    log.info("this node will not vote for another node in term %d, because its last vote may have been lost", term)


def hazard(directory: Path) -> str | None:
    """Return why starting a node on these files is unsafe, or None. Raises OSError, including for an unknown format.

    libdqlite itself reports most damage. This function finds what makes it abort, hang or silently leave out entries.
    """
    if last_entry_on_disk(directory) in (None, NO_ENTRY):
        return None
    if damage := metadata_damage(directory):
        return damage
    listing = Listing.of(directory)
    for *_, name in listing.snapshots:
        if (directory / name).stat().st_size:  # The library ignores an empty snapshot.
            if snapshot_file.is_cut_off(directory / name):
                return f"{name} is truncated"
            break
    snapshots = [Snapshot(name, term, index) for term, index, _, name in listing.snapshots]
    closed = [Segment(name, first, last) for first, last, name in listing.closed]
    return salvage.number(snapshots, closed, [_read_segment(directory / name) for _, name in listing.opened])[1]
