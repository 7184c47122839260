"""Opens connections to other nodes for raft, and closes them if the other side is silent.

Dqlite calls `connect`, but does not support TLS. It is therefore given one end of a socket pair, and the proxy's thread
relays bytes between the other end and the network.
"""

from __future__ import annotations

import asyncio
import functools
import socket
import threading
import time
from collections.abc import Callable
from typing import Final

import msgspec

from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.raft.entries import LastEntry
from dbaccessor.dqlite.raft.protocol import Message, UnknownMessage
from dbaccessor.dqlite.workarounds.dead_links import DeadLinks
from dbaccessor.dqlite.workarounds.raft_repeats import Repeats
from dbaccessor.member.proxy.proxy_thread import ProxyThread
from dbaccessor.member.proxy.pump import Pump
from dbaccessor.network import dial, handshake
from dbaccessor.network.dial import Dialer, DialError, RefusedByPeer
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.network.tls_stream import Stream
from dbaccessor.state.identity import controller_of
from dbaccessor.support import compatible_versions, transports

# The pause between connection attempts to a peer that was still reachable a moment ago.
_PERSIST_PAUSE_SECONDS: Final = 0.05
# The pause between attempts while the peer responds but its node is still starting, which takes seconds with many
# databases. If we gave up, libdqlite would wait a second before it retries, and leave that node without a leader.
_STARTING_PAUSE_SECONDS: Final = 0.1
# Drop a leader's repeats of a large message for this fraction of the longest election timeout. That equals half of the
# shortest election timeout, so the follower still hears from its leader in time.
_REPEAT_PAUSE_FRACTION: Final = 1 / 4


class RaftDialer:
    """Opens raft connections using `dialer`'s addresses, identity and certificates. Create it before `thread` starts.

    `watch` is called for each new connection, and returns a callback that receives, on that thread, each message that
    the node sends on it. `stored` returns the last index that the node with a given Dqlite id has acknowledged, or 0.
    `on_unparsed` is called when a connection is closed because the node sent an unknown message.
    """

    def __init__(
        self,
        dialer: Dialer,
        thread: ProxyThread,
        watch: Callable[[], Callable[[Message], None]],
        stored: Callable[[int], int] = lambda _: 0,
        on_unparsed: Callable[[UnknownMessage], None] = lambda _: None,
    ) -> None:
        self._on_unparsed = on_unparsed
        self._stored = stored
        self.dialer = dialer
        self._watch = watch
        self._thread = thread
        self._closing = threading.Event()
        # `Advertisement` replaces these two.
        self.restarts: tuple[LastEntry, ...] = ()
        self.has_parts = False
        self.dead_links = DeadLinks()
        # The process at the other end of each open connection. Only the proxy's thread may use this.
        self.processes: dict[asyncio.Task[None], str] = {}
        thread.optional.append(self.dead_links.watch)

    def stop(self) -> None:
        """Disable retries in `connect` until `resume` is called."""
        self._closing.set()

    def resume(self) -> None:
        """Enable retries again after `stop`."""
        self._closing.clear()

    def connect(self, name: str) -> int:
        """Return a connected, blocking file descriptor to the node `name`. Raises DialError.

        This blocks, so call it on a thread without an event loop. A failed attempt is retried if the peer was reached a
        moment ago, or if its node is starting. libdqlite itself would retry only after a second, which is longer than
        the shortest election timeout.
        """
        dialer = self.dialer
        started_at = time.monotonic()
        while True:
            try:
                return self._connect_once(name)
            except DialError as error:
                if isinstance(error, RefusedByPeer):
                    should_retry = dialer.caller.awaits(name, error.answer)
                    limit_seconds = dialer.timing.starting_seconds
                    pause_seconds = _STARTING_PAUSE_SECONDS
                else:
                    should_retry = dialer.seen_seconds_ago(controller_of(name)) < dialer.timing.seen_seconds
                    limit_seconds = dialer.timing.persist_seconds
                    pause_seconds = _PERSIST_PAUSE_SECONDS
                if (
                    not should_retry
                    or time.monotonic() - started_at > limit_seconds
                    or self._closing.wait(pause_seconds)
                ):
                    raise

    def _connect_once(self, name: str) -> int:
        book = self.dialer.book
        address = book.addresses.get(controller_of(name))
        if address is None:
            raise DialError(f"no address is known for member {controller_of(name)}")
        try:
            limit_seconds = 2 * self.dialer.connect_seconds
            return self._thread.wait_for(self._open(name, address), limit_seconds).detach()
        except (OSError, EOFError, BadCredentials) as error:
            if isinstance(error, DialError):
                raise
            raise DialError(f"{name} at {book.describe(address)}: {dial.describe(error)}") from error

    async def _open(self, name: str, address: str) -> socket.socket:
        """Return a blocking socket that leads to the node `name`. Runs on the proxy's thread."""
        dialer = self.dialer
        peer = None
        on_message = self._watch()
        contexts = dialer.keyring.current() if dialer.keyring is not None else None
        tcp_socket, endpoint = await dialer.connect(address, dialer.timing.reach_seconds)
        stream = Stream(tcp_socket)
        try:
            async with asyncio.timeout(dialer.connect_seconds):
                if contexts is not None:
                    await stream.secure(contexts.client, server_side=False)
                    peer = contexts.identify(stream.socket)
                    handshake.check_peer(peer, controller_of(name))
                hello = msgspec.structs.replace(dialer.caller.hello("raft", target=name), restarts=self.restarts)
                await stream.write(dialer.encode(hello))
                header = await stream.read_exactly(handshake.HEADER.size)
                body = await stream.read_exactly(handshake.body_length(header))
            answer = dialer.check_answer(hello, body, stream.socket, peer)
            if self.has_parts and not compatible_versions.reads_parts(answer.version):
                raise DialError(f"member {answer.controller_id} {compatible_versions.lacks_parts(answer.version)}")
            # Otherwise the kernel would keep sending a dead leader's buffered data, which counts as its heartbeats.
            transports.reset_on_close(stream.socket, enabled=True)
        except BaseException:
            endpoint.avoid()
            stream.close()
            raise
        dialer.saw(controller_of(name))
        ours, theirs = local_node.socket_pair()
        repeats = Repeats(
            _REPEAT_PAUSE_FRACTION * dialer.timing.election_seconds,
            dialer.timing.lag_seconds,
            on_message=on_message,
            stored=lambda: self._stored(answer.dqlite_id),
        )
        pump = Pump(stream, ours, node=False, filter_outgoing=functools.partial(self._guard, stream, repeats))
        task = self._thread.start_connection_task(pump.run(), pump.close)
        self.processes[task] = answer.process
        task.add_done_callback(self.processes.pop)
        self.dead_links.add(stream.socket, task.cancel)
        return theirs

    def _guard(self, stream: Stream, repeats: Repeats, data: memoryview) -> memoryview:
        try:
            return protocol.join(repeats.without(data))
        except OSError as error:
            # The node is still running. Deliver what was forwarded, or a large entry might never cross a slow link.
            transports.reset_on_close(stream.socket, enabled=False)
            if isinstance(error, UnknownMessage):
                self._on_unparsed(error)
            raise
