"""Connects to the leader: MemberConnector for the controllers themselves, OutsideConnector for other programs.

All databases of a process share one connector, and therefore one leader search. The search polls all controllers at
short intervals, because long ones would make a failover much slower. If each database ran its own search, the extra
requests would slow down the election. The search keeps its connections open, because a new TLS connection costs both
sides a hundred times as much as a request. For the same reason, `to_member` reuses them.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping

from dbaccessor import errors, timing
from dbaccessor.client import retry
from dbaccessor.client.write_window import ExtraConnectionRefused
from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network import peer_version
from dbaccessor.network.dial import (
    AddressBook,
    Caller,
    Conversation,
    Dialer,
    DialError,
    Distrusted,
    RefusedByPeer,
    UnknownAuthority,
    Unsupported,
)
from dbaccessor.network.handshake import Answer
from dbaccessor.network.raft_terms import LocalTerms, RemoteTerms, Terms
from dbaccessor.network.tls import tls_contexts
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.state.hint_socket import Question
from dbaccessor.state.identity import Epoch, controller_of, dqlite_id_of
from dbaccessor.status import Stall
from dbaccessor.support import compatible_versions
from dbaccessor.support.text import spelling
from dbaccessor.timing import STALL_REPORT_SECONDS

_OWN_SECONDS = 0.2
_OTHER_CLUSTER = "belongs to another cluster or epoch"
# The pause between polling rounds. It grows, because an election that is already slow may take much longer.
_PAUSE_SECONDS = 0.02
_PAUSE_GROWTH = 1.05
_MAX_PAUSE_SECONDS = 1.0
# With TLS, a search's connections stay open for this long afterwards. Every slow request starts a search, and a new
# handshake with every controller each time would slow the leader down further.
_LINGER_SECONDS = 2.0


class UnsupportedLeader(errors.Refused):
    """The leader runs a release that is too old, so waiting does not help."""


class MemberRemoved(errors.Refused):
    """The leader rejects a program because the member whose certificate it uses was removed from the cluster."""


class Connector:
    """Connects to the leader and other members. Subclasses decide which addresses to ask and which answers count."""

    _OWN_POLLS_PER_PAUSE = 1

    def __init__(self, dialer: Dialer) -> None:
        # The Raft names of former leaders that have stopped responding. A `Pool` does not reuse connections to them.
        self.silent_nodes: set[str] = set()
        self._dialer = dialer
        self._searches = 0
        # The running `_ask` tasks, by the address that they ask. The key "" holds the `_keep_asking` task.
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._conversations: dict[str, Conversation] = {}
        self._lingering: asyncio.Task[None] | None = None
        self._problems: dict[str, str] = {}
        self._is_authority_rejected = False
        self._is_certificate_rejected = False  # For a reason other than its authority.
        # The duration of the last reported stall, and the monotonic time at which that report expires.
        self._stall_report = (0, 0.0)
        # This future resolves to the leader's Raft name as soon as a controller reports one.
        self._next_report: asyncio.Future[str]

    def _addresses_to_ask(self) -> Iterable[str]:
        raise NotImplementedError

    def _objection(self, answer: Answer) -> str | None:
        """Return why a controller's answer must be ignored, or None if it is acceptable."""
        raise NotImplementedError

    def _record(self, conversation: Conversation, answer: Answer | None) -> None:
        """Record the outcome of a request. `answer` is None if there was no response, or if it must be ignored."""

    def _is_outdated(self, address: str) -> bool:
        """Return whether the members no longer list this address. Error messages mention such addresses last."""
        return False

    def raise_if_final(self, error: Exception) -> None:
        """Raise Refused if this failure to connect to the leader means that waiting does not help."""
        if isinstance(error, Unsupported):
            raise UnsupportedLeader(str(error)) from error

    async def _ask_own(self) -> str:
        """Return the leader's Raft name if the local member knows it, in which case no other is asked, or else ""."""
        return ""

    async def to_leader(self, *, deadline: float) -> Connection:
        """Return a new connection to the leader. Raises NotReady if none is reached by `deadline` (event loop time).

        Raises UnsupportedLeader or MemberRemoved.
        """
        failed_name = reason = ""
        with self._searching():
            while name := await self._next_leader(deadline):
                try:
                    return await self._dial_leader(name, self.to_member(name, deadline=deadline))
                except (OSError, errors.DbAccessorError) as error:
                    self.raise_if_final(error)
                    # The deadline cuts the last attempt short, which must not hide this leader's earlier error.
                    if name != failed_name or retry.left(deadline):
                        failed_name, reason = name, str(error)
            raise self._no_leader(reason)

    async def extra_to_leader(self, *, deadline: float) -> Connection:
        """Make one attempt to open an optional extra connection. Raises ExtraConnectionRefused or NotReady."""
        with self._searching():
            name = await self.find_leader(deadline=deadline)
            try:
                return await self._dial_leader(name, self._connect(name, deadline, is_extra=True))
            except RefusedByPeer as error:
                raise ExtraConnectionRefused(str(error)) from error
            except OSError as error:
                raise self._no_leader(str(error)) from error

    async def find_leader(self, *, deadline: float) -> str:
        """Like `leader_name`, but raise NotReady with the reasons if the deadline passes."""
        with self._searching():
            if name := await self._next_leader(deadline):
                return name
            raise self._no_leader()

    def _no_leader(self, reason: str = "") -> errors.NotReady:
        if not reason:
            ranked = sorted((self._is_outdated(address), text) for address, text in self._problems.items() if text)
            problems = "; ".join(f"no longer listed: {text}" if outdated else text for outdated, text in ranked)
            reason = self._explain(problems)
        return errors.NotReady(f"no leader could be reached: {reason}")

    def _explain(self, problems: str) -> str:
        """Return why the search found no leader. `problems` describes what went wrong at each address."""
        if not self._problems:
            return "the timeout expired before any member could be asked"
        if responding := ", ".join(sorted(address for address, problem in self._problems.items() if not problem)):
            summary = f"no member is the leader, so the cluster may have no quorum; responding: {responding}"
        else:
            summary = "no member is the leader"
        return f"{summary} ({problems})" if problems else summary

    async def leader_name(self, *, deadline: float) -> str:
        """Return the leader's Raft name as soon as any controller reports it, or "" if none does by the deadline."""
        with self._searching():
            return await self._next_leader(deadline)

    async def _next_leader(self, deadline: float) -> str:
        """Wait for the next report of a leader. Return "" at the deadline. Call this inside a `_searching` block."""
        report, polling_task = self._next_report, self._tasks[""]
        await asyncio.wait((report, polling_task), timeout=retry.left(deadline), return_when=asyncio.FIRST_COMPLETED)
        if polling_task.done():
            polling_task.result()
        return report.result() if report.done() else ""

    async def _dial_leader(self, name: str, dial: Coroutine[None, None, Connection]) -> Connection:
        """Connect to the leader `name`. Give up once another leader is reported, because `name` may never answer."""
        dial_task = asyncio.create_task(dial)
        try:
            while not dial_task.done():
                report = self._next_report
                await asyncio.wait((dial_task, report), return_when=asyncio.FIRST_COMPLETED)
                if not dial_task.done() and report.result() != name:
                    raise errors.NotReady(f"{name} is no longer the leader")
            return dial_task.result()
        except BaseException:
            if not dial_task.cancel() and not dial_task.cancelled() and dial_task.exception() is None:
                dial_task.result().close()
            raise

    @contextlib.contextmanager
    def _searching(self) -> Iterator[None]:
        self._searches += 1
        if self._searches == 1:
            loop = asyncio.get_running_loop()
            linger_task, self._lingering = self._lingering, None
            if linger_task is not None:
                linger_task.cancel()
            self._next_report = loop.create_future()
            self._problems = {}
            self._is_authority_rejected = False
            self._is_certificate_rejected = False
            self._tasks = {"": loop.create_task(self._keep_asking())}
        may_linger = self._dialer.keyring is not None
        try:
            yield
        except asyncio.CancelledError:
            may_linger = False  # The loop may be ending.
            raise
        finally:
            self._searches -= 1
            if not self._searches:
                for task in self._tasks.values():
                    task.cancel()
                if not may_linger:
                    self.hang_up()
                elif self._conversations:
                    # A task, not a timer, because `asyncio.run` cancels it before the loop closes.
                    self._lingering = asyncio.ensure_future(asyncio.sleep(_LINGER_SECONDS))
                    self._lingering.add_done_callback(lambda done: self.hang_up() if done is self._lingering else None)

    def hang_up(self) -> None:
        """Close the connections that the last search left open. The connector remains usable."""
        if not self._searches:
            linger_task, self._lingering = self._lingering, None
            if linger_task is not None:
                linger_task.cancel()
            while self._conversations:
                self._conversations.popitem()[1].close()

    async def _keep_asking(self) -> None:
        """Poll all controllers without waiting for the slowest, because the old leader may never respond."""
        loop = asyncio.get_running_loop()
        due, pause = loop.time(), _PAUSE_SECONDS
        while True:
            if name := await self._ask_own():
                self._notify(name)
            elif loop.time() >= due:
                for address in self._addresses_to_ask():
                    if address not in self._tasks:
                        self._tasks[address] = loop.create_task(self._ask(address))
                if self._tasks.keys() == {""} and not self._problems:
                    self._problems[""] = "no addresses are known"
                due = loop.time() + pause
                pause = min(_PAUSE_GROWTH * pause, _MAX_PAUSE_SECONDS)
            await asyncio.sleep(pause / self._OWN_POLLS_PER_PAUSE)

    async def _ask(self, address: str) -> None:
        conversation = self._conversations.setdefault(address, Conversation(self._dialer, address, patient=True))
        self._problems.pop("", None)
        self._problems.setdefault(address, f"{address} has not responded yet")
        try:
            answer = await conversation.ask()
            objection = self._objection(answer)
            self._problems[address] = f"member {answer.controller_id or address} {objection}" if objection else ""
            if answer.ailing and not objection:
                self._problems[address] = f"{address}: {answer.ailing}"
            self._record(conversation, None if objection else answer)
            if (answer.stall is not None or answer.leading) and not objection:
                self._record_stall(answer.stall)
            if answer.leading and not objection:
                self._notify(answer.name)
        except DialError as error:
            self._problems[address] = str(error)
            self._is_authority_rejected |= isinstance(error, UnknownAuthority)
            self._is_certificate_rejected |= type(error) is Distrusted
            self._record(conversation, None)
        del self._tasks[address]

    def _record_stall(self, stall: Stall | None) -> None:
        self._stall_report = (0 if stall is None else stall.seconds, time.monotonic() + STALL_REPORT_SECONDS)

    def _notify(self, name: str) -> None:
        report, self._next_report = self._next_report, asyncio.get_running_loop().create_future()
        report.set_result(name)

    @property
    def identity(self) -> object:
        """Return the cluster, epoch and ids that this process dials with. If they change, discard older connections."""
        return self._dialer.caller

    @property
    def dialer(self) -> Dialer:
        return self._dialer

    @property
    def report_lag_seconds(self) -> float:
        """Return how long `leader_name` may keep reporting a leader that has stopped responding."""
        return 0.0

    @property
    def stalled_seconds(self) -> int:
        """Return how long commits have been stalled, or 0 if no stall is known. Any thread may call this.

        This sends no request, because a slow call already keeps asking the members who the leader is.
        """
        seconds, expires_at = self._stall_report
        return seconds if time.monotonic() < expires_at else 0

    @property
    def known_controllers(self) -> int:
        return len(self._dialer.book.addresses)

    @property
    def own_name(self) -> str:
        return self._dialer.caller.name

    async def to_member(self, name: str, *, deadline: float) -> Connection:
        """Return a new connection to the node with this Raft name. Raises DialError or NotReady."""
        return await self._connect(name, deadline, is_extra=False)

    async def _connect(self, name: str, deadline: float, *, is_extra: bool) -> Connection:
        caller_identity, limit_seconds = self._dialer.caller, min(retry.left(deadline), 1.0)
        # For an application, the leader checks whether it has room for an extra connection only at the first Hello.
        reuse = None if is_extra else self._conversation_with(name)
        async with retry.in_time(deadline, f"{name} could not be reached in time"):
            reader, writer = await self._dialer.open_client(name, is_extra, reuse)
        return Connection(reader, writer, deadline_seconds=limit_seconds, name=name, caller_identity=caller_identity)

    async def to_terms(self, name: str, *, deadline: float) -> LocalTerms | RemoteTerms:
        """Return a connection for requesting the Raft terms of node `name`. Raises DialError or NotReady."""
        async with retry.in_time(deadline, f"{name} could not be reached in time"):
            return RemoteTerms(*await self._dialer.open_stream(name, "terms", reuse=self._conversation_with(name)))

    def _conversation_with(self, name: str) -> Conversation | None:
        return self._conversations.get(self._dialer.book.addresses.get(controller_of(name), ""))


