"""Confirms that the node that answered a read was still the leader at that time.

Dqlite reads without asking a quorum. So a leader that was paused and deposed returns old data, until it notices that it
no longer leads. A write that changes no row has the same problem. Therefore a majority confirms each read: the node
itself, and enough *other* voters. docs/explanation/consistency.md explains both ways to do this:

- *Beside the read* (`ask_beside`, then `is_confirmed`): while the node lists the voters and then reads, other voters
  report the newest term that they know. If the node has led in that term or a later one, the read is confirmed. This
  way needs three voters, and a term in which the node is known to have led.
- *After the read* (`confirm_read`): the node lists the voters. Other voters report their terms, or name the leader that
  they follow. Then one more request on the same connection must succeed: it would fail if the node had stepped down
  since the read. In a transaction, COMMIT is that request (`confirm`).

An answer counts only if the voter was asked after the read had begun.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple, Protocol

from dbaccessor import errors, naturalorder
from dbaccessor.database import retry
from dbaccessor.database.connectors import Connector
from dbaccessor.database.voterpoll import Follower, Round, Voter
from dbaccessor.dqlite.connection import Connection, Member, Role
from dbaccessor.network.raftterms import TermReport
from dbaccessor.state.identity import dqlite_id_of

# How long to wait for the voters' terms after the node has answered.
BESIDE_SECONDS = 0.05
# Raft terms can confirm a leader only with at least this many voters. If one of two voters is removed, the other leads
# alone and needs no acknowledgements, so no other node learns its new term.
_MIN_VOTERS = 3


class LeaderLink(Protocol):
    """A connection to the leader, asynchronous or blocking."""

    name: str
    dialled_as: object


class Known(NamedTuple):
    """What a Confirmer has learned under one `Connector.identity`, as one value that other threads may read."""

    identity: object
    leader: str
    term: int  # A term in which the leader has led, 0 for none.
    voters: frozenset[str]


class Confirmer:
    """Asks voters to confirm reads.

    All databases of a process share one Confirmer. So they share its connections to the voters, and one answer of a
    voter can confirm reads of several databases.
    """

    def __init__(self, connector: Connector, on_round: Callable[[str], None] = lambda _: None) -> None:
        self._connector = connector
        self._identity: object = None
        # The last confirmed leader ("" for none), and the voters at that time. Only used to choose the voters to ask.
        self._leader = ""
        self._voters: frozenset[str] = frozenset()
        # A raft term in which `_leader` has led, and so a lower bound for its current term. 0 if none is known.
        self._led = 0
        self.known = Known(None, "", 0, frozenset())
        # The connections to the other voters. A `Follower` asks a voter which leader it follows, and a `Voter` asks a
        # voter for its terms.
        self._followers: dict[str, Follower] = {}
        self._term_servers: dict[str, Voter] = {}
        # Called with the result of each confirmation: "beside" if the voters confirmed a read while it ran, "after" if
        # they confirmed it afterwards, and "unconfirmed" if they did not confirm it.
        self._on_round = on_round

    def ask_beside(self, connection: LeaderLink) -> Round | None:
        """Return a Round that polls the voters while a read runs, or None if the read must be confirmed afterwards."""
        identity = self._check_identity()
        known = self._led if len(self._voters) >= _MIN_VOTERS and connection.name == self._leader else 0
        if not known or connection.dialled_as != identity:
            return None
        return self._round(known)

    def _round(self, known: int) -> Round:
        """Return a Round in which a voter confirms the read if it has seen no term after `known`, the leader's term."""
        leader, own, now = self._leader, self._connector.own_name, asyncio.get_running_loop().time()

        def judge(report: TermReport) -> bool:
            if report.led > self._led and leader == self._leader and report.leader == dqlite_id_of(leader):
                self._led = report.led  # For later reads. This read is still judged by `known`.
                self._publish()
            return known > 0 and report.newest <= known

        # This controller's own node comes first, because it needs no network. Voters that answered late come last.
        order = sorted(self._term_servers.values(), key=lambda v: (v.late_until > now, v.name != own, v.name))
        return Round(order, voters_needed(self._voters, leader), judge)

    async def is_confirmed(self, round_: Round | None, connection: Connection, members: tuple[Member, ...]) -> bool:
        """Return whether the round confirms the read that returned `members`. If not, call `confirm_read` next."""
        confirmed = await self._collect(round_, connection, members)
        if confirmed:
            self._on_round("beside")
        return confirmed

    async def _collect(self, round_: Round | None, connection: LeaderLink, members: tuple[Member, ...]) -> bool:
        voters = _voters_among(members)
        if round_ is not None and len(voters) >= _MIN_VOTERS:
            await round_.outcome(BESIDE_SECONDS)
        if not is_majority(connection.name, round_.confirmed_by if round_ is not None else set(), members):
            return False
        if connection.dialled_as != self._connector.identity:
            return False
        self._remember(connection.name, voters)
        return True

    async def confirm(
        self, connection: Connection, members: tuple[Member, ...] | None = None, *, deadline: float
    ) -> None:
        """Wait until enough other voters confirm that the node of `connection` leads. Raises NotReady.

        `members` is the node's member list, fetched after the last read began. If None, this method fetches the list.
        Any error closes the connection, because the data that was read on it may be stale.
        """
        try:
            if members is None:
                members = await connection.cluster(deadline_seconds=retry.left(deadline))
            await self.ask_voters(connection, members, deadline)
        except BaseException:
            self._on_round("unconfirmed")
            connection.close()
            raise
        self._on_round("after")

    async def ask_voters(self, connection: LeaderLink, members: tuple[Member, ...], deadline: float) -> None:
        """Do the part of `confirm` that sends nothing on `connection`. Raises NotReady."""
        if (round_ := self.ask_beside(connection)) is not None:
            round_.begin()
        if not await self._collect(round_, connection, members):
            await self._ask_followers(connection, _voters_among(members), deadline)

    async def confirm_read(
        self, connection: Connection, members: tuple[Member, ...] | None = None, *, deadline: float
    ) -> None:
        """Do what `confirm` does. Then check that the node still leads. Raises NotReady or NotLeader."""
        await self.confirm(connection, members, deadline=deadline)
        try:
            await connection.still_leads(deadline_seconds=retry.left(deadline))
        except BaseException:
            connection.close()
            raise

    async def _ask_followers(self, connection: LeaderLink, voters: frozenset[str], deadline: float) -> None:
        leader = connection.name
        if connection.dialled_as != self._check_identity():
            raise errors.NotReady("the cluster's epoch changed while this was read")
        if not voters:
            raise errors.NotReady(f"{leader} lists no voters")
        needed = voters_needed(voters, leader)  # 0 if the leader is the only voter: only its own vote could depose it.
        problems: list[str] = []
        asked: dict[asyncio.Task[str], str] = {}
        for name in voters - {leader} if needed else ():
            follower = self._followers.setdefault(name, Follower(name, self._connector))
            asked[asyncio.create_task(follower.leader())] = name
        while needed > 0:
            done, _ = await asyncio.wait(asked, timeout=retry.left(deadline), return_when=asyncio.FIRST_COMPLETED)
            for each in done:
                name, named = asked.pop(each), "no leader any more" if each.cancelled() else each.result()
                if named == leader:
                    needed -= 1
                else:
                    problems.append(f"{name} names {named}")
            if not done or len(asked) < needed:
                problem = "; ".join(naturalorder.sort(problems)) if done else "too few voters answered in time"
                raise errors.NotReady(f"{leader} is not confirmed as the leader: {problem}")
        if connection.dialled_as != self._connector.identity:
            raise errors.NotReady("the cluster's epoch changed while this was read")
        self._remember(leader, voters)
        if not self._led and len(voters) >= _MIN_VOTERS:
            self._round(0).begin()  # This confirms nothing, but it finds the leader's term for the next read.

    def close(self) -> None:
        """Close the connections to the voters, also those of the connector. Confirmations that have not ended fail."""
        self._keep_only(frozenset())
        self._connector.hang_up()
        self._leader, self._led = "", 0
        self._publish()

    def _publish(self) -> None:
        self.known = Known(self._identity, self._leader, self._led, self._voters)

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
            self._led = 0
        self._leader, self._voters = leader, voters
        self._publish()
        others = voters - {leader}
        self._keep_only(others)
        for name in others - self._term_servers.keys():
            self._term_servers[name] = Voter(name, self._connector)

    def _keep_only(self, names: frozenset[str]) -> None:
        for known in (self._followers, self._term_servers):
            for gone in known.keys() - names:
                known.pop(gone).close()


def is_majority(leader: str, confirmed_by: set[str], members: tuple[Member, ...]) -> bool:
    """Return whether a read is confirmed if these nodes have seen no term after one in which `leader` has led."""
    voters = _voters_among(members)
    needed = voters_needed(voters, leader)
    return not needed or (len(voters) >= _MIN_VOTERS and len(confirmed_by & voters - {leader}) >= needed)


def _voters_among(members: tuple[Member, ...]) -> frozenset[str]:
    return frozenset(member.name for member in members if member.role is Role.VOTER)


def voters_needed(voters: frozenset[str], leader: str) -> int:
    """Return how many other voters make a majority with the leader. The leader itself may no longer be a voter."""
    return len(voters) // 2 + (leader not in voters)
