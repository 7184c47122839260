"""The two rules that make a local read linearizable, as pure functions. See docs/contribute/read-proofs.md.

One determines how far the replica may advance in the log. The other determines whether the member that responded as
leader was still the leader.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from dbaccessor.client.core.leader_check import MIN_VOTERS
from dbaccessor.dqlite.raft.read_index import ReadIndex
from dbaccessor.state.identity import dqlite_id_of
from dbaccessor.support.majority import quorum


def applied_index(answer: ReadIndex, voters: frozenset[str], position: int) -> int:
    """Return a log index that the leader has certainly applied. The replica may advance as far as that.

    The leader's commit index always qualifies. So does `answer.needed`, if a majority of the voters has acknowledged
    it. `voters` are those of the replica, whose last entry has the index `position`. They are also the leader's voters
    only if the replica contains the last membership change.
    """
    if position < answer.changed:
        return answer.commit
    acknowledgements = sum(dqlite_id_of(name) in answer.followers for name in voters)
    if acknowledgements >= quorum(len(voters)):
        return answer.needed
    return answer.commit


def is_confirmed(term: int, newest_terms: Mapping[str, int], voters: frozenset[str]) -> bool:
    """Return whether the leader of `term` was still the only one that had committed anything when the read began.

    `newest_terms` has the newest term that each member knew when it was asked. A later leader needs the votes of a
    majority. So there was none if a majority of the voters knew no later term.
    """
    return can_confirm(newest_terms, voters) and max(newest_terms.values()) <= term


def can_confirm(members: Iterable[str], voters: frozenset[str]) -> bool:
    """Return whether the answers of these members are enough for `is_confirmed`."""
    return len(voters) >= MIN_VOTERS and len(voters.intersection(members)) >= quorum(len(voters))
