"""Polls every other controller for its identity, and measures how long each has been silent.

All controllers that this node has ever known are polled. If they stay silent for long enough, this node may continue
without them, so a pause of this process must not count as their silence. A very late round reveals such a pause (the
process was stopped, or the machine suspended), and resets every silence timer.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from dbaccessor import timing
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.epoch import Epoch
from dbaccessor.member.policy.cluster_identity import ClusterIdentity
from dbaccessor.member.policy.situation import Peer
from dbaccessor.network import peer_version
from dbaccessor.network.dial import Barred, Conversation, Dialer, DialError, Distrusted
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.network.lookup import Unresolved
from dbaccessor.support import natural_order, ticks

_FRESH_ROUNDS = 3
# A controller counts as silent only after this many unanswered polls, however long they took.
_MIN_UNANSWERED_POLLS = 3
# If a poll overran its timeout by this much, this process was itself delayed, so the missing response proves nothing.
_LOCAL_DELAY_SECONDS = 0.25
# If a round starts this late, this process was stopped or the machine was suspended.
_PAUSE_SECONDS = 1.0
# A controller that has announced a restart or a stop counts as failed after this time. A hold has no limit.
_ABSENCE_SECONDS = timing.REBOOT_SECONDS
_ANNOUNCE_SECONDS = 0.25


class StoredIndex(NamedTuple):
    """At `asked_at` on CLOCK_BOOTTIME, the node with this raft name had stored no entry after `log_index`."""

    name: str
    epoch: Epoch | None
    log_index: int
    asked_at: float


@dataclass
class _Record:
    """One peer's last response, or how long and why it has been silent."""

    conversation: Conversation
    answer: Answer | None = None
    stored_index: StoredIndex | None = None
    asked_at: float = float("-inf")  # When the request for `answer` was sent.
    answered_at: float = float("-inf")
    steady_since: float = float("inf")  # Since when it has responded continuously with the same leader.
    changed_at: float = float("inf")  # When it last went silent, or began to respond as it does now.
    silent_since: float | None = None
    unanswered: int = 0
    problem: str = ""
    distrusted: bool = False
    cause: BaseException | None = None  # Why the last poll got no response.
    occupant: Answer | None = None  # The last response, if it came from another controller.
    absence: str = ""
    absent_since: float = float("-inf")


