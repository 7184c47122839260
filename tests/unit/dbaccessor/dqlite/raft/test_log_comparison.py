"""Comparing a returning node's log with the leader's.

A log is written here as words, one for each entry: its term, and a letter for its content.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from dbaccessor.dqlite.raft import log_comparison, restarts
from dbaccessor.dqlite.raft.entries import Committed, LastEntry
from samples import raft_logs

NAME = "controller-1-7"


def write(directory: Path, log: str, first: int = 1, snapshot: int = 0) -> Path:
    """Write a log whose entries begin with index `first`. Up to `snapshot` they are in a snapshot, too."""
    directory.mkdir()
    words = log.split()
    if words:
        batches = [raft_logs.batch(int(w[0]), size=8 * (ord(w[1]) - 96)) for w in words]
        (directory / f"{first:016d}-{first + len(words) - 1:016d}").write_bytes(raft_logs.FORMAT + b"".join(batches))
    if snapshot:
        raft_logs.snapshot(directory, int(words[snapshot - first][0]) if words else 1, snapshot)
    return directory


def contradiction(own: Path, leader: Path | None, commit_index: int = 0, leader_restarts=()) -> str:
    async def ask(index: int) -> log_comparison.Entry | None:
        return None if leader is None else log_comparison.find(leader, index)

    return asyncio.run(log_comparison.contradiction(own, NAME, ask, commit_index, leader_restarts))


@pytest.mark.parametrize(
    ("own", "leader"),
    [
        ({"log": "1a 1b 2c"}, {"log": "1a 1b 2c"}),
        ({"log": "1a 1b"}, {"log": "1a 1b 2c 3d"}),
        ({"log": "1a 1b 1c 1d"}, {"log": "1a 1b 2c"}),
        ({"log": "1a 1b 3c 3d"}, {"log": "1a 1b 2c 2d 4e"}),
        ({"log": "1a 1b 1c", "snapshot": 2}, {"log": "1a 1b 2c"}),
        ({"log": "1a 1b"}, {"log": "2d 2e", "first": 9, "snapshot": 9}),
        ({"log": "", "snapshot": 3}, {"log": "1a 1b 1c 2d"}),
        ({"log": ""}, {"log": "1a"}),
    ],
    ids=[
        "the same log",
        "an earlier end",
        "entries that no majority had",
        "entries of a later term that no majority had",
        "a snapshot, and an entry that no majority had",
        "so old that the leader sends a snapshot",
        "a snapshot and no entries",
        "no entries",
    ],
)
def test_log_is_consistent_if_the_leader_has_its_committed_entries(tmp_path: Path, own, leader):
    assert contradiction(write(tmp_path / "own", **own), write(tmp_path / "leader", **leader)) is None


@pytest.mark.parametrize("stale", ["2a 2b", "1a 1b 1x 1y"], ids=["ends before it", "contradicts it"])
def test_segment_replaced_by_an_installed_snapshot_is_not_a_contradiction(tmp_path: Path, stale: str):
    own = write(tmp_path / "own", stale)
    raft_logs.snapshot(own, 2, 4)

    assert contradiction(own, write(tmp_path / "leader", "2a 2b 2c 2d 2e")) is None


@pytest.mark.parametrize(
    ("own", "leader"),
    [
        ({"log": "1a 1b 2x 2y"}, {"log": "1a 1b 2c 2d 3e"}),
        ({"log": "1a 1b 2x"}, {"log": "1a 1b 2c 2d"}),
        ({"log": "1a 1b 1c 1d", "snapshot": 3}, {"log": "1a 1b 2c 2d 2e"}),
        ({"log": "1c 1d 1e", "first": 8, "snapshot": 9}, {"log": "1a 1b 2c"}),
        ({"log": "", "snapshot": 3}, {"log": "1a 1b 2c 2d"}),
        ({"log": "1a" + 70 * " 1b"}, {"log": "1a 2c 2d"}),
    ],
    ids=[
        "two leaders in one term",
        "two leaders in one term, and a longer log there",
        "a snapshot of entries that the leader has otherwise",
        "a snapshot of entries that the leader does not have",
        "nothing but a snapshot of another log",
        "more entries than can wait for a majority",
    ],
)
def test_committed_entries_that_the_leader_lacks_are_a_contradiction(tmp_path: Path, own, leader):
    found = contradiction(write(tmp_path / "own", **own), write(tmp_path / "leader", **leader))

    assert found is not None
    assert "contradicts the leader's log" in found


def test_log_of_a_sole_voter_contradicts_another_leader(tmp_path: Path):
    own = write(tmp_path / "own", "1a")
    (own / "open-1").write_bytes(raft_logs.FORMAT + raft_logs.change(NAME, "controller-2-7") + bytes(64))

    assert "lists no other voter" in contradiction(own, write(tmp_path / "leader", "1a 1b 1c 1d"))


def test_leader_of_an_older_version_gives_no_contradiction(tmp_path: Path):
    assert contradiction(write(tmp_path / "own", "1a 2b"), None) is None


def test_entries_are_found_in_closed_and_open_segments(tmp_path: Path):
    log = write(tmp_path / "log", "1a 2b 2c")
    raft_logs.opened(log, 4, 2, 3)

    found = [log_comparison.find(log, index) for index in (1, 3, 4, 5, 99)]

    assert [(e.index, e.term, e.begin) for e in found if e] == [(1, 1, 1), (3, 2, 2), (4, 2, 2), (5, 3, 5), (5, 3, 5)]


@pytest.mark.parametrize(("own", "kept"), [("1a 1b 1c 1d 1e", False), ("1a 1b 1c 1d 1e 1f", True)])
def test_shorter_tail_counts_as_committed_after_a_full_restart(tmp_path: Path, monkeypatch, own: str, kept: bool):
    monkeypatch.setattr(restarts, "TERMS_OF_A_START", 5)

    reason = contradiction(write(tmp_path / "own", own), write(tmp_path / "leader", "1a 6b"))

    assert bool(reason) is kept


@pytest.mark.parametrize(
    ("leader", "commit_index", "kept"),
    [("1a 1b 2c", 2, False), ("1a 1b 2c", 3, True), ("1a 2b", 2, True), ("1a 1b 1c 2d", 3, False), ("1a 1b", 3, False)],
    ids=["uncommitted", "committed", "a shorter log", "the same entries", "the leader's disk is lagging"],
)
def test_leader_must_not_replace_an_entry_up_to_the_commit_index(tmp_path: Path, leader, commit_index, kept):
    reason = contradiction(write(tmp_path / "own", "1a 1b 1c"), write(tmp_path / "leader", leader), commit_index)

    assert bool(reason) is kept


@pytest.mark.parametrize(
    ("own", "leader", "commit_index", "is_lost"),
    [
        ({"log": "1a 1b 1c"}, {"log": "1a 1b 2c"}, 3, True),
        ({"log": "1a 1b 1x"}, {"log": "1a 1b 1c"}, 3, True),
        ({"log": "1a 1b 1c", "snapshot": 3}, {"log": "1a 2b 2c"}, 0, True),
        ({"log": "1a" + 70 * " 1b"}, {"log": "1a 2c 2d"}, 1, False),
        ({"log": "1a 1b"}, {"log": "2d 2e", "first": 9, "snapshot": 9}, 2, False),
    ],
    ids=["replaced", "replaced in the same term", "in a snapshot", "a long uncommitted tail", "compacted"],
)
def test_only_committed_entries_count_as_lost(tmp_path: Path, own, leader, commit_index: int, is_lost: bool):
    own_dir, leader_dir = write(tmp_path / "own", **own), write(tmp_path / "leader", **leader)

    async def ask(index: int) -> log_comparison.Entry | None:
        return log_comparison.find(leader_dir, index)

    assert asyncio.run(log_comparison.has_lost_commits(own_dir, ask, commit_index)) is is_lost


@pytest.mark.parametrize(
    ("restart", "commit_index", "kept"),
    [((6, 3), 3, True), ((6, 4), 3, False), ((6, 3), 2, False), ((2, 2), 3, False)],
    ids=["a rollback", "a power cut", "a power cut that left an uncommitted entry", "a restart that the node has seen"],
)
def test_restarts_decide_once_the_leader_has_compacted_its_log(tmp_path: Path, restart, commit_index, kept):
    own, leader = write(tmp_path / "own", "1a 2b 2c"), write(tmp_path / "leader", "6d 6e", first=9, snapshot=9)

    assert bool(contradiction(own, leader, commit_index, [LastEntry(*restart)])) is kept


@pytest.mark.parametrize(
    ("committed", "restart"),
    [(Committed(6, 7), LastEntry(5, 4)), (Committed(3, 7), None), (Committed(1, 5), None)],
    ids=["found", "not committed yet", "only entries of an earlier epoch"],
)
def test_restart_is_the_first_committed_entry_after_the_terms_jumped(tmp_path: Path, monkeypatch, committed, restart):
    monkeypatch.setattr(restarts, "TERMS_OF_A_START", 5)
    log = write(tmp_path / "log", "3a 1b 1c 5d 5e")
    raft_logs.opened(log, 6, 7)

    assert log_comparison.find_restart(log, committed) == restart


def test_merged_restarts_have_the_earliest_entry_of_each(monkeypatch):
    monkeypatch.setattr(restarts, "TERMS_OF_A_START", 5)
    entries = [LastEntry(11, 40), LastEntry(6, 20), LastEntry(5, 9), LastEntry(11, 30)]

    assert restarts.merge(entries) == (LastEntry(5, 9), LastEntry(11, 30))
