"""Records what other controllers report in their Hellos and Answers: newer epochs, member changes and processes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import NamedTuple

from dbaccessor.conf import Changes
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.network import handshake
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.state.identity import Epoch, Identity, controller_of, node_name

# A member connects twice a second. A process is forgotten after this many times `ask_seconds` without a call.
_CALL_EXPIRY_FACTOR = 6


class Call(NamedTuple):
    """The calls from one process of another member. `address` is the one that it advertises. Times are monotonic."""

    controller_id: str
    address: str
    has_node: bool
    first_at: float
    last_at: float


class PeerNews:
    """Receives every Hello from the proxy, and every Answer from the dialer. Read it on the worker's loop.

    The proxy's loop calls `on_member` with the Hello of each known controller that connects and is in this node's
    epoch. If an unknown one advertises an address, the worker's loop calls `on_stranger` with its id and that address.
    `wake` is called when the worker has to decide again.
    """

    def __init__(
        self,
        *,
        advertisement: Advertisement,
        dialer: Dialer,
        on_member: Callable[[Hello], None],
        on_stranger: Callable[[str, str], None],
        wake: Callable[[], None],
    ) -> None:
        # The newest epoch of this cluster that any controller has reported, if it is newer than this node's own.
        self.newer_epoch: Epoch | None = None
        # The ids of controllers in this node's epoch that have connected, although controller.conf has never listed
        # them.
        self.strangers: frozenset[str] = frozenset()
        # The member changes made by commands, as last reported by each controller (`dbaccessor.standalone.process`).
        self.changes: dict[str, Changes] = {}
        # The Dqlite id of this node when a member of another cluster last called it as one of its own, and the caller.
        self.claim: tuple[int, str] | None = None
        self._calls: dict[str, Call] = {}
        self._advertisement = advertisement
        self._dialer = dialer
        self._on_member = on_member
        self._on_stranger = on_stranger
        self._wake = wake
        self._loop = asyncio.get_running_loop()

    def recent_calls(self) -> dict[str, Call]:
        """Return the recent calls from listed members, by process token."""
        since = time.monotonic() - _CALL_EXPIRY_FACTOR * self._dialer.timing.ask_seconds
        self._calls = {process: call for process, call in self._calls.copy().items() if call.last_at > since}
        return self._calls.copy()

    def forget_epoch(self) -> None:
        """Clear `newer_epoch`. Call this when the node gets a new identity, to which it may not apply."""
        self.newer_epoch = None

    def record_answer(self, answer: Answer) -> None:
        """Record the epoch in another controller's response. Any thread may call this."""
        if not self._advertisement.is_foreign(answer):
            if answer.cluster_uuid == self._advertisement.cluster.name:
                self._record_changes(answer.controller_id, answer.changes)
            self._on_epoch(answer.cluster_uuid, answer.superseded or answer.epoch)

    def record_hello(self, hello: Hello) -> None:
        """Record a caller's Hello, on the proxy's loop. Wakes the worker only for a newer epoch or a new claim."""
        identity = self._advertisement.identity
        caller = node_name(hello.controller_id, hello.dqlite_id)
        is_ours = self._advertisement.cluster.includes(hello.cluster_uuid, hello.epoch, caller, hello.dropped)
        if hello.address and hello.process and (is_ours or not hello.cluster_uuid):
            self._record_call(hello)
        if identity is None:
            return
        if not is_ours:
            self._record_claim(hello, identity)
            return
        self._record_changes(hello.controller_id, hello.changes)
        if hello.controller_id in self._dialer.others():
            self._dialer.saw(hello.controller_id)
            # A removed member keeps calling, but may not be listening. The last member would wait for it forever.
            caller_change = hello.changes.members.get(hello.controller_id) if hello.changes is not None else None
            is_removed = caller_change is not None and caller_change.removed
            if hello.epoch == identity.epoch and hello.process not in self._dialer.barred and not is_removed:
                self._on_member(hello)
        elif hello.epoch == identity.epoch and hello.controller_id not in ("", identity.controller_id):
            self.strangers |= {hello.controller_id}
            if hello.address:
                self._loop.call_soon_threadsafe(self._on_stranger, hello.controller_id, hello.address)
        self._on_epoch(hello.cluster_uuid, hello.epoch)

    def _record_claim(self, hello: Hello, identity: Identity) -> None:
        """Record a caller from another cluster if that cluster has a member with this node's id or address.

        A mere poll is no claim, because the caller's list may have a typo.
        """
        # The proxy removes the address if the caller's authority is retired. Without TLS, it refuses other users.
        if not (hello.dqlite_id and hello.address):
            return
        changes = hello.changes.members if hello.changes is not None else {}
        is_added = any(
            member == identity.controller_id or self._dialer.book.is_same(change.address, self._dialer.address)
            for member, change in changes.items()
            if not change.removed
        )
        if is_added or (hello.purpose == "raft" and controller_of(hello.target) == identity.controller_id):
            is_new = self.claim is None
            self.claim = (identity.dqlite_id, hello.controller_id)
            if is_new:
                self._loop.call_soon_threadsafe(self._wake)

    def _record_call(self, hello: Hello) -> None:
        if hello.controller_id in self._dialer.others() and hello.process not in self._dialer.barred:
            now = time.monotonic()
            previous_call = self._calls.get(hello.process)
            first_at = previous_call.first_at if previous_call is not None else now
            self._calls[hello.process] = Call(hello.controller_id, hello.address, hello.dqlite_id != 0, first_at, now)

    def _record_changes(self, controller_id: str, changes: Changes | None) -> None:
        if controller_id and changes is not None and changes.members:  # A client has no id.
            self.changes[controller_id] = changes

    def _on_epoch(self, cluster_uuid: str, epoch: Epoch | None) -> None:
        """Record an epoch of this cluster if it is newer than the node's own. Any thread may call this."""
        identity = self._advertisement.identity
        if (
            identity is not None
            and cluster_uuid == identity.cluster_uuid
            and handshake.newer_epoch(identity.epoch, epoch)
        ):
            self._loop.call_soon_threadsafe(self._record_epoch, cluster_uuid, epoch)

    def _record_epoch(self, cluster_uuid: str, epoch: Epoch | None) -> None:
        """Record a newer epoch, and wake the worker. Its next step decides whether this node has to stop."""
        identity = self._advertisement.identity  # The identity may have changed since `_on_epoch` compared the epochs.
        if identity is None or identity.cluster_uuid != cluster_uuid:
            return
        if handshake.newer_epoch(self.newer_epoch or identity.epoch, epoch):
            self.newer_epoch = epoch
            self._wake()
