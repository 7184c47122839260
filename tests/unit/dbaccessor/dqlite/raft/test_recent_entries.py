"""The entries that the proxy keeps are those of the leader's messages, however the bytes arrive."""

import random

import pytest

from dbaccessor.dqlite.raft import file_format, recent_entries
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Messages
from dbaccessor.dqlite.raft.recent_entries import EntryCollector, RecentEntries
from samples import raft_messages


def append(after, *entries):
    """An AppendEntries of term 7 with these entries, each as its term, kind and data."""
    described = b"".join(file_format.ENTRY.pack(term, kind, len(data)) for term, kind, data in entries)
    header = raft_messages.words(7, after, 6, 0, len(entries)) + described + raft_messages.words(0)
    return raft_messages.message(APPEND_ENTRIES, header, b"".join(data for _, _, data in entries))


def collect(data, *, chunk_bytes=1 << 16, is_wanted=True):
    entries = RecentEntries()
    entries.is_wanted = is_wanted
    collector = EntryCollector(entries)
    messages = Messages()
    data = raft_messages.opening(2) + data
    for start in range(0, len(data), chunk_bytes):
        buffer = bytearray(data[start : start + chunk_bytes])
        collector.feed(messages.feed(memoryview(buffer)))
        buffer[:] = bytes(len(buffer))  # The proxy uses its buffer again.
    return entries


@pytest.mark.parametrize("chunk_bytes", [1, 7, 100, 1 << 16])
def test_each_entry_is_found_by_its_own_term_and_index(chunk_bytes):
    chance = random.Random(chunk_bytes)
    sent = [(6, 1, chance.randbytes(800)), (7, 2, chance.randbytes(8)), (7, 3, chance.randbytes(48))]
    others = raft_messages.heartbeat(7) + raft_messages.install_snapshot(7, bytes(8), b"snapshot")

    entries = collect(append(10, *sent[:2]) + others + append(12, sent[2]), chunk_bytes=chunk_bytes)

    assert [entries.find(6, 11), entries.find(7, 12), entries.find(7, 13)] == sent
    assert [entries.find(7, 11), entries.find(7, 10), entries.find(7, 14)] == [None] * 3


def test_an_incomplete_message_leaves_no_entry():
    assert collect(append(0, (7, 1, bytes(8)), (7, 1, bytes(8)))[:-1]).find(7, 1) is None


def test_nothing_is_kept_unless_it_is_wanted():
    assert collect(append(0, (7, 1, bytes(8))), is_wanted=False).find(7, 1) is None


@pytest.mark.parametrize("size", [recent_entries.MAX_MESSAGE_BYTES + 8, 5])
def test_a_large_or_unaligned_entry_is_left_to_the_disk(size):
    entries = collect(append(0, (7, 1, bytes(size))) + append(1, (7, 1, b"12345678")))

    assert entries.find(7, 1) is None
    assert entries.find(7, 2) == (7, 1, b"12345678")


def test_the_oldest_entries_are_forgotten():
    size = 100_000
    entries = collect(b"".join(append(after, (7, 1, bytes(size))) for after in range(50)))

    kept = [index for index in range(1, 51) if entries.find(7, index)]

    assert kept == list(range(kept[0], 51))
    assert recent_entries.MAX_BYTES / 2 < len(kept) * size <= recent_entries.MAX_BYTES
