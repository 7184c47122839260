"""Sends the requests of `client.aio.leader_check` to other voters, over one open connection to each.

A voter gets only one request at a time. The answer serves every reader that was waiting when the request was sent.
For each read, a Round first asks only as many voters as must confirm the read. It asks all others as soon as one of the
first voters does not confirm, cannot be reached, or takes longer than `_TIMEOUT_SECONDS`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from dbaccessor import errors
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network.raft_terms import LocalTerms, RemoteTerms, TermReport

# Time limits for an answer and for a new connection. A running voter answers in less than a millisecond. A voter that
# does not answer must not make readers wait long. But a reader that gives up on a handshake makes a busy voter busier.
_REQUEST_SECONDS = 1.0
_DIAL_SECONDS = 2.0
_DIAL_PAUSE_SECONDS = 0.1
# How long to wait for the voters that are asked first. Normally an answer takes a tenth of this.
_TIMEOUT_SECONDS = 0.002
# For this long, a voter that did not answer in time is asked after the others.
_SHUN_SECONDS = 5.0
# The pause between two attempts to open a "terms" connection. Each is costly, and voters of older versions refuse all.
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
        self._ageing: asyncio.TimerHandle | None = None
        self._dial_from = 0.0
        self._answers = SharedQuery(self._ask)

    async def leader(self) -> str:
        """Return the raft name of the voter's leader, or "no leader" with the reason.

        The answer is fresh: it never comes from a request that was sent before this call.
        """
        return await self._answers.answer()

    async def _ask(self) -> str:
        loop = asyncio.get_running_loop()
        try:
            if self._connection is None or not self._connection.usable:
                if loop.time() < self._dial_from:
                    return "no leader (it was unreachable a moment ago)"
                self._dial_from = loop.time() + _DIAL_PAUSE_SECONDS
                self._connection = await self._connector.to_member(self._name, deadline=loop.time() + _DIAL_SECONDS)
                self._dial_from = 0.0
            if self._ageing is not None:
                self._ageing.cancel()
            self._ageing = loop.call_later(_IDLE_SECONDS, self._connection.close)
            found = await self._connection.leader(deadline_seconds=_REQUEST_SECONDS)
        except (errors.DbAccessorError, OSError) as error:
            return f"no leader ({error})"
        return found[1] if found is not None else "no leader"

    def close(self) -> None:
        self._answers.cancel()
        if self._ageing is not None:
            self._ageing.cancel()
        if self._connection is not None:
            self._connection.close()


class Round:
    """Asks voters for their terms, until `needed` of them confirm one read. `judge` examines each answer."""

    def __init__(self, voters: Sequence[Voter], needed: int, judge: Callable[[TermReport], bool]) -> None:
        self.confirmed_by: set[str] = set()
        self._needed = needed
        self._judge = judge
        self._asked = set(voters[:needed])
        self._others = voters[needed:]
        self._loop = asyncio.get_running_loop()
        self._over: asyncio.Future[None] = self._loop.create_future()
        self._began = 0.0

    def begin(self) -> None:
        """Ask the first `needed` voters. Answers to requests that were sent before this call do not count."""
        self._began = self._loop.time()
        for voter in tuple(self._asked):
            voter.ask(self)

    async def outcome(self, limit_seconds: float) -> None:
        """Wait until enough voters have confirmed, until all have answered, or until the time limit."""
        if self._over.done():
            return
        timers = (
            self._loop.call_at(self._began + _TIMEOUT_SECONDS, self._on_timeout),
            self._loop.call_later(limit_seconds, self._end),
        )
        try:
            await self._over
        finally:
            for timer in timers:
                timer.cancel()

    def record(self, voter: Voter, report: TermReport | None) -> None:
        """Record one voter's answer. `report` is None if the voter could not be reached, or did not answer."""
        self._asked.discard(voter)
        if report is not None and self._judge(report):
            self.confirmed_by.add(voter.name)
        else:
            self._ask_others()
        if len(self.confirmed_by) >= self._needed or not self._asked:
            self._end()

    def _end(self) -> None:
        if not self._over.done():
            self._over.set_result(None)

    def _ask_others(self) -> None:
        others = self._others
        self._others = ()
        self._asked.update(others)
        for voter in others:
            voter.ask(self)

    def _on_timeout(self) -> None:
        for voter in self._asked:
            voter.late_until = self._loop.time() + _SHUN_SECONDS
        self._ask_others()


class Voter:
    """Asks one voter for its raft terms, over one connection. While that is down, each Round is told "no answer"."""

    def __init__(self, name: str, connector: Connector) -> None:
        self.name = name
        self.late_until = 0.0
        self._connector = connector
        self._connection: LocalTerms | RemoteTerms | None = None
        self._opening: asyncio.Task[None] | None = None
        self._open_from = 0.0
        self._asked: list[Round] = []
        self._waiting: list[Round] = []
        self._loop = asyncio.get_running_loop()

    def ask(self, round_: Round) -> None:
        self._waiting.append(round_)
        if not self._asked:
            self._send()

    def close(self) -> None:
        self._open_from = float("inf")
        if self._opening is not None:
            self._opening.cancel()
        if self._connection is not None:
            self._connection.close()

    def _send(self) -> None:
        self._asked = self._waiting
        self._waiting = []
        if self._connection is None or not self._connection.ask(self._on_report, deadline_seconds=_REQUEST_SECONDS):
            self._on_report(None)

    def _on_report(self, report: TermReport | None) -> None:
        if report is None and self._loop.time() >= self._open_from:
            self._open_from = self._loop.time() + _PAUSE_SECONDS
            self._opening = self._loop.create_task(self._open())
        asked = self._asked
        self._asked = []
        for round_ in asked:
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
