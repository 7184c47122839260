"""Builds raft messages that the proxy sends to the local node. `protocol` describes their layout."""

from __future__ import annotations

import struct
from typing import Final

from dbaccessor.dqlite.protocol.wire import HEADER, HELLO
from dbaccessor.dqlite.raft.entries import LastEntry
from dbaccessor.dqlite.raft.protocol import CONNECT, REQUEST_VOTE, TIMEOUT_NOW
from dbaccessor.sql.values import WORD, encode_text, encode_u64

_PRE_VOTE: Final = 2


def introduction(dqlite_id: int, name: str) -> bytes:
    """Return the first bytes of a raft connection, which identify the sender."""
    body = encode_u64(dqlite_id) + encode_text(name)
    return HELLO + HEADER.pack(len(body) // WORD, CONNECT, 0, 0) + body


def connection_probe(dqlite_id: int) -> bytes:
    """Return a pre-vote request for term 0. The node's refusal tests its connection to the member `dqlite_id`."""
    return _message(REQUEST_VOTE, 0, dqlite_id, 0, 0, _PRE_VOTE)


def losing_vote_request(dqlite_id: int, term: int) -> bytes:
    """Return a request for a vote in `term`, which the node refuses because the sender's log is empty."""
    return _message(REQUEST_VOTE, term, dqlite_id, 0, 0, 0)


def lead_now(term: int, last: LastEntry) -> bytes:
    """Return raft's TimeoutNow message, which hands over leadership by making the node start an election immediately.

    The node obeys only if it follows the message's sender in `term`, and its log ends with `last`. It then skips the
    pre-vote. So if it gets no majority, it starts one election after another, each in a new term.
    """
    return _message(TIMEOUT_NOW, term, last.index, last.term)


def _message(kind: int, *header: int) -> bytes:
    return struct.pack(f"<{2 + len(header)}Q", kind, 8 * len(header), *header)
