"""Confirms reads with other voters, on an event loop. The algorithm is in `dbaccessor.client.core.leader_check`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.voter_poll import Follower, Round, Voter
from dbaccessor.client.connectors import Connector
from dbaccessor.client.core.leader_check import (
    BESIDE_SECONDS,
    MIN_VOTERS,
    KnownLeader,
    LeaderCheck,
    confirms,
    voters_among,
    voters_needed,
)
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.network.raft_terms import TermReport
from dbaccessor.state.identity import dqlite_id_of
from dbaccessor.status import without_node_ids
from dbaccessor.support import natural_order


class AsyncLeaderCheck(LeaderCheck[Round]):
    """Asks voters to confirm reads.

    All databases of a process share one AsyncLeaderCheck and its voter connections, so a single response from a voter
    can confirm reads of several databases.
    """

    def __init__(self, connector: Connector, on_round: Callable[[str], None] = lambda _: None) -> None:
        super().__init__(connector, on_round)
        self._identity: object = None
        # The last confirmed leader ("" for none), and the voters at that time. Only used to choose the voters to ask.
        self._leader = ""
        self._voters: frozenset[str] = frozenset()
        # A Raft term in which `_leader` has led, which is a lower bound for its current term. 0 if none is known.
        self._led_term = 0
        self.known = KnownLeader(None, "", 0, frozenset())
        # The connections to the other voters. A `Follower` asks a voter which leader it follows, and a `Voter` asks a
        # voter for its terms.
        self._followers: dict[str, Follower] = {}
        self._term_servers: dict[str, Voter] = {}

    def start_voter_poll(self, connection: BaseConnection) -> Round | None:
        """Return a Round that polls the voters while a read runs, or None if the read must be confirmed afterwards."""
        self._check_identity()
        term = self.known.term_for(connection)
        return self._make_round(term) if term else None

    def _make_round(self, known_term: int) -> Round:
        """Return a Round in which a voter confirms the read if it has seen no term after the leader's `known_term`."""
        leader = self._leader
        own_name = self._connector.own_name
        now = asyncio.get_running_loop().time()

        def judge(report: TermReport) -> bool:
            if report.led > self._led_term and leader == self._leader and report.leader == dqlite_id_of(leader):
                self._led_term = report.led  # For later reads. This read is still checked against `known_term`.
                self._publish()
            return confirms(report, known_term)

        # This controller's own node comes first, because it needs no network. Voters that answered late come last.
        voters = sorted(self._term_servers.values(), key=lambda v: (v.late_until > now, v.name != own_name, v.name))
        return Round(voters, voters_needed(self._voters, leader), judge)

    async def collect(self, round_: Round, voters: frozenset[str]) -> set[str]:
        if len(voters) >= MIN_VOTERS:
            await round_.outcome(BESIDE_SECONDS)
        return round_.confirmed_by

    async def ask_voters(self, connection: BaseConnection, members: tuple[Member, ...], deadline: float) -> None:
        """Do the part of `confirm` that sends nothing on `connection`. Raises NotReady."""
        await self._finish_round(self._begin_round(connection), connection, members, deadline)

    async def list_and_ask_voters(self, connection: BaseConnection, deadline: float) -> None:
        """Ask the voters for their terms while the node lists them, which saves a round trip. Raises NotReady."""
        round_ = self._begin_round(connection)
        members = await connection.cluster(deadline_seconds=self.seconds_left(deadline))
        await self._finish_round(round_, connection, members, deadline)

    def _begin_round(self, connection: BaseConnection) -> Round | None:
        if (round_ := self.start_voter_poll(connection)) is not None:
            round_.begin()
        return round_

    async def _finish_round(
        self, round_: Round | None, connection: BaseConnection, members: tuple[Member, ...], deadline: float
    ) -> None:
        if not await self._is_majority(round_, connection, members):
            await self._ask_followers(connection, voters_among(members), deadline)

    async def _ask_followers(self, connection: BaseConnection, voters: frozenset[str], deadline: float) -> None:
        leader = connection.name
        if connection.caller_identity != self._check_identity():
            raise errors.NotReady("the cluster's epoch changed during the read")
        if not voters:
            raise errors.NotReady(without_node_ids(f"{leader} lists no voters", "member"))
        needed = voters_needed(voters, leader)  # 0 if the leader is the only voter: only its own vote could depose it.
        problems: list[str] = []
        pending: dict[asyncio.Task[str], str] = {}
        if needed:
            for name in voters - {leader}:
                follower = self._followers.setdefault(name, Follower(name, self._connector))
                pending[asyncio.create_task(follower.leader())] = name
        while needed > 0:
            finished, _ = await asyncio.wait(pending, timeout=retry.left(deadline), return_when=asyncio.FIRST_COMPLETED)
            for task in finished:
                name = pending.pop(task)
                reported_leader = "no leader (the request was cancelled)" if task.cancelled() else task.result()
                if reported_leader == leader:
                    needed -= 1
                else:
                    problems.append(f"{name} follows {reported_leader}")
            if not finished or len(pending) < needed:
                problem = "; ".join(natural_order.sort(problems)) if finished else "too few voters responded in time"
                raise errors.NotReady(
                    without_node_ids(f"{leader} could not be confirmed as the leader: {problem}", "member")
                )
        if connection.caller_identity != self._connector.identity:
            raise errors.NotReady("the cluster's epoch changed during the read")
        self._remember(leader, voters)
        if not self._led_term and len(voters) >= MIN_VOTERS:
            self._make_round(0).begin()  # This confirms nothing, but it finds the leader's term for the next read.

    def close(self) -> None:
        """Close the voter connections, including the connector's. Confirmations in progress fail."""
        self._keep_only(frozenset())
        self._connector.hang_up()
        self._leader = ""
        self._led_term = 0
        self._publish()

    def now(self) -> float:
        return asyncio.get_running_loop().time()

    def _publish(self) -> None:
        self.known = KnownLeader(self._identity, self._leader, self._led_term, self._voters)

    def _check_identity(self) -> object:
        """Return `Connector.identity`. If it has changed (a new epoch), forget the leader and close connections."""
        identity = self._connector.identity
        if identity != self._identity:
            self.close()
            self._identity = identity
        return identity

    def _remember(self, leader: str, voters: frozenset[str]) -> None:
        if (leader, voters) == (self._leader, self._voters):
            return
        if leader != self._leader:
            self._led_term = 0
        self._leader = leader
        self._voters = voters
        self._publish()
        others = voters - {leader}
        self._keep_only(others)
        for name in others - self._term_servers.keys():
            self._term_servers[name] = Voter(name, self._connector)

    def _keep_only(self, names: frozenset[str]) -> None:
        for clients in (self._followers, self._term_servers):
            for name in clients.keys() - names:
                clients.pop(name).close()
