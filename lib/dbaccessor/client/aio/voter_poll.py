"""Sends the requests of `client.aio.leader_check` to other voters, using one connection per voter.

A voter gets one request at a time, and its response serves every reader that was waiting when the request was sent. For
each read, a Round first asks only as many voters as are needed. It asks all the others as soon as one of those fails to
confirm, is unreachable, or takes longer than `_TIMEOUT_SECONDS`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from dbaccessor import errors
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network.raft_terms import LocalTerms, RemoteTerms, TermReport

# Request and dial timeouts. A healthy voter responds in under a millisecond, and an unresponsive one must not delay
# readers for long. On the other hand, abandoning a handshake only adds to a busy voter's load.
_REQUEST_SECONDS = 1.0
_DIAL_SECONDS = 2.0
_DIAL_PAUSE_SECONDS = 0.1
# How long to wait for the voters that are asked first. Normally an answer takes a tenth of this.
_TIMEOUT_SECONDS = 0.002
# For this long, a voter that did not answer in time is asked after the others.
_DEMOTION_SECONDS = 5.0
# The pause between two attempts to open a "terms" connection. Each is costly.
_PAUSE_SECONDS = 2.0
# Close a connection that has been idle for this long. A little later, the voter's controller would assume that this
# client is frozen, and would end the connection itself (`dbaccessor.member.proxy.revocation`).
_IDLE_SECONDS = 10.0


class Follower:
    """Asks one voter which leader it follows."""

    def __init__(self, name: str, connector: Connector) -> None:
        self._name = name
        self._connector = connector
        self._connection: Connection | None = None
        self._idle_timer: asyncio.TimerHandle | None = None
        self._next_dial_at = 0.0
        self._answers = SharedQuery(self._ask)

    async def leader(self) -> str:
        """Return the Raft name of the voter's leader, or "no leader" and the reason.

        The answer is fresh: it never comes from a request that was sent before this call.
        """
        return await self._answers.answer()

    async def _ask(self) -> str:
        loop = asyncio.get_running_loop()
        try:
            if self._connection is None or not self._connection.usable:
                if loop.time() < self._next_dial_at:
                    return "no leader (it was unreachable a moment ago)"
                self._next_dial_at = loop.time() + _DIAL_PAUSE_SECONDS
                self._connection = await self._connector.to_member(self._name, deadline=loop.time() + _DIAL_SECONDS)
                self._next_dial_at = 0.0
            if self._idle_timer is not None:
                self._idle_timer.cancel()
            self._idle_timer = loop.call_later(_IDLE_SECONDS, self._connection.close)
            leader = await self._connection.leader(deadline_seconds=_REQUEST_SECONDS)
        except (errors.DbAccessorError, OSError) as error:
            return f"no leader ({error})"
        return leader[1] if leader is not None else "no leader"

    def close(self) -> None:
        self._answers.cancel()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if self._connection is not None:
            self._connection.close()


class Round:
    """Asks voters for their terms until `needed` of them confirm one read. `judge` checks each response."""

    def __init__(self, voters: Sequence[Voter], needed: int, judge: Callable[[TermReport], bool]) -> None:
        self.confirmed_by: set[str] = set()
        self._needed = needed
        self._judge = judge
        self._in_flight = set(voters[:needed])
        self._others = voters[needed:]
        self._loop = asyncio.get_running_loop()
        self._finished: asyncio.Future[None] = self._loop.create_future()
        self._began_at = 0.0

    def begin(self) -> None:
        """Ask the first `needed` voters. Answers to requests that were sent before this call do not count."""
        self._began_at = self._loop.time()
        for voter in tuple(self._in_flight):
            voter.ask(self)

    async def outcome(self, limit_seconds: float) -> None:
        """Wait until enough voters have confirmed, until all have answered, or until the time limit."""
        if self._finished.done():
            return
        timers = (
            self._loop.call_at(self._began_at + _TIMEOUT_SECONDS, self._on_timeout),
            self._loop.call_later(limit_seconds, self._end),
        )
        try:
            await self._finished
        finally:
            for timer in timers:
                timer.cancel()

    def record(self, voter: Voter, report: TermReport | None) -> None:
        """Record one voter's answer. `report` is None if the voter could not be reached, or did not answer."""
        self._in_flight.discard(voter)
        if report is not None and self._judge(report):
            self.confirmed_by.add(voter.name)
        else:
            self._ask_others()
        if len(self.confirmed_by) >= self._needed or not self._in_flight:
            self._end()

    def _end(self) -> None:
        if not self._finished.done():
            self._finished.set_result(None)

    def _ask_others(self) -> None:
        others = self._others
        self._others = ()
        self._in_flight.update(others)
        for voter in others:
            voter.ask(self)

    def _on_timeout(self) -> None:
        for voter in self._in_flight:
            voter.late_until = self._loop.time() + _DEMOTION_SECONDS
        self._ask_others()


class Voter:
    """Asks one voter for its Raft terms over one connection. While that is down, each Round gets a None report."""

    def __init__(self, name: str, connector: Connector) -> None:
        self.name = name
        self.late_until = 0.0
        self._connector = connector
        self._connection: LocalTerms | RemoteTerms | None = None
        self._opening: asyncio.Task[None] | None = None
        self._next_open_at = 0.0
        self._in_flight: list[Round] = []
        self._waiting: list[Round] = []
        self._loop = asyncio.get_running_loop()

    def ask(self, round_: Round) -> None:
        self._waiting.append(round_)
        if not self._in_flight:
            self._send()

    def close(self) -> None:
        self._next_open_at = float("inf")
        if self._opening is not None:
            self._opening.cancel()
        if self._connection is not None:
            self._connection.close()

    def _send(self) -> None:
        self._in_flight = self._waiting
        self._waiting = []
        if self._connection is None or not self._connection.ask(self._on_report, deadline_seconds=_REQUEST_SECONDS):
            self._on_report(None)

    def _on_report(self, report: TermReport | None) -> None:
        if report is None and self._loop.time() >= self._next_open_at:
            self._next_open_at = self._loop.time() + _PAUSE_SECONDS
            self._opening = self._loop.create_task(self._open())
        rounds = self._in_flight
        self._in_flight = []
        for round_ in rounds:
            round_.record(self, report)
        if self._waiting:
            self._send()

    async def _open(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None
        try:
            self._connection = await self._connector.to_terms(self.name, deadline=self._loop.time() + _DIAL_SECONDS)
        except (errors.DbAccessorError, OSError):
            pass  # `_on_report` tries again later. Until then, this voter counts as not answering.