class MemberConnector(Connector):
    """Connects a controller to the leader. `local` and `terms` return None while the controller's node is stopped."""

    _OWN_POLLS_PER_PAUSE = 5  # The local node may be the first to know the leader, and asking it is cheap.

    def __init__(
        self,
        dialer: Dialer,
        local: Callable[[], LocalNode | None],
        terms: Callable[[], Terms | None] = lambda: None,
        stall: Callable[[], Stall | None] = lambda: None,
    ) -> None:
        super().__init__(dialer)
        self._local = local
        self._terms = terms
        self._stall = stall

    @property
    def stalled_seconds(self) -> int:
        stall = self._stall()
        return 0 if stall is None else stall.seconds

    @property
    def report_lag_seconds(self) -> float:
        return self._dialer.timing.election_seconds  # The local node reports the leader that it follows.

    async def to_terms(self, name: str, *, deadline: float) -> LocalTerms | RemoteTerms:
        if name != self.own_name:
            return await super().to_terms(name, deadline=deadline)
        terms = self._terms()
        if terms is None or terms.report is None or terms.dqlite_id != dqlite_id_of(name):
            raise errors.NotReady("the local node's Raft terms are unknown")
        return LocalTerms(terms, self._terms)

    async def _ask_own(self) -> str:
        local = self._local()
        probe = await local.probe(_OWN_SECONDS) if local is not None else None
        return probe.leader if probe is not None else ""

    def _addresses_to_ask(self) -> Iterable[str]:
        own_id = self._dialer.caller.controller_id
        return {address for controller_id, address in self._dialer.book.addresses.items() if controller_id != own_id}

    def _objection(self, answer: Answer) -> str | None:
        caller = self._dialer.caller
        if answer.cluster_uuid != caller.cluster_uuid or answer.epoch != caller.epoch:
            return _OTHER_CLUSTER
        # The member keeps waiting, so its own queries fail with NotReady, not with Refused.
        problem = peer_version.find_problem(answer)
        return f"{problem}: {compatible_versions.REMEDY}" if problem else None