class PeerWatch:
    """Polls the controllers in `targets()` (id to address). Calls `on_news` on a changed or missing response."""

    def __init__(self, dialer: Dialer, targets: Callable[[], Mapping[str, str]], on_news: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._dialer = dialer
        self._targets = targets
        self._on_news = on_news
        self._records: dict[str, _Record] = {}
        self._polled_targets: frozenset[tuple[str, str]] = frozenset()
        self._last_round = time.clock_gettime(time.CLOCK_BOOTTIME)
        self._urgent = asyncio.Event()
        self._round_lock = asyncio.Lock()

    async def run(self) -> None:
        try:
            while True:
                await self.poll()
                self._urgent.clear()
                await ticks.next_tick(self._dialer.timing.watch_seconds, self._urgent)
        finally:
            for record in self._records.values():
                record.conversation.close()

    def ask_now(self) -> None:
        self._urgent.set()

    async def poll(self) -> None:
        """Poll all controllers concurrently, within `ask_seconds`. If a round is running, wait for it first."""
        async with self._round_lock:
            if await self._ask_all():
                self._on_news()

    async def _ask_all(self) -> bool:
        """Poll every target. Return whether a response changed or is missing, or the targets themselves changed."""
        last_round = self._last_round
        self._last_round = time.clock_gettime(time.CLOCK_BOOTTIME)
        expected_seconds = self._dialer.timing.watch_seconds + self._dialer.timing.ask_seconds
        if self._last_round - last_round > expected_seconds + _PAUSE_SECONDS:
            for record in self._records.values():
                _reset_silence(record)
        previous_answers = self.answers()
        previous_targets = self._polled_targets
        targets = dict(self._targets())
        for removed_id in set(self._records) - set(targets):
            self._records.pop(removed_id).conversation.close()
        await asyncio.gather(*(self._ask(i, address) for i, address in targets.items()))
        self._polled_targets = frozenset(targets.items())
        has_unanswered = any(record.unanswered for record in self._records.values())
        return has_unanswered or self._polled_targets != previous_targets or self.answers() != previous_answers

    def has_polled(self, targets: Mapping[str, str]) -> bool:
        """Return whether each of these controllers has been polled at least once at its current address."""
        return set(targets.items()) <= self._polled_targets

    def answers(self) -> dict[str, Answer]:
        """Return the recent responses, by controller id."""
        now = time.monotonic()
        max_age_seconds = _FRESH_ROUNDS * (self._dialer.timing.watch_seconds + self._dialer.timing.ask_seconds)
        return {
            i: r.answer
            for i, r in self._records.items()
            if r.answer is not None and r.silent_since is None and now - r.answered_at < max_age_seconds
        }

    def stored_indexes(self) -> list[StoredIndex]:
        """Return each controller's last report on its log, however old."""
        return [record.stored_index for record in self._records.values() if record.stored_index is not None]

    def polled_before(self, moment: float) -> frozenset[str]:
        """Return the ids of the controllers whose last response was requested before this monotonic time."""
        return frozenset(i for i, r in self._records.items() if r.asked_at < moment)

    def unsettled(self, leader_since: float) -> frozenset[str]:
        """Return the controllers that may not have found the leader yet. This node has known it since `leader_since`.

        Even a healthy member needs a moment to find the leader after an election, or after it starts or reconnects.
        """
        grace = self._dialer.timing.lag_seconds
        return frozenset(i for i, r in self._records.items() if r.asked_at < max(leader_since, r.steady_since) + grace)

    def unchanged_seconds(self) -> dict[str, float]:
        """Return how long each controller has been silent, or has reported the same state and leader."""
        now = time.monotonic()
        return {i: max(0.0, now - record.changed_at) for i, record in self._records.items()}

    def peers(self, cluster: ClusterIdentity) -> tuple[Peer, ...]:
        now = time.monotonic()
        recent_answers = self.answers()
        return tuple(self._build_peer(i, r, recent_answers.get(i), cluster, now) for i, r in self._sorted_records())

    def last_answers(self) -> dict[str, Answer]:
        """Return each controller's last response, however old."""
        return {i: record.answer for i, record in self._records.items() if record.answer is not None}

    def absences(self) -> dict[str, str]:
        """Return the absences that controllers have announced, and have not returned from."""
        since = time.monotonic() - _ABSENCE_SECONDS
        return {i: r.absence for i, r in self._records.items() if r.absence == "hold" or r.absent_since > since}

    async def announce(self, absence: str) -> None:
        """Tell all controllers that this one is about to stop. This only affects their status, so wait briefly."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_ANNOUNCE_SECONDS):
                await asyncio.gather(*(self._dialer.announce(address, absence) for address in self._targets().values()))

    def record_call(self, hello: Hello) -> None:
        """Reset the silence timer of a controller that has connected to us. This does not count as a response."""
        record = self._records.get(hello.controller_id)
        if record is not None and hello.absence:
            record.absent_since = time.monotonic()
            record.absence = hello.absence
        if record is not None and record.silent_since is not None:
            self._loop.call_soon_threadsafe(_reset_silence, record)

    def distrusted(self) -> dict[str, str]:
        """Return id -> reason for each running controller whose certificate we reject, or which rejects ours."""
        return {i: r.problem for i, r in self._sorted_records() if r.distrusted}

    def silent(self) -> set[str]:
        """Return the controllers that did not respond to the last poll."""
        return {i for i, r in self._records.items() if r.problem}

    def known_stopped(self) -> set[str]:
        """Return the silent controllers that announced a stop, or that are provably not at their address."""
        absent_ids = {i for i, r in self._records.items() if r.occupant or isinstance(r.cause, ConnectionRefusedError)}
        return self.silent() & (absent_ids | self.absences().keys())

    def occupants(self) -> dict[str, Answer]:
        """Return the responses that came from an unexpected controller, keyed by the expected id."""
        return {i: r.occupant for i, r in self._records.items() if r.occupant is not None}

    def address_problems(self) -> dict[str, str]:
        """Return id -> reason for each controller whose address does not resolve, or leads to the wrong process."""
        return {
            i: r.problem for i, r in self._sorted_records() if r.occupant or isinstance(r.cause, Unresolved | Barred)
        }

    def _sorted_records(self) -> list[tuple[str, _Record]]:
        return sorted(self._records.items(), key=lambda item: natural_order.key(item[0]))

    def _build_peer(
        self, controller_id: str, record: _Record, answer: Answer | None, cluster: ClusterIdentity, now: float
    ) -> Peer:
        unchanged_seconds = max(0.0, now - record.changed_at)
        if answer is None:
            silent_seconds = None if record.silent_since is None else now - record.silent_since
            if silent_seconds is not None and record.unanswered < _MIN_UNANSWERED_POLLS:
                silent_seconds = 0.0
            absence = self.absences().get(controller_id, "")
            last_answer = None if controller_id in self.known_stopped() else record.answer
            return Peer(
                controller_id,
                silent_seconds=silent_seconds,
                absence=absence,
                unchanged_seconds=unchanged_seconds,
                distrusted=record.distrusted,
                last_epoch=last_answer.epoch
                if last_answer is not None and cluster.includes(last_answer.cluster_uuid, last_answer.epoch)
                else None,
            )
        is_same_cluster = cluster.includes(answer.cluster_uuid, answer.epoch, answer.name, answer.dropped)
        return Peer(
            controller_id,
            answers=True,
            holds_data=answer.holds_data and is_same_cluster,
            same_cluster=is_same_cluster,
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
            version_problem=peer_version.find_problem(answer) or "",
        )

    async def _ask(self, controller_id: str, address: str) -> None:
        record = self._records.get(controller_id)
        if record is None or record.conversation.address != address:
            if record is not None:
                record.conversation.close()
            record = self._records[controller_id] = _Record(Conversation(self._dialer, address, patient=True))
        asked_at = time.monotonic()
        boot_time = time.clock_gettime(time.CLOCK_BOOTTIME)
        try:
            answer = await record.conversation.ask()
        except DialError as error:
            if time.monotonic() - asked_at > self._dialer.timing.ask_seconds + _LOCAL_DELAY_SECONDS:
                record.silent_since = None
                record.unanswered = 0
                asked_at = time.monotonic()
            self._record_silence(record, asked_at, str(error))
            record.distrusted = isinstance(error, Distrusted)
            record.cause = error.__cause__
            record.occupant = None
            return
        record.distrusted = False
        record.cause = None
        record.occupant = None
        if answer.controller_id != controller_id:
            # Another controller has this address, or had it when the connection was opened, so reconnect next time.
            record.conversation.look_elsewhere()
            record.occupant = answer
            self._record_silence(
                record, asked_at, f"{address} is now used by member {answer.controller_id or '(unknown)'} instead"
            )
            return
        if answer.stored_index:
            record.stored_index = StoredIndex(answer.name, answer.epoch, answer.stored_index, boot_time)
            answer = msgspec.structs.replace(answer, stored_index=0)  # A new entry is no news for the worker.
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
    def _record_silence(record: _Record, since: float, problem: str) -> None:
        if not record.problem:
            record.changed_at = since
        record.problem = problem
        record.unanswered += 1
        if record.silent_since is None:
            record.silent_since = since


def _is_steady(before: Answer | None, after: Answer) -> bool:
    return before is not None and (before.running, before.leader) == (after.running, after.leader)


def _reset_silence(record: _Record) -> None:
    """Reset the controller's silence timer, if it is running."""
    if record.silent_since is not None:
        record.silent_since = time.monotonic()
        record.unanswered = 0
