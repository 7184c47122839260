"""Moves a node that has no leader into a later term, in two cases in which libdqlite leaves it in an unsafe one.

The node gets a vote request for that term in the name of another member. It refuses the vote, but enters the term.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/member/test_later_term.py and test_set_back.py
Remove when: a refused pre-vote carries the voter's term (`catch_up`). `skip_terms` stays: raft trusts its disks
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from contextlib import closing

from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.raft import requests
from dbaccessor.dqlite.raft.log_comparison import TERMS_OF_A_START
from dbaccessor.timing import Timing


async def catch_up(asked: Callable[[], tuple[int, int] | None], timing: Callable[[], Timing]) -> None:
    """Keep a leaderless node in the newest term in which others ask for votes. Runs until cancelled.

    `asked` returns the running node's Dqlite id and that term, or None. A voter in a newer term refuses to vote for a
    candidate in an older term. libdqlite's refusal does not contain the newer term, so the candidate never learns it.
    If this candidate has the newest log, no other node can win either, and the cluster would have no leader for ever.
    """
    while True:
        await asyncio.sleep(2 * timing().election_seconds)
        if (found := asked()) is not None:
            with closing(LocalNode(found[0])) as node:
                await _enter(found[1], node, timing())


async def skip_terms(node: LocalNode, timing: Timing) -> None:
    """Bring a node that has just started into a term that no leader has used yet, unless it follows a leader.

    If a majority of the disks was rolled back to an old state, their nodes could elect a leader in a term that an
    earlier leader has used. Raft would then take two different entries for the same one, because their index and
    term are equal. So the new term is made from the clock, which gives a later term than all earlier ones.
    """
    await _enter(int(time.time()) * TERMS_OF_A_START, node, timing)


async def _enter(term: int, node: LocalNode, timing: Timing) -> None:
    probe = await node.probe(timing.ask_seconds)
    other = None if probe is None else next((m for m in probe.members if m.dqlite_id != node.dqlite_id), None)
    if probe is not None and not probe.leader and other is not None:
        with contextlib.suppress(OSError):  # The node has just stopped.
            await node.send_as(other, requests.losing_vote_request(other.dqlite_id, term))
