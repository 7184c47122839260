"""Determines whether the member that responded as leader was still the leader. See docs/contribute/read-proofs.md."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from dbaccessor.client.core.leader_check import MIN_VOTERS
from dbaccessor.support.majority import quorum


def is_confirmed(term: int, newest_terms: Mapping[str, int], voters: frozenset[str]) -> bool:
    """Return whether the leader of `term` was still the only one that had committed anything when the read began.

    `newest_terms` has the newest term that each member knew when it was asked. A later leader needs the votes of a
    majority. So there was none if a majority of the voters knew no later term.
    """
    return can_confirm(newest_terms, voters) and max(newest_terms.values()) <= term


def can_confirm(members: Iterable[str], voters: frozenset[str]) -> bool:
    """Return whether the answers of these members are enough for `is_confirmed`."""
    return len(voters) >= MIN_VOTERS and len(voters.intersection(members)) >= quorum(len(voters))
