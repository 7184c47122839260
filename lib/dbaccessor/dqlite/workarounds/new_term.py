"""Moves a leaderless node to a later term, because raft assumes that disks are never rolled back.

The node is sent a vote request for that term on behalf of another member. It refuses the vote, but enters the term.

Versions: all
Test: tests/functional/dbaccessor/member/test_set_back.py
Remove when: the library can start a node in a given term
"""

from __future__ import annotations

import contextlib
import time

from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.raft import requests
from dbaccessor.dqlite.raft.restarts import TERMS_OF_A_START
from dbaccessor.timing import Timing


async def skip_terms(node: LocalNode, timing: Timing) -> None:
    """Move a newly started node to a term that no leader has used yet, unless it is following a leader.

    If a majority of the disks were rolled back, their nodes could elect a leader in a term that an earlier leader has
    used. Raft would then treat two different entries as the same, because their index and term match. The new term is
    therefore derived from the clock, which makes it later than all previous terms.
    """
    await enter(int(time.time()) * TERMS_OF_A_START, node, timing)


async def enter(term: int, node: LocalNode, timing: Timing) -> None:
    """Move the node to this term, unless it has a leader or is already in a later term."""
    probe = await node.probe(timing.ask_seconds)
    other = None if probe is None else next((m for m in probe.members if m.dqlite_id != node.dqlite_id), None)
    if probe is not None and not probe.leader and other is not None:
        with contextlib.suppress(OSError):  # The node has just stopped.
            await node.send_as(other, requests.losing_vote_request(other.dqlite_id, term))
