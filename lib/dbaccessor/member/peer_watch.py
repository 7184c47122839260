"""Asks every other controller for its identity, round after round, and measures how long each has been silent.

It asks all controllers that this node has ever known. If the others are silent for long, this node may continue without
them, so a pause of this process must not count as their silence. A very late round reveals such a pause (the process
was stopped, or the machine suspended), and the silence of every controller is then measured from zero again.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from dbaccessor import timing
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.member.policy.cluster_identity import ClusterIdentity
from dbaccessor.member.policy.situation import Peer
from dbaccessor.network.dial import Barred, Conversation, Dialer, DialError, Distrusted
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.network.lookup import Unresolved
from dbaccessor.support import natural_order, ticks

_FRESH_ROUNDS = 3
# A controller counts as silent only after this many questions without an answer, however long they took.
_QUESTIONS = 3
# If a question overran its timeout by this much, this process itself was delayed, so the missing answer proves nothing.
_LOCAL_DELAY_SECONDS = 0.25
# If a round begins this much too late, this process was stopped, or the machine was suspended.
_PAUSE_SECONDS = 1.0
# A controller that has announced a restart or a stop counts as failed after this time. A hold has no limit.
_ABSENCE_SECONDS = timing.REBOOT_SECONDS
_ANNOUNCE_SECONDS = 0.25


@dataclass
class _Record:
    """One peer's last answer, or how long and why it has been silent."""

    conversation: Conversation
    answer: Answer | None = None
    asked_at: float = float("-inf")  # When the question for `answer` was sent.
    answered_at: float = float("-inf")
    steady_since: float = float("inf")  # Since when it has answered without a break, and named the same leader.
    changed_at: float = float("inf")  # When it last went silent, or began to answer as it does now.
    silent_since: float | None = None
    unanswered: int = 0
    problem: str = ""
    distrusted: bool = False
    cause: BaseException | None = None  # Why the last question got no answer.
    occupant: Answer | None = None  # The last answer, if it came from another controller.
    absence: str = ""
    absent_since: float = float("-inf")


