"""Replaces the candidate's id in each vote request with an alias, so that no node votes twice in a term.

A node that is handing over leadership votes for the target of the handover, even if it has already voted in that term
(`is_transferee` in libdqlite's election.c). It recognises the target by the id in the request. An alias is the id of no
member, so the node applies raft's ordinary rule to every candidate. The node only uses this id to record its vote, and
sends the response to the member that opened the connection.

For example, A hands over to B, whose messages are delayed. C asks for votes in the same term. A votes for C and then
for B, and both lead. A handover needs no second vote, because B asks in a new term.

The alias is the id with its top bit set, and the files metadata1 and metadata2 record a vote under it. The candidate's
proxy and the voter's proxy both set it, and the engine sets the same bit itself. A proxy that cannot parse a later
library's messages closes the connection, and logs "cannot parse raft messages".

tests/unit/dbaccessor/dqlite/raft/test_election_model.py lets spin try every order of events in
tests/support/models/elections.pml, with three voters and two terms (three in `tox -e long`). It finds two leaders
without aliases, and none with them.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_second_vote.py
Remove when: that test fails, because a node no longer votes twice without aliases
"""

from __future__ import annotations

from typing import Final

from dbaccessor.dqlite.raft.protocol import REQUEST_VOTE, Pieces

# A vote request begins with four little-endian words: its type, its length, the term, and the candidate's id.
_TOP_BYTE_OF_ID: Final = 4 * 8 - 1
# No member's id has the top bit (`node_handle.MAX_ID`). So two candidates never have the same alias.
_TOP_BIT: Final = 0x80


def rewrite(pieces: Pieces) -> Pieces:
    """Return the pieces with an alias in each vote request. A request that already has an alias stays as it is."""
    return [
        (_with_alias(piece) if message is not None and message.kind == REQUEST_VOTE else piece, message)
        for piece, message in pieces
    ]


def _with_alias(request: bytes | memoryview) -> bytes:
    rewritten = bytearray(request)
    rewritten[_TOP_BYTE_OF_ID] |= _TOP_BIT
    return bytes(rewritten)
