"""Tracks an upper bound on the local node's raft term, without asking the node.

All raft messages from other nodes pass through the proxy, which parses them. The bound is the newest term in these
messages and in the files that the node had when it started. In any later term, the node has acknowledged nothing, and
has committed nothing that needs another node's acknowledgement. libdqlite itself does not report its term. To confirm a
read, `dbaccessor.client.aio.leader_check` uses this bound instead of asking the voter's node, which saves two of three
thread wake-ups.

Another process requests the bound over a "terms" connection. Each byte from the client is a request. Each response is
the three numbers of a TermReport, as little-endian 64-bit integers.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
import struct
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple, cast

from dbaccessor.dqlite.raft.backlog import Backlog
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.dqlite.raft.progress import Progress
from dbaccessor.dqlite.raft.protocol import LogEnd, Message, Pieces, Traffic, UnknownMessage
from dbaccessor.dqlite.raft.read_index import Indexes
from dbaccessor.dqlite.raft.recent_entries import EntryCollector, RecentEntries
from dbaccessor.network.tls_stream import NOT_NOW, Stream, forget_failure
from dbaccessor.support import transports

log = logging.getLogger(__name__)

ANSWER: Final = struct.Struct("<3Q")
QUESTION = b"?"
# Read at most this many requests at a time. There are never more, because a client waits for each response.
_MAX_QUESTIONS = 64
# How long the status reports a message that could not be parsed.
_UNPARSED_SECONDS = 60.0


class TermReport(NamedTuple):
    """What a node knows about raft's terms. The node has acknowledged nothing in a term later than `newest`.

    `led` is the newest term in which a leader has sent the node a message. `leader` is this leader's Dqlite id, or 0.
    """

    newest: int
    leader: int = 0
    led: int = 0


class Terms:
    """The term information in the raft messages to one node. Create a new object before each start of the node.

    The proxy's thread updates this object, and any thread may read `report`. `report` is None until `begin` is called.
    If the node's files or its incoming messages cannot be parsed, it stays None permanently.
    """

    def __init__(self, dqlite_id: int, indexes: Indexes | None = None) -> None:
        self.dqlite_id = dqlite_id
        self.report: TermReport | None = None
        self._latest: TermReport | None = TermReport(0)
        self._has_begun = False
        self._followed_in = 0  # The newest term in which another node has followed this one.
        # Whether the node lacks so much of a leader's log that libdqlite cannot send the missing part.
        self.out_of_reach = False
        self.has_read_parts: Callable[[], bool] = bool  # Asks the node (`dbaccessor.member.transaction_limit`).
        # How many messages leaders have sent to the node.
        self.spoken = 0
        # The connection on which the leader of the newest term sent its last message. Only the proxy's thread uses it.
        self.leading: Listener | None = None
        self.progress = Progress()
        self.backlog = Backlog()
        self.following = Following()
        self.indexes = indexes or Indexes()
        self.recent_entries = RecentEntries()
        self._on_report: Callable[[TermReport | None], None] = lambda _: None
        self._lock = threading.Lock()
        self._unparsed: str | None = None
        self._unparsed_at = 0.0

    def begin(self, stored: int | None) -> None:
        """Make `report` available. `stored` is the newest term in the node's files at its start, None if unknown."""
        with self._lock:
            self._has_begun = True
            if stored is None or self._latest is None:
                self._latest = None
            else:
                self._latest = self._latest._replace(newest=max(stored, self._latest.newest))
            self._publish()
        if stored is None:
            log.warning(
                "cannot read the raft term from the node's files; reads confirmed by this node will need three round"
                " trips"
            )

    def end(self) -> None:
        """Set `report` to None permanently."""
        with self._lock:
            self._latest = None
            self._publish()

    @property
    def unparsed(self) -> str | None:
        """Return why a raft connection to or from the node was recently closed, or None if every message was parsed."""
        return self._unparsed if time.monotonic() - self._unparsed_at < _UNPARSED_SECONDS else None

    def record_unparsed(self, error: UnknownMessage) -> None:
        problem = f"this member is closing raft connections because it cannot parse their messages: {error}"
        if self.unparsed is None:  # The sender reconnects immediately, so most of these errors are repeats.
            log.error("%s", problem)
        self._unparsed = problem
        self._unparsed_at = time.monotonic()

    def watch(self, on_report: Callable[[TermReport | None], None]) -> None:
        """Replace the callback that receives `report`. It is called now, and before the node learns of each change."""
        with self._lock:
            self._on_report = on_report
            on_report(self.report)

    def _publish(self) -> None:
        self.report = self._latest
        self._on_report(self.report)

    def _record_term(self, sender: int, term: int, leads: bool) -> None:
        report = self._latest
        if report is None or (term <= report.newest and not (leads and term > report.led)):
            return
        with self._lock:
            if (report := self._latest) is not None:
                leadership = (sender, term) if leads and term > report.led else (report.leader, report.led)
                self._latest = TermReport(max(term, report.newest), *leadership)
                if self._has_begun:
                    self._publish()

    def _record_follower(self, term: int) -> None:
        if term > self._followed_in:
            self._followed_in = term
            log.info("other nodes are following this node in term %d", term)


