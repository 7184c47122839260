"""Keeps what this controller tells others about itself, in each Hello of the dialer and each Answer of the proxy.

Also keeps the address book and the listener. After an address has changed, call `use_configuration` and `listen`. The
proxy's `facts`, and the dialer's `caller` and `book`, are always replaced as a whole, because other threads read them.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from dbaccessor import timing
from dbaccessor.conf import Changes, ControllerConf
from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft import guards
from dbaccessor.dqlite.raft.protocol import Message, UnknownMessage
from dbaccessor.member.policy import cluster_identity
from dbaccessor.member.proxy import fast_election, listener
from dbaccessor.member.proxy.listener import CannotListen
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.modes import Rule
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer, Hello, MembershipRequest, Outcome, Sighting, newer_epoch
from dbaccessor.network.raft_terms import Terms
from dbaccessor.network.tls import tls_contexts
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.state.identity import Epoch, Identity, node_name
from dbaccessor.support.text import host_port

log = logging.getLogger(__name__)

# Each restart of a member bars its previous process. A forgotten process that still runs is barred again.
_MAX_BARRED = 32
# A member calls twice a second. A process that has not called for this many `ask_seconds` is forgotten.
_CALL_ASKS = 6


class Call(NamedTuple):
    """The calls of one process of another member. `address` is the one that it names. Times are monotonic."""

    controller_id: str
    address: str
    has_node: bool
    first_at: float
    last_at: float


class Advertisement:
    """Owns this controller's identity, dialers and proxy. Use it on the worker's loop, unless a method says otherwise.

    The proxy's loop calls `on_request` to carry out a membership request, and `on_member` with the Hello of each
    known controller that connects and is in this node's epoch. `wake` is called when the worker has to decide again.
    `Proxy` describes the keyword arguments.
    """

    def __init__(
        self,
        on_request: Callable[[MembershipRequest], Awaitable[Outcome]],
        on_member: Callable[[Hello], None],
        wake: Callable[[], None],
        credentials: Path,
        *,
        terms: Callable[[], Terms | None] = lambda: None,
        data_dir: Path = Path(),
        on_refused: Callable[[str], None] = lambda _: None,
        raft_guards: guards.Guards = guards.NONE,
    ) -> None:
        self.identity: Identity | None = None
        self.cluster = cluster_identity.ClusterIdentity()
        self._nodes: tuple[str, ...] = ()
        # The newest epoch of this cluster that any controller has reported, if it is newer than this node's own.
        self.heard_epoch: Epoch | None = None
        # The ids of controllers in this node's epoch that have connected, although controller.conf never named them.
        self.strangers: frozenset[str] = frozenset()
        # What each controller has last told about the changes by commands (`dbaccessor.standalone.process`).
        self.heard: dict[str, Changes] = {}
        # Why the proxy does not listen on the configured address; None if it does.
        self.listen_problem: CannotListen | None = None
        self.dialer = dial.Dialer(dial.Caller(), dial.AddressBook(), timing.for_latency(), self._on_answer)
        self.dialer.process = secrets.token_hex(8)
        self._sightings: tuple[Sighting, ...] = ()
        self._calls: dict[str, Call] = {}
        early = fast_election.of_proven_library(self.dialer, native.load())
        self.proxy = Proxy(
            on_request,
            self._hello,
            terms=terms,
            data_dir=data_dir,
            on_refused=on_refused,
            fast_election=early,
            raft_guards=raft_guards,
        )
        self.proxy.admitted.dialer = self.dialer
        self.raft_dialer = RaftDialer(
            self.dialer,
            self.proxy.thread,
            lambda: functools.partial(self._sent, terms()),
            self._stored_by,
            self._record_unparsed,
            raft_guards,
        )
        self.proxy.thread.background.append(lambda: raft_guards.watch(self._asked, lambda: self.dialer.timing))
        if early is not None:
            self.proxy.thread.background.append(lambda: early.watch(terms))
        self._listens_for = ""
        self._terms = terms
        self._credentials = credentials
        self._conf: ControllerConf | None = None
        self._on_member = on_member
        self._wake = wake
        self._loop = asyncio.get_running_loop()

    def become(self, identity: Identity | None) -> None:
        """Use this identity from now on. Call `publish` afterwards."""
        self.identity = identity
        self.dialer.hides_epoch = identity is not None and identity.tentative is not None
        self.heard_epoch = None
        self.cluster = cluster_identity.of(self._conf, identity, self._nodes)
        self._update_caller()

    def use_configuration(
        self, conf: ControllerConf | None, earlier: Mapping[str, str], nodes: Iterable[str] = ()
    ) -> None:
        """Use this configuration. `earlier` has the last known addresses, also of controllers that `conf` omits.

        `nodes` are the raft names of the members that this node remembers.
        """
        self._conf, self._nodes = conf, tuple(nodes)
        self.cluster = cluster_identity.of(conf, self.identity, self._nodes)
        self.proxy.departed = frozenset(conf.departed if conf is not None else ())
        self.dialer.keyring = self.proxy.keyring = self._keyring(conf)
        if conf is not None and conf.has_rule(Rule.FOLLOW_MOVED_MEMBERS):
            self.dialer.address = conf.local_address or ""
        else:
            self.dialer.address = ""
        if conf is None:
            self.dialer.book = dial.AddressBook(addresses=earlier)
        else:
            self.dialer.book = dial.AddressBook(conf.dqlite_port, {**earlier, **conf.db_bind_addresses})
            self.proxy.applications.addresses = {
                member: host_port.with_port(address, conf.dqlite_port)
                for member, address in conf.db_bind_addresses.items()
            }
        self._update_caller()

    def use_latency(self, latency_ms: int) -> None:
        self.dialer.timing = timing.for_latency(latency_ms)
        self.proxy.admitted.stretch = timing.stretch(latency_ms)

    def publish(self, state: Answer) -> None:
        """From now on, answer other controllers with this state of the local node, and with the present identity."""
        conf = self._conf
        identity = self.identity
        if identity is None:
            # Files without an identity may be this cluster's. Then no other node may continue as if they were gone.
            held = conf.cluster_uuid if conf is not None and conf.bootstrapped and state.holds_data else ""
            state = Answer(accepted=True, cluster_uuid=held, holds_data=bool(held), gave_up_data=state.gave_up_data)
        elif identity.tentative is not None:
            state = Answer(
                accepted=True,
                cluster_uuid=identity.cluster_uuid,
                holds_data=state.holds_data,
                dropped=state.dropped,
                version=state.version,
                tentative_epoch=identity.epoch if state.holds_data and not identity.tentative.objection else None,
                backup=identity.backup,
            )
        else:
            state = msgspec.structs.replace(
                state,
                cluster_uuid=identity.cluster_uuid,
                epoch=identity.epoch,
                dqlite_id=identity.dqlite_id,
                name=identity.name,
                superseded=identity.superseded,
                backup=identity.backup,
            )
        if conf is not None:
            state = msgspec.structs.replace(
                state,
                controller_id=conf.controller_id,
                generation=conf.generation,
                failure_domain=conf.failure_domain,
                changes=conf.changes,
                address=conf.local_address or "",
            )
        dialer = self.dialer
        state = msgspec.structs.replace(state, process=dialer.process, sightings=self._sightings, barred=dialer.barred)
        self.proxy.facts, self.dialer.dropped, self.dialer.changes = state, state.dropped, state.changes
        self._update_caller()

    def tell(self, sightings: Iterable[Sighting]) -> None:
        """Answer with these at once: a member that returns waits for them, and the worker's step may be a long one."""
        self._sightings = tuple(sightings)
        self.proxy.facts = msgspec.structs.replace(self.proxy.facts, sightings=self._sightings)

    def recent_calls(self) -> dict[str, Call]:
        """Return the processes of listed members that have called lately, by their tokens."""
        since = time.monotonic() - _CALL_ASKS * self.dialer.timing.ask_seconds
        self._calls = {process: call for process, call in self._calls.copy().items() if call.last_at > since}
        return self._calls.copy()

    async def bar(self, process: str) -> None:
        """Close the node's connections with this process of another member, and refuse new ones."""
        if process in self.dialer.barred:
            return
        self.dialer.barred = (*self.dialer.barred, process)[-_MAX_BARRED:]
        self.proxy.facts = msgspec.structs.replace(self.proxy.facts, barred=self.dialer.barred)

        async def close() -> None:
            incoming = {task: guest.hello.process for task, guest in self.proxy.admitted.guests.items()}
            for task, other in (incoming | self.raft_dialer.processes).items():
                if other == process:
                    task.cancel()

        await self.proxy.thread.call(close())

    def is_foreign(self, answer: Answer) -> bool:
        """Return whether the answer comes from another cluster with the same name. Any thread may call this."""
        own = self.cluster
        named_alike = bool(own.name) and answer.cluster_uuid == own.name
        return named_alike and not own.includes(answer.cluster_uuid, answer.epoch, answer.name, answer.dropped)

    def targets(self) -> dict[str, str]:
        """Return the id and address of every controller that was ever known, except this one."""
        me = self.dialer.caller.controller_id
        return {i: a for i, a in self.dialer.book.addresses.items() if i != me}

    @property
    def certified(self) -> bool:
        """Return whether this controller can open connections: it has a valid certificate, or TLS is off."""
        keyring = self.dialer.keyring
        try:
            return keyring is None or keyring.current() is not None
        except BadCredentials:
            return False

    @property
    def unreachable(self) -> bool:
        """Return whether this controller cannot listen on its address, or has no valid certificate.

        Other controllers can then seem silent, although they run.
        """
        return self.listen_problem is not None or not self.certified

    async def listen(self) -> None:
        """Listen on the configured address. If that fails, `listen_problem` says why.

        After a failure, the proxy keeps listening on the previous address, unless that address now belongs to another
        controller. Without a certificate, this method does nothing.
        """
        conf = self._conf
        if conf is None or (address := conf.listen_address) is None or not self.certified:
            return
        own = host_port.split(address, conf.dqlite_port)
        before = self.proxy.listening
        if before not in (None, own) and before in (host_port.split(a, conf.dqlite_port) for a in conf.others.values()):
            await self.proxy.stop_listening()
        try:
            await self._listen(address, conf)
            self.listen_problem = None
        except CannotListen as error:
            if str(self.listen_problem) != str(error):
                log.error("%s", error)
            self.listen_problem = error

    async def _listen(self, address: str, conf: ControllerConf) -> None:
        try:
            ips = listener.local_ips(address, local_only=conf.tls == "off")
        except listener.UnusableName:
            if self.proxy.listening is None or address != self._listens_for:
                raise
            # Kubernetes withdraws the name of a pod that is not ready. The listener is still good.
            listener.check_address(*self.proxy.listening)
            return
        wanted = ips[0], host_port.split(address, conf.dqlite_port)[1]
        if self._blocks(wanted):
            await self.proxy.stop_listening()
        await self.proxy.listen(*wanted, *ips[1:])
        self._listens_for = address
        if conf.listen is None and conf.tls != "off" and not self.proxy.facts.running:
            listener.check_reachable(address, ips, conf.others.values())

    def _blocks(self, wanted: tuple[str, int]) -> bool:
        """Return whether the present listener is in the way of a new one, because one of them has all addresses."""
        before = self.proxy.listening
        if before is None or before == wanted or before[1] != wanted[1]:
            return False
        return any(host_port.HostPort(ip).is_wildcard for ip, _ in (before, wanted))

    def _keyring(self, conf: ControllerConf | None) -> tls_contexts.Keyring | None:
        """Return the certificates, None if TLS is off. Keep the existing ones, unless the controller id is new."""
        if conf is None or conf.tls == "off":
            return None
        before = self.dialer.keyring
        if before is not None and before.controller_id == conf.controller_id:
            return before
        return tls_contexts.Keyring(self._credentials, conf.controller_id)

    def _update_caller(self) -> None:
        me = self.identity
        configured = self._conf.controller_id if self._conf is not None else ""
        # Beside another controller's data, call under the configured id: the certificate allows no other.
        if me is None or (configured not in ("", me.controller_id) and not self.proxy.facts.running):
            caller = dial.Caller(controller_id=configured)
        else:
            caller = dial.Caller(me.cluster_uuid, me.epoch, me.controller_id, me.dqlite_id)
        if caller != self.dialer.caller:
            self.dialer.caller = caller

    def _asked(self) -> tuple[int, int] | None:
        terms = self._terms()
        return (terms.dqlite_id, terms.asked_in) if terms is not None and terms.asked_in else None

    def _stored_by(self, follower: int) -> int:
        terms = self._terms()
        acknowledged = None if terms is None else terms.progress.stored.get(follower)
        return 0 if acknowledged is None else acknowledged.last_index

    def _record_unparsed(self, error: UnknownMessage) -> None:
        if (terms := self._terms()) is not None:
            terms.record_unparsed(error)

    def _sent(self, terms: Terms | None, message: Message) -> None:
        """Take note of a raft message from the node before it is forwarded.

        `terms` are those of the run that has opened the connection: a late message must not count for the next run.
        """
        if terms is not None:
            terms.progress.record_sent(message)
            terms.following.record_sent(message)
            terms.indexes.record_sent(message)

    def _on_answer(self, answer: Answer) -> None:
        """Take note of the epoch in another controller's answer. Any thread may call this."""
        if not self.is_foreign(answer):
            if answer.cluster_uuid == self.cluster.name:
                self._hear(answer.controller_id, answer.changes)
            self._on_epoch(answer.cluster_uuid, answer.superseded or answer.epoch)

    def _hello(self, hello: Hello) -> None:
        """Take note of a caller's Hello, on the proxy's loop. Wakes the worker only if it names a newer epoch."""
        identity = self.identity
        caller = node_name(hello.controller_id, hello.dqlite_id)
        is_ours = self.cluster.includes(hello.cluster_uuid, hello.epoch, caller, hello.dropped)
        if hello.address and hello.process and (is_ours or not hello.cluster_uuid):
            self._record_call(hello)
        if identity is None or not is_ours:
            return
        self._hear(hello.controller_id, hello.changes)
        if hello.controller_id in self.targets():
            self.dialer.saw(hello.controller_id)
            # A removed member keeps calling, but need not listen. The last member would wait forever for its answer.
            own = hello.changes.members.get(hello.controller_id) if hello.changes is not None else None
            is_removed = own is not None and own.removed
            if hello.epoch == identity.epoch and hello.process not in self.dialer.barred and not is_removed:
                self._on_member(hello)
        elif hello.epoch == identity.epoch and hello.controller_id not in ("", identity.controller_id):
            self.strangers |= {hello.controller_id}
        self._on_epoch(hello.cluster_uuid, hello.epoch)

    def _record_call(self, hello: Hello) -> None:
        if hello.controller_id in self.targets() and hello.process not in self.dialer.barred:
            now = time.monotonic()
            before = self._calls.get(hello.process)
            first_at = before.first_at if before is not None else now
            self._calls[hello.process] = Call(hello.controller_id, hello.address, hello.dqlite_id != 0, first_at, now)

    def _hear(self, controller_id: str, changes: Changes | None) -> None:
        if controller_id and changes is not None and changes.members:  # A client has no id.
            self.heard[controller_id] = changes

    def _on_epoch(self, cluster_uuid: str, epoch: Epoch | None) -> None:
        """Take note of an epoch of this cluster if it is newer than the node's own. Any thread may call this."""
        identity = self.identity
        if identity is not None and cluster_uuid == identity.cluster_uuid and newer_epoch(identity.epoch, epoch):
            self._loop.call_soon_threadsafe(self._record_epoch, cluster_uuid, epoch)

    def _record_epoch(self, cluster_uuid: str, epoch: Epoch | None) -> None:
        """Record a newer epoch, and wake the worker. Its next step decides whether this node has to stop."""
        own = self.identity  # The identity may have changed since `_on_epoch` compared the epochs.
        if own is None or own.cluster_uuid != cluster_uuid:
            return
        if newer_epoch(self.heard_epoch or own.epoch, epoch):
            self.heard_epoch = epoch
            self._wake()
