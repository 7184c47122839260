"""Parses raft messages on their way to a node, to track terms and how much of its log a leader has sent.

A connection between two nodes begins like a client's. The CONNECT request indicates that raft's messages follow.
Without this request, only a client's requests follow.
Raft's messages go in one direction only, from the node that opened the connection.

The term in an *AppendEntries*, its result, or an *InstallSnapshot* is the sender's own term at that moment. In a
pre-vote, the sender asks about a term that it is not in yet. So a message about votes does not show the sender's term.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from dbaccessor.dqlite.protocol import wire

APPEND_ENTRIES, APPEND_ENTRIES_RESULT, REQUEST_VOTE, _REQUEST_VOTE_RESULT, INSTALL_SNAPSHOT, TIMEOUT_NOW = range(1, 7)
# The messages without a payload, and the known lengths of their headers.
_HEADER_ONLY: Final = {
    APPEND_ENTRIES_RESULT: (24, 32),
    REQUEST_VOTE: (32, 40),
    _REQUEST_VOTE_RESULT: (16, 24),
    TIMEOUT_NOW: (24,),
}

CONNECT = 11
_HEAD: Final = struct.Struct("<QQ")
# libdqlite closes the connection when a message has more payload than this.
MAX_PAYLOAD: Final = 500 << 20
# libdqlite's own limit. A leader sends all entries that a follower lacks in one message, with 16 bytes of header each.
_MAX_HEADER = 4 << 20

# The term and the index of the last entry in a log.
type LogEnd = tuple[int, int]


class UnknownMessage(ConnectionError):
    """The bytes are not a recognized raft message. They may come from a later version of libdqlite.

    The connection must be closed, because the proxy could not locate later messages.
    """


class Message(NamedTuple):
    """One raft message. `words` is its header, in words of 8 bytes. Depending on `kind`, the header begins with:

    - AppendEntries: the term, the index before the entries, its term, the commit index, the number of entries. Then
      come two words for each entry: its term, and its type (lower half) with its size (upper half).
    - AppendEntries' result: the term, the rejected index (0 if the entries were accepted), and the last stored index.
    - InstallSnapshot: the term, the last index, its term, the index of the configuration, its length in bytes. Then
      come the configuration, and the length of the snapshot.
    """

    kind: int
    words: tuple[int, ...]
    payload_bytes: int


# Consecutive chunks of a connection's bytes. A chunk that is a raft header is paired with its parsed message.
type Pieces = list[tuple[bytes | memoryview, Message | None]]


def join(pieces: Pieces) -> memoryview:
    return memoryview(b"".join([piece for piece, _ in pieces]))


def _read_message(kind: int, header: memoryview) -> Message:
    words = struct.unpack_from(f"<{len(header) // 8}Q", header)
    if len(header) in _HEADER_ONLY.get(kind, ()):
        return Message(kind, words, 0)
    # An AppendEntries header has five words, and two for each entry. Also accept the unused word that libdqlite adds.
    if kind == APPEND_ENTRIES and len(words) >= 5 and len(words) - 5 - 2 * words[4] in (0, 1):
        return Message(kind, words, sum(word >> 32 for word in words[6 : 5 + 2 * words[4] : 2]))
    if kind == INSTALL_SNAPSHOT and len(words) >= 6 and len(header) == 6 * 8 + words[4]:
        return Message(kind, words, int.from_bytes(header[5 * 8 + words[4] :][:8], "little"))
    raise UnknownMessage(f"a message of type {kind} has a header of {len(header)} bytes")


class Messages:
    """Splits the bytes that one node sends on a connection into messages.

    A connection has one such parser, and all its readers work on the resulting pieces. `rest` is how many payload bytes
    of the last message are still missing.
    """

    def __init__(self) -> None:
        self.rest = 0
        self._partial_header = bytearray()
        self._needed_bytes = 0  # The minimum length of that header.
        self._greeted = False
        self._is_raft = False

    def feed(self, data: memoryview) -> Pieces:
        """Return all bytes in order, except an incomplete header. The pieces are valid as long as `data` is.

        Raises UnknownMessage; do not call `feed` again after that.
        """
        if self._partial_header:
            self._partial_header += data
            if len(self._partial_header) < self._needed_bytes:
                return []
            data = memoryview(self._partial_header)
            self._partial_header = bytearray()
        pieces: Pieces = []
        while data:
            message = None
            if self.rest:
                size = min(self.rest, len(data))
                self.rest -= size
            elif self._is_raft:
                size, message = self._read_raft(data)
            else:
                size = self._read_request(data)
            if size > len(data):
                self._partial_header += data
                self._needed_bytes = size
                break
            pieces.append((data[:size], message))
            data = data[size:]
        return pieces

    def _read_request(self, data: memoryview) -> int:
        """Read the version or a request's header, if `data` has all of it. Return its length, which is one word."""
        size = wire.HEADER.size
        if len(data) < size:
            return size
        if self._greeted:
            words, request, _, _ = wire.HEADER.unpack_from(data)
            self.rest = 8 * words
            self._is_raft = request == CONNECT
        elif data[:size] != wire.HELLO:
            raise UnknownMessage(f"unsupported protocol version {int.from_bytes(data[:size], 'little')}")
        self._greeted = True
        return size

    def _read_raft(self, data: memoryview) -> tuple[int, Message | None]:
        """Return the header's length as far as it is known, and the message if `data` has the whole header."""
        if len(data) < _HEAD.size:
            return _HEAD.size, None
        kind, length = _HEAD.unpack_from(data)
        if not 8 <= length <= _MAX_HEADER:
            raise UnknownMessage(f"a message of type {kind} has a header of {length} bytes")
        size = _HEAD.size + length
        if len(data) < size:
            return size, None
        message = _read_message(kind, data[_HEAD.size : size])
        self.rest = message.payload_bytes
        return size, message


