"""Hand-built bytes of the raft messages that one libdqlite node sends to another."""

from __future__ import annotations

import struct


def words(*values: int) -> bytes:
    return struct.pack(f"<{len(values)}Q", *values)


def request(kind: int, body: bytes) -> bytes:
    return struct.pack("<IBBH", len(body) // 8, kind, 0, 0) + body


def opening(dqlite_id: int, name: bytes = b"controller-1-8\0\0") -> bytes:
    """Return the protocol version and the request that switches the connection to Raft."""
    return words(1) + request(11, words(dqlite_id) + name)


def message(kind: int, header: bytes, payload: bytes = b"") -> bytes:
    return words(kind, len(header)) + header + payload


def append_entries(term: int, *sizes: int, after: int = 10) -> bytes:
    """Return an AppendEntries with entries of these sizes. The library overstates the header's length by one word."""
    described = b"".join(struct.pack("<QB3xI", term, 1, size) for size in sizes)
    header = words(term, after, term, 9, len(sizes)) + described + words(0)
    return message(1, header, b"x" * sum(sizes))


def heartbeat(term: int) -> bytes:
    """Return an AppendEntries without entries, including the surplus word."""
    return message(1, words(term, 10, term, 9, 0, 0))


def append_entries_result(term: int, rejected: int = 0) -> bytes:
    return message(2, words(term, rejected, 11, 1))


def request_vote(term: int, *, pre: bool, candidate: int = 8) -> bytes:
    return message(3, words(term, candidate, 10, 1, 2 * pre))


def request_vote_result(term: int) -> bytes:
    return message(4, words(term, 1, 0))


def install_snapshot(term: int, configuration: bytes, data: bytes) -> bytes:
    header = words(term, 10, term, 2, len(configuration)) + configuration + words(len(data))
    return message(5, header, data)


def timeout_now(term: int) -> bytes:
    return message(6, words(term, 10, term))
