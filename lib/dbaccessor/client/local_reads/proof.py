"""The two rules of a local read: how far the copy may go, and whether the leader's answer counts. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from dbaccessor.client.core.leader_check import MIN_VOTERS
from dbaccessor.dqlite.raft.read_index import ReadIndex
from dbaccessor.state.identity import dqlite_id_of
from dbaccessor.support.majority import quorum


def applied(answer: ReadIndex, voters: frozenset[str], position: int) -> int:
    """Return an index that the leader has applied. `voters` are those of a copy at `position`."""
    are_the_leaders = position >= answer.changed
    if are_the_leaders and sum(dqlite_id_of(name) in answer.followers for name in voters) >= quorum(len(voters)):
        return answer.needed
    return answer.commit


def is_confirmed(term: int, newest_terms: Mapping[str, int], voters: frozenset[str]) -> bool:
    """Return whether no leader after `term` had committed anything before these members were asked for their terms."""
    is_majority = len(voters & newest_terms.keys()) >= quorum(len(voters))
    return len(voters) >= MIN_VOTERS and is_majority and max(newest_terms.values()) <= term