class Listener:
    """Reads the bytes of one raft connection from `sender` before the node does. Use it on the proxy's thread."""

    def __init__(self, terms: Terms, sender: int) -> None:
        self.ended = False
        # The monotonic time at which data last arrived. If that was too long ago, `member.proxy.fast_election` sets
        # `silent`.
        self.heard_at = 0.0
        self.silent = False
        # Returns whether the proxy has stopped reading this connection, because the node is not accepting data.
        self.is_backed_up: Callable[[], bool] = lambda: False
        self._sender = sender
        self._terms = terms
        self._traffic = Traffic(self._record_message, self._record_stored, self._record_any)
        self._collector = EntryCollector(terms.recent_entries)

    @property
    def log_end(self) -> LogEnd | None:
        return self._traffic.log_end

    def __call__(self, data: memoryview) -> Pieces:
        self.heard_at = time.monotonic()
        self.silent = False
        try:
            pieces = self._traffic.feed(data)
        except UnknownMessage as error:
            # The sender may be a later version whose earlier messages were misread, so the records are invalid.
            self._terms.end()
            self._terms.record_unparsed(error)
            raise
        self._collector.feed(pieces)
        return pieces

    def end(self) -> bool:
        """Record that the connection has ended. Return whether it was the connection from the node's leader."""
        self.ended = True
        return self._terms.leading is self

    def _record_any(self, message: Message) -> None:
        self._terms.following.record_received(message)
        self._terms.backlog.record(message)
        self._terms.progress.record_received(self._sender, message)
        self._terms.indexes.record_received(message)

    def _record_stored(self, term: int, last_index: int) -> None:
        self._terms._record_follower(term)
        self._terms.progress.record_stored(self._sender, last_index)

    def _record_message(self, term: int, leads: bool) -> None:
        terms = self._terms
        terms._record_term(self._sender, term, leads)
        terms.spoken += leads
        terms.out_of_reach = terms.out_of_reach or self._traffic.too_large
        # Ignore a deposed leader, which may still send messages.
        if leads and terms._latest is not None and term == terms._latest.led:
            terms.leading = self