class PeerWatch:
    """Polls each controller in `targets()`, by id and address. Calls `on_news` on a change or no answer."""

    def __init__(self, dialer: Dialer, targets: Callable[[], Mapping[str, str]], on_news: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._dialer = dialer
        self._targets = targets
        self._on_news = on_news
        self._records: dict[str, _Record] = {}
        self._asked_all: frozenset[tuple[str, str]] = frozenset()
        self._last_round = time.clock_gettime(time.CLOCK_BOOTTIME)
        self._urgent = asyncio.Event()
        self._asking = asyncio.Lock()

    async def run(self) -> None:
        try:
            while True:
                await self.round()
                self._urgent.clear()
                await ticks.next_tick(self._dialer.timing.watch_seconds, self._urgent)
        finally:
            for record in self._records.values():
                record.conversation.close()

    def ask_now(self) -> None:
        self._urgent.set()

    async def round(self) -> None:
        """Ask all controllers once, in parallel, within `ask_seconds`. If a round is running, wait for it first."""
        async with self._asking:
            if await self._ask_all():
                self._on_news()

    async def _ask_all(self) -> bool:
        """Return whether there is news: a changed or missing answer, or a change in the controllers or addresses."""
        last_round = self._last_round
        self._last_round = time.clock_gettime(time.CLOCK_BOOTTIME)
        expected = self._dialer.timing.watch_seconds + self._dialer.timing.ask_seconds
        if self._last_round - last_round > expected + _PAUSE_SECONDS:
            for record in self._records.values():
                _begin_anew(record)
        before = self.answers()
        asked_before = self._asked_all
        targets = dict(self._targets())
        for gone in set(self._records) - set(targets):
            self._records.pop(gone).conversation.close()
        await asyncio.gather(*(self._ask(i, address) for i, address in targets.items()))
        self._asked_all = frozenset(targets.items())
        unanswered = any(record.unanswered for record in self._records.values())
        return unanswered or self._asked_all != asked_before or self.answers() != before

    def asked(self, targets: Mapping[str, str]) -> bool:
        """Return whether each of these controllers was asked at its current address at least once."""
        return set(targets.items()) <= self._asked_all

    def answers(self) -> dict[str, Answer]:
        """Return the fresh answers by controller id."""
        now = time.monotonic()
        limit = _FRESH_ROUNDS * (self._dialer.timing.watch_seconds + self._dialer.timing.ask_seconds)
        return {
            i: r.answer
            for i, r in self._records.items()
            if r.answer is not None and r.silent_since is None and now - r.answered_at < limit
        }

    def asked_before(self, moment: float) -> frozenset[str]:
        """Return the ids of the controllers whose last answer was asked for before this monotonic time."""
        return frozenset(i for i, r in self._records.items() if r.asked_at < moment)

    def unsettled(self, leader_since: float) -> frozenset[str]:
        """Return the controllers that may still be looking for the leader, which this node knows since that time.

        A healthy member needs a moment for that after an election, and after its own start or return.
        """
        grace = self._dialer.timing.lag_seconds
        return frozenset(i for i, r in self._records.items() if r.asked_at < max(leader_since, r.steady_since) + grace)

    def unchanged_seconds(self) -> dict[str, float]:
        """Return for how long each controller has been silent, or has given the same state and leader."""
        now = time.monotonic()
        return {i: max(0.0, now - record.changed_at) for i, record in self._records.items()}

    def peers(self, cluster: ClusterIdentity) -> tuple[Peer, ...]:
        now = time.monotonic()
        fresh = self.answers()
        return tuple(self._peer(i, r, fresh.get(i), cluster, now) for i, r in self._in_order())

    def last_answers(self) -> dict[str, Answer]:
        """Return the last answer of each controller, however old it is."""
        return {i: record.answer for i, record in self._records.items() if record.answer is not None}

    def absences(self) -> dict[str, str]:
        """Return the absences that controllers have announced, and have not returned from."""
        since = time.monotonic() - _ABSENCE_SECONDS
        return {i: r.absence for i, r in self._records.items() if r.absence == "hold" or r.absent_since > since}

    async def announce(self, absence: str) -> None:
        """Tell all controllers that this one is about to stop. Only their status depends on it, so wait briefly."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_ANNOUNCE_SECONDS):
                await asyncio.gather(*(self._dialer.announce(address, absence) for address in self._targets().values()))

    def record_call(self, hello: Hello) -> None:
        """Restart the silence timer of a controller that has connected to us. This does not count as an answer."""
        record = self._records.get(hello.controller_id)
        if record is not None and hello.absence:
            record.absent_since = time.monotonic()
            record.absence = hello.absence
        if record is not None and record.silent_since is not None:
            self._loop.call_soon_threadsafe(_begin_anew, record)

    def distrusted(self) -> dict[str, str]:
        """Return id -> reason for each running controller whose certificate we refuse, or which refuses ours."""
        return {i: r.problem for i, r in self._in_order() if r.distrusted}

    def silent(self) -> set[str]:
        """Return the controllers that have not answered the last question."""
        return {i for i, r in self._records.items() if r.problem}

    def ended(self) -> set[str]:
        """Return the silent controllers that have announced their stop, or that provably are not at their address."""
        gone = {i for i, r in self._records.items() if r.occupant or isinstance(r.cause, ConnectionRefusedError)}
        return self.silent() & (gone | self.absences().keys())

    def occupants(self) -> dict[str, Answer]:
        """Return, by the expected id, the answers that came from another controller."""
        return {i: r.occupant for i, r in self._records.items() if r.occupant is not None}

    def address_problems(self) -> dict[str, str]:
        """Return id -> reason for each controller whose address leads nowhere, or to the wrong process."""
        return {i: r.problem for i, r in self._in_order() if r.occupant or isinstance(r.cause, Unresolved | Barred)}

    def _in_order(self) -> list[tuple[str, _Record]]:
        return sorted(self._records.items(), key=lambda item: natural_order.key(item[0]))

    def _peer(
        self, controller_id: str, record: _Record, answer: Answer | None, cluster: ClusterIdentity, now: float
    ) -> Peer:
        unchanged_seconds = max(0.0, now - record.changed_at)
        if answer is None:
            silent = None if record.silent_since is None else now - record.silent_since
            if silent is not None and record.unanswered < _QUESTIONS:
                silent = 0.0
            absence = self.absences().get(controller_id, "")
            last = None if controller_id in self.ended() else record.answer
            return Peer(
                controller_id,
                silent_seconds=silent,
                absence=absence,
                unchanged_seconds=unchanged_seconds,
                distrusted=record.distrusted,
                last_epoch=last.epoch if last is not None and cluster.includes(last.cluster_uuid, last.epoch) else None,
            )
        same = cluster.includes(answer.cluster_uuid, answer.epoch, answer.name, answer.dropped)
        return Peer(
            controller_id,
            answers=True,
            holds_data=answer.holds_data and same,
            same_cluster=same,
            leader=answer.leader,
            epoch=answer.epoch,
            superseded=answer.superseded,
            running=answer.running,
            last=LastEntry(answer.last_term, answer.last_index),
            empty=answer.empty and answer.last_index == 0,
            name=answer.name,
            votes=next((m.role == "voter" for m in answer.members if m.dqlite_id == answer.dqlite_id), None),
            copied=answer.copied,
            gave_up_data=answer.gave_up_data,
            tentative_epoch=answer.tentative_epoch,
            retiring=answer.retiring,
            members=tuple(m.name for m in answer.members),
            unchanged_seconds=unchanged_seconds,
        )

    async def _ask(self, controller_id: str, address: str) -> None:
        record = self._records.get(controller_id)
        if record is None or record.conversation.address != address:
            if record is not None:
                record.conversation.close()
            record = self._records[controller_id] = _Record(Conversation(self._dialer, address, patient=True))
        asked_at = time.monotonic()
        try:
            answer = await record.conversation.ask()
        except DialError as error:
            if time.monotonic() - asked_at > self._dialer.timing.ask_seconds + _LOCAL_DELAY_SECONDS:
                record.silent_since = None
                record.unanswered = 0
                asked_at = time.monotonic()
            self._silent(record, asked_at, str(error))
            record.distrusted = isinstance(error, Distrusted)
            record.cause = error.__cause__
            record.occupant = None
            return
        record.distrusted = False
        record.cause = None
        record.occupant = None
        if answer.controller_id != controller_id:
            # Another controller has this address, or had it when the connection was opened. So connect again next time.
            record.conversation.look_elsewhere()
            record.occupant = answer
            self._silent(
                record, asked_at, f"{address} is now used by member {answer.controller_id or '(unknown)'} instead"
            )
            return
        if record.problem or not _is_steady(record.answer, answer):
            record.steady_since = time.monotonic()
            record.changed_at = record.steady_since
        record.answered_at = time.monotonic()
        record.answer = answer
        record.asked_at = asked_at
        record.silent_since = None
        record.unanswered = 0
        record.problem = ""
        if answer.running and not answer.retiring and asked_at > record.absent_since:
            record.absent_since = float("-inf")
            record.absence = ""

    @staticmethod
    def _silent(record: _Record, since: float, problem: str) -> None:
        if not record.problem:
            record.changed_at = since
        record.problem = problem
        record.unanswered += 1
        if record.silent_since is None:
            record.silent_since = since


def _is_steady(before: Answer | None, after: Answer) -> bool:
    return before is not None and (before.running, before.leader) == (after.running, after.leader)


def _begin_anew(record: _Record) -> None:
    """Measure the silence of this controller from zero again, if the controller is silent."""
    if record.silent_since is not None:
        record.silent_since = time.monotonic()
        record.unanswered = 0
