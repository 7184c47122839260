"""The files with a node's term and vote, before it starts."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from dbaccessor.dqlite.raft import disk_log
from samples import raft_logs

ME, OTHER = 7, 8


def write(directory: Path, *stored: tuple[int, int, int]) -> None:
    for version, term, vote in stored:
        (directory / f"metadata{2 - version % 2}").write_bytes(struct.pack("<4Q", 1, version, term, vote))


def newest(directory: Path) -> tuple[int, ...]:
    """Return the version, the term and the vote that raft starts with."""
    return max(struct.unpack("<4Q", file.read_bytes())[1:] for file in directory.glob("metadata?"))


def test_a_node_that_has_both_files_keeps_its_vote(tmp_path: Path):
    raft_logs.opened(tmp_path, 1, 1, 4)
    write(tmp_path, (5, 4, 0), (6, 4, OTHER))

    disk_log.keep_one_vote(tmp_path, ME)

    assert newest(tmp_path) == (6, 4, OTHER)


@pytest.mark.parametrize(
    ("stored", "term"),
    [([(5, 4, 0)], 4), ([(5, 4, 0), (2, 1, OTHER)], 4), ([(5, 3, 0)], 4), ([(4, 3, 0), (5, 3, OTHER)], 4)],
    ids=[
        "one file is lost",
        "one file is older than it can be",
        "the log has a later term",
        "the log is later than both",
    ],
)
def test_node_that_may_have_lost_its_vote_votes_for_itself(tmp_path: Path, stored: list, term: int):
    raft_logs.opened(tmp_path, 1, 1, 4)
    write(tmp_path, *stored)

    disk_log.keep_one_vote(tmp_path, ME)

    assert newest(tmp_path) == (6, term, ME)
