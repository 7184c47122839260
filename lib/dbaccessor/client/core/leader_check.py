"""Confirms that the node that answered a read was still the leader at that time.

Dqlite serves reads without consulting a quorum, so a leader that was paused and deposed returns stale data until it
notices. A write that changes no row has the same problem. Each read is therefore confirmed by a majority: the node
itself and enough *other* voters. docs/contribute/read-proofs.md explains the two methods:

- *Concurrently with the read* (`start_voter_poll`, then `is_confirmed`): while the node lists the voters and then
  reads, other voters report the newest term that they know. If the node has led in that term or a later one, the read
  is confirmed. This method needs three voters, and a term in which the node is known to have led.
- *After the read* (`confirm_read`): the node lists the voters. Other voters report their terms, or name the leader that
  they follow. Then one more request on the same connection must succeed: it would fail if the node had stepped down
  since the read. In a transaction, COMMIT is that request (`confirm`).

A response counts only if the voter was asked after the read began. This module does no I/O:
`dbaccessor.client.aio.leader_check` asks the voters on an event loop, and `dbaccessor.client.sync.leader_check` over
blocking sockets.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

from dbaccessor import errors
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.network.raft_terms import TermReport
from dbaccessor.support.majority import quorum

# How long to wait for the voters' terms after the node has answered.
BESIDE_SECONDS = 0.05
# Raft terms can confirm a leader only with at least this many voters. If one of two voters is removed, the other leads
# alone and needs no acknowledgements, so no other node learns its new term.
MIN_VOTERS = 3


class Poll(Protocol):
    """The requests to voters that confirm one read."""

    def begin(self) -> None:
        """Send the voters their requests."""


class KnownLeader(NamedTuple):
    """What an AsyncLeaderCheck has learned under one `Connector.identity`. Immutable, so other threads can read it."""

    identity: object
    leader: str
    term: int  # A term in which the leader has led, 0 for none.
    voters: frozenset[str]

    def term_for(self, connection: BaseConnection) -> int:
        """Return the term against which voters can concurrently confirm a read on this connection, or 0 if none."""
        applies = (self.identity, self.leader) == (connection.caller_identity, connection.name)
        return self.term if applies and len(self.voters) >= MIN_VOTERS else 0


class LeaderCheck[P: Poll]:
    """Confirms reads with a majority of the voters.

    A driver implements the first four methods. `on_round` is called for each read with "beside" (confirmed
    concurrently), "after" or "unconfirmed".
    """

    def __init__(self, connector: Connector, on_round: Callable[[str], None] = lambda _: None) -> None:
        self._connector = connector
        self._on_round = on_round

    def now(self) -> float:
        raise NotImplementedError

    def start_voter_poll(self, connection: BaseConnection) -> P | None:
        raise NotImplementedError

    async def collect(self, round_: P, voters: frozenset[str]) -> set[str]:
        """Return the voters whose answers confirm the read."""
        raise NotImplementedError

    async def ask_voters(self, connection: BaseConnection, members: tuple[Member, ...], deadline: float) -> None:
        raise NotImplementedError

    async def list_and_ask_voters(self, connection: BaseConnection, deadline: float) -> None:
        members = await connection.cluster(deadline_seconds=self.seconds_left(deadline))
        await self.ask_voters(connection, members, deadline)

    def close_poll(self) -> None:
        """Give up on the answers to the latest poll, unless they have been collected."""

    def _remember(self, leader: str, voters: frozenset[str]) -> None:
        """Record a confirmed leader."""

    def seconds_left(self, deadline: float) -> float:
        return max(0.0, deadline - self.now())

    async def run(
        self,
        connection: BaseConnection,
        call: Call,
        deadline: float,
        wait_seconds: float,
        *,
        in_transaction: bool = False,
        begun_round: P | None = None,
    ) -> Result | errors.Refused:
        """Return the confirmed outcome of a statement. An error like "no such table" can come from stale data too.

        `begun_round` is the poll for a statement that was sent ahead.
        """
        round_ = begun_round or self.start_voter_poll(connection)
        on_sent = round_.begin if round_ is not None and begun_round is None else lambda: None
        outcome, members = await connection.answer_as_leader(
            call, on_sent, in_transaction=in_transaction, deadline_seconds=self.seconds_left(deadline)
        )
        if not await self.is_confirmed(round_, connection, members):
            await self.confirm_read(connection, members, deadline=min(deadline, self.now() + wait_seconds))
        return outcome

    async def is_confirmed(self, round_: P | None, connection: BaseConnection, members: tuple[Member, ...]) -> bool:
        """Return whether the round confirms the read that returned `members`. If not, call `confirm_read` next."""
        confirmed = await self._is_majority(round_, connection, members)
        if confirmed:
            self._on_round("beside")
        return confirmed

    async def _is_majority(self, round_: P | None, connection: BaseConnection, members: tuple[Member, ...]) -> bool:
        voters = voters_among(members)
        confirmed_by = set() if round_ is None else await self.collect(round_, voters)
        if (
            not is_majority(connection.name, confirmed_by, members)
            or connection.caller_identity != self._connector.identity
        ):
            return False
        self._remember(connection.name, voters)
        return True

    async def confirm(
        self, connection: BaseConnection, members: tuple[Member, ...] | None = None, *, deadline: float
    ) -> None:
        """Wait until enough other voters confirm that the node of `connection` leads. Raises NotReady.

        `members` is the node's member list, fetched after the last read began. If None, this method fetches the list.
        Any error closes the connection, because the data that was read on it may be stale.
        """
        try:
            if members is None:
                await self.list_and_ask_voters(connection, deadline)
            else:
                await self.ask_voters(connection, members, deadline)
        except BaseException:
            self._on_round("unconfirmed")
            connection.close()
            raise
        self._on_round("after")

    async def confirm_read(
        self, connection: BaseConnection, members: tuple[Member, ...] | None = None, *, deadline: float
    ) -> None:
        """Call `confirm`, and then check that the node is still the leader. Raises NotReady or NotLeader."""
        await self.confirm(connection, members, deadline=deadline)
        try:
            await connection.still_leads(deadline_seconds=self.seconds_left(deadline))
        except BaseException:
            connection.close()
            raise


def confirms(report: TermReport, term: int) -> bool:
    """Return whether a voter's answer confirms a leader that has led in `term` before the read began."""
    return term > 0 and report.newest <= term


def is_majority(leader: str, confirmed_by: set[str], members: tuple[Member, ...]) -> bool:
    """Return whether a read is confirmed if these nodes have seen no term after one in which `leader` has led."""
    voters = voters_among(members)
    needed = voters_needed(voters, leader)
    return not needed or (len(voters) >= MIN_VOTERS and len(confirmed_by & voters - {leader}) >= needed)


def voters_among(members: tuple[Member, ...]) -> frozenset[str]:
    return frozenset(member.name for member in members if member.role is Role.VOTER)


def voters_needed(voters: frozenset[str], leader: str) -> int:
    """Return how many other voters make a majority with the leader. The leader itself may no longer be a voter."""
    return quorum(len(voters)) - (leader in voters)
