"""Moves a node that has no leader into a later term, because raft trusts that no disk is ever rolled back.

The node gets a vote request for that term in the name of another member. It refuses the vote, but enters the term.

Versions: all
Test: tests/functional/dbaccessor/member/test_set_back.py
Remove when: the library can start a node in a given term
"""

from __future__ import annotations

import contextlib
import time

from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.raft import requests
from dbaccessor.dqlite.raft.log_comparison import TERMS_OF_A_START
from dbaccessor.timing import Timing


async def skip_terms(node: LocalNode, timing: Timing) -> None:
    """Bring a node that has just started into a term that no leader has used yet, unless it follows a leader.

    If a majority of the disks was rolled back to an old state, their nodes could elect a leader in a term that an
    earlier leader has used. Raft would then take two different entries for the same one, because their index and
    term are equal. So the new term is made from the clock, which gives a later term than all earlier ones.
    """
    await enter(int(time.time()) * TERMS_OF_A_START, node, timing)


async def enter(term: int, node: LocalNode, timing: Timing) -> None:
    """Bring the node into this term, unless it has a leader or is in a later one."""
    probe = await node.probe(timing.ask_seconds)
    other = None if probe is None else next((m for m in probe.members if m.dqlite_id != node.dqlite_id), None)
    if probe is not None and not probe.leader and other is not None:
        with contextlib.suppress(OSError):  # The node has just stopped.
            await node.send_as(other, requests.losing_vote_request(other.dqlite_id, term))
