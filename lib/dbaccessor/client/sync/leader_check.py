"""Confirms reads concurrently over blocking sockets. The algorithm is in `dbaccessor.client.core.leader_check`."""

from __future__ import annotations

import contextlib
import functools
import random
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.connectors import Connector
from dbaccessor.client.core import leader_check
from dbaccessor.client.sync import dialing, shield
from dbaccessor.client.sync.stream import Disconnected, Stream
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.network import raft_terms
from dbaccessor.network.dial import Dialer, DialError
from dbaccessor.network.raft_terms import TermReport

# One voter is dialled at a time. If an exception keeps that dial from starting, the next one begins after this long.
_DIAL_SECONDS = 5.0
_DIAL_PAUSE_SECONDS = 0.1
_PAUSE_AFTER_FAILURE_SECONDS = 1.0


@dataclass(frozen=True, eq=False)
class _Voter:
    """An open connection on which a voter reports its terms."""

    name: str
    caller_identity: object
    stream: Stream


class Poll:
    """The requests for one read. `term` is one in which the leader was known to have led before the read began."""

    def __init__(self, voters: Sequence[_Voter], term: int, release: list[_Voter]) -> None:
        self._voters = list(voters)
        self._term = term
        self._idle_voters = release
        self._has_asked = False

    def begin(self) -> None:
        self._has_asked = True
        for voter in self._voters:
            with contextlib.suppress(Disconnected):  # `confirmed_by` notices it.
                voter.stream.send_at_once(raft_terms.QUESTION)

    def confirmed_by(self) -> set[str]:
        """Return the voters that have seen no later term. Call this or `close`."""
        confirmed = set()
        voters = self._voters
        self._voters = []
        for voter in voters:
            try:
                if self._has_asked:
                    answer = voter.stream.receive_exactly(raft_terms.ANSWER.size, leader_check.BESIDE_SECONDS)
                    report = TermReport(*raft_terms.ANSWER.unpack(answer))
                    if leader_check.confirms(report, self._term):
                        confirmed.add(voter.name)
            except Disconnected:
                voter.stream.close()  # Its late answer must never count for another read.
            else:
                self._idle_voters.append(voter)
        return confirmed

    def close(self) -> None:
        """Close the connections to voters whose responses were not read."""
        while self._voters:
            self._voters.pop().stream.close()


class Voters:
    """Pools voter connections for all threads. A read never waits for a dial, but is confirmed afterwards instead."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._idle: list[_Voter] = []
        self._lock = threading.RLock()  # A signal handler may read while its thread holds it.
        self._next_dial_at = 0.0
        self._closed = False

    def poll(self, connection: BaseConnection, known: leader_check.KnownLeader) -> Poll:
        """Return a Poll for a read on `connection`. It asks no voter if nothing is known about its leader."""
        leader = known.leader
        term = known.term_for(connection)
        voters = known.voters
        needed = leader_check.voters_needed(voters, leader) if term else 0
        selected: dict[str, _Voter] = {}
        with self._lock:
            for voter in self._idle[::-1]:
                if len(selected) == needed:
                    break
                if voter.name not in selected and voter in self._idle:
                    self._idle.remove(voter)
                    if (
                        voter.name != leader
                        and voter.name in voters
                        and voter.caller_identity == connection.caller_identity
                    ):
                        selected[voter.name] = voter
                    else:
                        voter.stream.close()
            if len(selected) < needed and time.monotonic() >= self._next_dial_at:
                self._next_dial_at = time.monotonic() + _DIAL_SECONDS
                name = random.choice(sorted(voters - {leader} - selected.keys()))
                shield.start(functools.partial(self._dial, name))
        return Poll(list(selected.values()), term, self._idle)

    def close(self) -> None:
        """Close the idle connections, and one that is still being dialled."""
        with self._lock:
            self._closed = True
            while self._idle:
                self._idle.pop().stream.close()

    def _dial(self, name: str) -> None:
        caller = self._dialer.caller
        pause = _PAUSE_AFTER_FAILURE_SECONDS
        with contextlib.suppress(DialError):
            stream = Stream(dialing.open_socket(self._dialer, caller, name, "terms"))
            self._idle.append(_Voter(name, caller, stream))
            pause = _DIAL_PAUSE_SECONDS
            if self._closed:
                self.close()
        self._next_dial_at = time.monotonic() + pause


class SyncLeaderCheck(leader_check.LeaderCheck[Poll]):
    """Confirms the reads of one thread. `ask_afterwards` runs `shared.ask_voters` on the client's event loop."""

    def __init__(
        self,
        connector: Connector,
        voters: Voters,
        shared: AsyncLeaderCheck,
        ask_afterwards: Callable[[BaseConnection, tuple[Member, ...], float], None],
    ) -> None:
        super().__init__(connector)
        self._voters = voters
        self._shared = shared
        self._ask_afterwards = ask_afterwards
        self._poll: Poll | None = None

    def now(self) -> float:
        return time.monotonic()

    def start_voter_poll(self, connection: BaseConnection) -> Poll:
        self.close_poll()
        self._poll = self._voters.poll(connection, self._shared.known)
        return self._poll

    async def collect(self, round_: Poll, voters: frozenset[str]) -> set[str]:
        return round_.confirmed_by()

    async def ask_voters(self, connection: BaseConnection, members: tuple[Member, ...], deadline: float) -> None:
        self._ask_afterwards(connection, members, deadline)

    async def run(
        self,
        connection: BaseConnection,
        call: Call,
        deadline: float,
        wait_seconds: float,
        *,
        in_transaction: bool = False,
        begun_round: Poll | None = None,
    ) -> Result | errors.Refused:
        try:
            return await super().run(
                connection, call, deadline, wait_seconds, in_transaction=in_transaction, begun_round=begun_round
            )
        finally:
            self.close_poll()

    def close_poll(self) -> None:
        if self._poll is not None:
            self._poll.close()
