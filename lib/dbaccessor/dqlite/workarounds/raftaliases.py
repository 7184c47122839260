"""Replaces the candidate's id in each vote request with an alias, so that no node votes twice in a term.

A node that is handing over leadership votes for the target of the handover, even if it has already voted in that term
(`is_transferee` in libdqlite's election.c). It recognises the target by the id in the request. An alias is the id of no
member, so the node applies raft's ordinary rule to every candidate. The node uses this id for nothing else than to
remember its vote: it sends the answer to the member that opened the connection.

See "A second vote in one term" in docs/reference/libdqlite-elections.md.

Versions: seen with 1.18.7
Test: tests/functional/dqlite/test_second_vote.py
Remove when: that test fails, because a node no longer votes twice without aliases
"""

from __future__ import annotations

from typing import Final

from dbaccessor.dqlite.raft.protocol import REQUEST_VOTE, Messages, UnknownMessage

# A vote request begins with four little-endian words: its type, its length, the term, and the candidate's id.
_TOP_BYTE_OF_ID: Final = 4 * 8 - 1
# No member's id has the top bit (`nodehandle.MAX_ID`). So two candidates never have the same alias.
_TOP_BIT: Final = 0x80


class Aliases:
    """Rewrites one direction of one raft connection. A request that already has an alias stays as it is."""

    def __init__(self) -> None:
        self._messages = Messages()
        self._is_known = True

    def rewrite(self, data: memoryview) -> memoryview:
        """Take the sender's next bytes, in pieces of any size. Return the bytes to forward now."""
        if not self._is_known:
            return data
        rewritten = bytearray()
        try:
            for part, message in self._messages.feed(data):
                start = len(rewritten)
                rewritten += part
                if message is not None and message.kind == REQUEST_VOTE:
                    rewritten[start + _TOP_BYTE_OF_ID] |= _TOP_BIT
        except UnknownMessage:
            self._is_known = False
            rewritten += self._messages.held
        return memoryview(rewritten)