class OutsideConnector(Connector):
    """Connects a program outside the cluster to the leader.

    - `addresses` returns the address for each controller id. It is called before every attempt.
    - `cluster_uuid` is the cluster to accept. None accepts the cluster of the first leader that answers.
    - `keyring` holds a certificate from that cluster's authority. None disables TLS, for loopback addresses only.

    The connector sticks to the first cluster that it finds, even if another has the same name, and never goes back to
    an earlier epoch. If two epochs have the same number, it stays in the first, and its errors mention the other.
    """

    def __init__(
        self,
        addresses: Callable[[], Mapping[str, str]],
        port: int = 17666,
        cluster_uuid: str | None = None,
        keyring: tls_contexts.Keyring | None = None,
    ) -> None:
        super().__init__(Dialer(Caller(), AddressBook(port=port), timing.for_latency()))
        self._dialer.keyring = keyring
        self._addresses = addresses
        self._uuid = cluster_uuid
        self._epoch: Epoch | None = None

    @property
    def is_application(self) -> bool:
        """Whether the credential is restricted to one database, and so cannot read the list of databases."""
        keyring = self._dialer.keyring
        return keyring is not None and (keyring.is_application or keyring.limits is not None)

    async def is_confirmed_by_member(self, question: Question, *, deadline: float) -> bool:
        """Return whether the local member confirms `question`. If not, the caller must check for itself."""
        return False

    def _explain(self, problems: str) -> str:
        if (keyring := self._dialer.keyring) is not None:
            try:
                keyring.current()
            except BadCredentials as error:
                return f"this client cannot use its files in {keyring.directory}: {error}"
        is_accepted_somewhere = "" in self._problems.values()
        is_limited = keyring is not None and keyring.limits is not None
        if is_limited and self._is_certificate_rejected:
            problems = problems.replace("this member's", "this client's")
            return f"{super()._explain(problems)}; a limited certificate requires members of version 0.12.0 or later"
        if is_accepted_somewhere or not self._is_authority_rejected:
            return super()._explain(problems)
        cause = ", perhaps because the relation was removed" if self.is_application and not is_limited else ""
        problems = problems.replace("this member's", "this client's")
        return f"this client's credential was rejected{cause} ({problems})"

    def _addresses_to_ask(self) -> Iterable[str]:
        addresses = dict(self._addresses())
        self._dialer.book = AddressBook(port=self._dialer.book.port, addresses=addresses)
        return set(addresses.values())

    def _objection(self, answer: Answer) -> str | None:
        own, epoch = self._epoch, answer.epoch
        if epoch is None:
            return _OTHER_CLUSTER
        if self._uuid not in (None, answer.cluster_uuid, spelling.clean(answer.cluster_uuid)):
            return f"{_OTHER_CLUSTER}: its cluster is named {answer.cluster_uuid}, not {self._uuid}"
        if objection := self._other_cluster(answer, epoch):
            return objection
        if own is not None and epoch != own and epoch.number <= own.number:
            if epoch.number < own.number:
                return _OTHER_CLUSTER
            return (
                f"belongs to another cluster: two epochs have the number {own.number}; this program follows {own.tag},"
                f" but that member is in {epoch.tag}"
            )
        if answer.leading:
            self._uuid, self._epoch = answer.cluster_uuid, epoch
            self._dialer.caller = Caller(cluster_uuid=answer.cluster_uuid, epoch=epoch)
        return None

    def _other_cluster(self, answer: Answer, epoch: Epoch) -> str | None:
        """Return why an answer with the right cluster name is not from this program's cluster, or None if it is."""
        own = self._epoch
        if own is None or epoch.cluster_id == own.cluster_id or epoch.has_new_id:
            return None
        return (
            f"belongs to another cluster: this program follows {own.cluster_id}, but that member is in"
            f" {epoch.cluster_id}"
        )
