"""A shortened AppendEntries is one that its leader could have sent; all other bytes pass unchanged."""

from __future__ import annotations

import itertools
import struct
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite.raft.protocol import Messages
from dbaccessor.member.proxy.pump import Filter
from dbaccessor.unpatched.old_entries import OldEntries
from samples import raft_messages

OPENING = raft_messages.opening(8)
# A leader's log: the term and the content of the entries 1 to 12.
LOG = [(1 + index // 3, bytes([index]) * 8 * (index % 4 + 1)) for index in range(1, 13)]
OTHERS = raft_messages.request_vote(9, pre=True) + raft_messages.install_snapshot(
    9, b"", raft_messages.append_entries(9, 8, after=0)
)


def sent(after: int, last: int = len(LOG)) -> bytes:
    """The message of a leader whose log ends at `last`, to a follower that it believes to be at `after`."""
    entries = LOG[after:last]
    head = raft_messages.words(9, after, LOG[after - 1][0] if after else 0, 2, len(entries))
    described = b"".join(struct.pack("<QB3xI", term, 1, len(content)) for term, content in entries)
    return raft_messages.message(
        1, head + described + raft_messages.words(0), b"".join(content for _, content in entries)
    )


def add_snapshot(directory: Path, index: int) -> None:
    for suffix in ("", ".meta"):
        (directory / f"snapshot-77-{index}-1{suffix}").touch()


def connection(directory: Path, is_offered: Callable[[], bool]) -> Filter:
    messages = Messages()
    old = OldEntries(directory, is_offered)
    return lambda data: old.without(messages.feed(data))


def passed(old: Filter, data: bytes, *cuts: int) -> bytes:
    ends = [0, *sorted(cuts), len(data)]
    return b"".join(bytes(old(memoryview(data)[a:b])) for a, b in itertools.pairwise(ends))


@given(st.data(), st.integers(0, 14), st.integers(1, len(LOG)))
def test_message_begins_at_the_snapshot_and_keeps_its_last_entry_for_any_chunking(data, snapshot: int, last: int):
    after = data.draw(st.integers(0, last))
    said = OPENING + 2 * (sent(after, last) + OTHERS)
    cuts = data.draw(st.lists(st.integers(0, len(said)), max_size=20))
    with tempfile.TemporaryDirectory() as folder:
        if snapshot:
            add_snapshot(Path(folder), snapshot)

        found = passed(connection(Path(folder), lambda: False), said, *cuts)

    assert found == OPENING + 2 * (sent(min(last, max(after, snapshot)), last) + OTHERS)


def test_snapshot_that_appears_during_a_connection_counts(tmp_path):
    old = connection(tmp_path, lambda: False)
    assert passed(old, OPENING + sent(2)) == OPENING + sent(2)

    add_snapshot(tmp_path, 7)

    assert passed(old, sent(2)) == sent(7)


def test_node_that_may_be_installing_a_snapshot_never_gets_entry_1(tmp_path):
    assert passed(connection(tmp_path, lambda: True), OPENING + sent(0)) == OPENING + sent(1)


def test_message_from_entry_1_is_not_completed_once_the_node_has_a_snapshot(tmp_path):
    old = connection(tmp_path, lambda: False)
    passed(old, OPENING + sent(0)[:-1])

    add_snapshot(tmp_path, 7)

    with pytest.raises(ConnectionAbortedError):
        passed(old, sent(0)[-1:])


def test_unknown_raft_messages_end_the_connection(tmp_path):
    add_snapshot(tmp_path, 7)
    strange = OPENING + raft_messages.message(99, raft_messages.words(3)) + sent(0)

    with pytest.raises(ConnectionError, match="type 99"):
        passed(connection(tmp_path, lambda: False), strange, 5, len(strange) - 70)