@dataclass(eq=False)
class TermServer:
    """Serves one client's requests for `terms`, on the proxy's loop. Ends when the node stops or restarts.

    `encode` produces a custom response in place of the TermReport.
    """

    stream: Stream
    terms: Terms
    current: Callable[[], Terms | None]
    encode: Callable[[TermReport], bytes] | None = None

    def __post_init__(self) -> None:
        self._finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def run(self) -> None:
        """Serve requests until the connection ends or the terms are no longer known. Then close the connection."""
        loop = asyncio.get_running_loop()
        fd = self.stream.socket.fileno()
        loop.add_reader(fd, self._respond)
        try:
            self._respond()  # `add_reader` does not fire for a request that the TLS layer has already buffered.
            await self._finished
        finally:
            loop.remove_reader(fd)
            self.stream.close()

    def _respond(self) -> None:
        if self._finished.done():
            return
        stream = self.stream.socket
        try:
            requests = stream.recv(_MAX_QUESTIONS)
        except NOT_NOW:
            return
        except OSError:
            forget_failure()
            requests = b""
        if not self._send_responses(len(requests)):
            self._finished.set_result(None)
        elif isinstance(stream, ssl.SSLSocket) and stream.pending():
            # `add_reader` does not fire for requests buffered by TLS. Schedule them, so that raft's messages go first.
            asyncio.get_running_loop().call_soon(self._respond)

    def _send_responses(self, count: int) -> bool:
        """Respond to this many requests. Return whether the connection may stay open."""
        report = self.terms.report
        if not count or report is None or self.current() is not self.terms:
            return False
        responses = (ANSWER.pack(*report) if self.encode is None else self.encode(report)) * count
        try:
            # If the responses do not fit into the socket's buffer, the client has stopped reading: disconnect it.
            return self.stream.socket.send(responses) == len(responses)
        except OSError:
            forget_failure()
            return False


class RemoteTerms(asyncio.BufferedProtocol):
    """Queries another controller's TermServer, one request at a time, over an established connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer  # Keep a reference, because a finalized StreamWriter closes its transport.
        self._transport = cast(asyncio.Transport, writer.transport)
        # One byte longer than a response, so that a surplus byte is detected.
        self._buffer = memoryview(bytearray(ANSWER.size + 1))
        self._received_bytes = 0
        self._on_answer: Callable[[TermReport | None], None] | None = None
        self._timeout: asyncio.TimerHandle | None = None
        self._transport.set_protocol(self)
        if reader.at_eof():
            self.close()

    def ask(self, on_answer: Callable[[TermReport | None], None], *, deadline_seconds: float) -> bool:
        """Send a request, and return whether it was sent. The event loop then calls `on_answer` once with the result.

        On timeout, `on_answer` is called with None, and the connection is closed. No request is sent if the connection
        is closed or another request is pending.
        """
        if self._on_answer is not None or self._transport.is_closing():
            return False
        self._on_answer = on_answer
        self._timeout = asyncio.get_running_loop().call_later(deadline_seconds, self.close)
        self._transport.write(QUESTION)
        return True

    def close(self) -> None:
        transports.abort(self._transport)
        self._deliver(None)

    # The methods that asyncio calls.

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer[self._received_bytes :]

    def buffer_updated(self, nbytes: int) -> None:
        self._received_bytes += nbytes
        if self._received_bytes < ANSWER.size:
            return
        if self._on_answer is None or self._received_bytes > ANSWER.size:
            self.close()
            return
        self._received_bytes = 0
        self._deliver(TermReport(*ANSWER.unpack_from(self._buffer)))

    def connection_lost(self, exc: Exception | None) -> None:
        self.close()

    def _deliver(self, report: TermReport | None) -> None:
        if self._timeout is not None:
            self._timeout.cancel()
        on_answer, self._on_answer = self._on_answer, None
        if on_answer is not None:
            on_answer(report)


@dataclass(frozen=True)
class LocalTerms:
    """Reports the terms of the node in this process, like RemoteTerms. `ask` calls `on_answer` before it returns."""

    terms: Terms
    current: Callable[[], Terms | None]

    def ask(self, on_answer: Callable[[TermReport | None], None], *, deadline_seconds: float) -> bool:
        report = self.terms.report
        if report is None or self.current() is not self.terms:
            return False
        on_answer(report)
        return True

    def close(self) -> None:
        """Do nothing: there is no connection."""