class Traffic:
    """Parses one raft connection, and reports each message as soon as its complete header has arrived.

    - `heard` gets the term of each AppendEntries, its result or InstallSnapshot, and whether the sender is the leader.
    - `followed` gets the term and the sender's last stored index, whenever it accepts entries or a heartbeat.
    - `on_message` gets every message.
    """

    def __init__(
        self,
        heard: Callable[[int, bool], None],
        followed: Callable[[int, int], None] = lambda _term, _index: None,
        on_message: Callable[[Message], None] = lambda _: None,
    ) -> None:
        self._on_message = on_message
        self._on_term = heard
        self._on_accepted = followed
        self._messages = Messages()
        self.too_large = False  # Whether a message was too large for the receiver.
        # The last entry in the newest message with entries, and the last entry in the message before that.
        self._log_end: LogEnd | None = None
        self._earlier_end: LogEnd | None = None

    @property
    def log_end(self) -> LogEnd | None:
        """Return the last entry in the receiver's log, None if this connection has carried no entries.

        After a snapshot, the result is None until new entries have passed. Heartbeats do not change the result, because
        they name the end of the leader's log, not of the receiver's.
        """
        return self._earlier_end if self._messages.rest else self._log_end

    def feed(self, data: memoryview) -> Pieces:
        """Parse the bytes like `Messages.feed`, and report the messages."""
        pieces = self._messages.feed(data)
        for _, message in pieces:
            if message is not None:
                self._report(message)
        return pieces

    def _report(self, message: Message) -> None:
        self._on_message(message)
        term, index, *_ = message.words
        self.too_large = self.too_large or message.payload_bytes > MAX_PAYLOAD
        if message.kind == APPEND_ENTRIES:
            self._on_term(term, True)
            if count := message.words[4]:
                self._earlier_end, self._log_end = self._log_end, (message.words[3 + 2 * count], index + count)
        elif message.kind == INSTALL_SNAPSHOT:
            self._on_term(term, True)
            self._earlier_end = self._log_end = None
        elif message.kind == APPEND_ENTRIES_RESULT:
            self._on_term(term, False)
            if not index:
                self._on_accepted(term, message.words[2])
