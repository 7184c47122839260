"""Creates the three objects that carry a member's traffic, and connects them to each other and to the node's terms."""

from __future__ import annotations

import functools
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from dbaccessor import timing
from dbaccessor.dqlite.raft.protocol import Message, UnknownMessage
from dbaccessor.member.proxy import fast_election
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.network.dial import AddressBook, Caller, Dialer
from dbaccessor.network.handshake import Answer, Hello, MembershipRequest, Outcome
from dbaccessor.network.raft_terms import Terms


class Transport(NamedTuple):
    """`dialer` opens the member's own connections, `raft_dialer` opens its node's, and `proxy` accepts callers."""

    dialer: Dialer
    proxy: Proxy
    raft_dialer: RaftDialer


def create(
    *,
    on_request: Callable[[MembershipRequest], Awaitable[Outcome]],
    on_hello: Callable[[Hello], None],
    on_answer: Callable[[Answer], None],
    on_refused: Callable[[str], None] = lambda _: None,
    terms: Callable[[], Terms | None] = lambda: None,
    data_dir: Path = Path(),
) -> Transport:
    """Return a transport whose proxy has not started yet. `Proxy` and `Dialer` describe the arguments."""
    dialer = Dialer(Caller(), AddressBook(), timing.for_latency(), on_answer, process=secrets.token_hex(8))
    election = fast_election.FastElection(dialer)
    proxy = Proxy(
        on_request,
        on_hello,
        terms=terms,
        data_dir=data_dir,
        on_refused=on_refused,
        fast_election=election,
    )
    proxy.admitted.dialer = dialer
    traffic = _RaftTraffic(terms)
    raft_dialer = RaftDialer(
        dialer,
        proxy.thread,
        watch=traffic.new_recorder,
        stored=traffic.stored_by,
        on_unparsed=traffic.record_unparsed,
    )
    proxy.thread.optional += [lambda: election.watch(terms), lambda: election.stay_connected(terms)]
    return Transport(dialer, proxy, raft_dialer)


@dataclass(frozen=True)
class _RaftTraffic:
    """Records the node's outgoing raft messages in its `Terms`. `terms` returns None while the node is stopped."""

    terms: Callable[[], Terms | None]

    def new_recorder(self) -> Callable[[Message], None]:
        """Return the callback that receives each message on a new connection before it is forwarded.

        The callback is bound to the terms of the node's current run, because a late message must not count for the next
        run.
        """
        return functools.partial(_record_sent, self.terms())

    def stored_by(self, follower: int) -> int:
        """Return the last index that the follower with this Dqlite id has acknowledged, or 0."""
        terms = self.terms()
        acknowledgement = None if terms is None else terms.progress.stored.get(follower)
        return 0 if acknowledgement is None else acknowledgement.last_index

    def record_unparsed(self, error: UnknownMessage) -> None:
        if (terms := self.terms()) is not None:
            terms.record_unparsed(error)


def _record_sent(terms: Terms | None, message: Message) -> None:
    if terms is not None:
        terms.progress.record_sent(message)
        terms.backlog.record_sent(message)
        terms.following.record_sent(message)
        terms.indexes.record_sent(message)
