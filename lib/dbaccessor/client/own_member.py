"""Asks the local member for information that a program would otherwise request from the whole cluster.

The member already has connections to the others, and coalesces concurrent requests from programs, so a hundred workers
can start together without hundreds of handshakes. A program never depends on the member: if there is no hint, or the
member is late, the program asks the cluster itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from pathlib import Path
from typing import Final

from dbaccessor.state import hint_socket
from dbaccessor.state.hint_socket import Hint, LeaderQuery, Question

# A member that takes longer than this to respond is *late*, and may be frozen. A shorter limit would send all programs
# on a busy machine to the other members, and a frozen leader is not replaced much sooner anyway.
LATE_SECONDS: Final = 1.0
CONFIRM_SECONDS: Final = 2.0
# A late member is asked again after this long.
_GIVE_UP_SECONDS: Final = 10.0
# While the member reports no leader, it is asked at most this often.
_PAUSE_SECONDS: Final = 0.25


class OwnMember:
    """A program's view of the member in one state directory. Use it on one event loop at a time.

    A request continues after its caller gives up, so that the next caller knows that the member is late.
    """

    def __init__(self, state_dir: Path) -> None:
        self._state_dir = state_dir
        self._asked_at: dict[asyncio.Task[Hint | None], float] = {}  # The unanswered requests.
        self._leader_question: asyncio.Task[Hint | None] | None = None
        self._leader_asked_at = -math.inf
        self._knew_leader = True

    async def leader(self) -> Hint | None:
        """Return a hint that names the leader, or None.

        If the member reported no leader last time, return None immediately and ask in the background, so that the
        caller's own search is not delayed during an election.
        """
        question = self._leader_question
        if question is None or question.done():
            if not self._knew_leader and time.monotonic() < self._leader_asked_at + _PAUSE_SECONDS:
                return None
            question = self._ask_for_leader()
        if not self._knew_leader or self._is_late():
            return None
        return await _wait_for(question, self._leader_asked_at + LATE_SECONDS - time.monotonic())

    async def confirm(self, question: Question, seconds: float) -> Hint | None:
        """Return the member's confirmation, or None if it does not arrive within `seconds`."""
        if self._is_late():
            return None
        return await _wait_for(self._send(question), min(seconds, CONFIRM_SECONDS))

    def _is_late(self) -> bool:
        return time.monotonic() - min(self._asked_at.values(), default=math.inf) > LATE_SECONDS

    def _ask_for_leader(self) -> asyncio.Task[Hint | None]:
        def record(task: asyncio.Task[Hint | None]) -> None:
            self._knew_leader = task.cancelled() or task.result() is not None

        self._leader_asked_at = time.monotonic()
        self._leader_question = self._send(LeaderQuery())
        self._leader_question.add_done_callback(record)
        return self._leader_question

    def _send(self, question: Question) -> asyncio.Task[Hint | None]:
        task = asyncio.create_task(self._exchange(question))
        self._asked_at[task] = time.monotonic()
        task.add_done_callback(self._asked_at.pop)
        return task

    async def _exchange(self, question: Question) -> Hint | None:
        with contextlib.suppress(OSError):  # This includes TimeoutError.
            async with asyncio.timeout(_GIVE_UP_SECONDS):
                return await hint_socket.ask(self._state_dir, question)
        return None


async def _wait_for(question: asyncio.Task[Hint | None], seconds: float) -> Hint | None:
    await asyncio.wait({question}, timeout=max(0.0, seconds))
    return question.result() if question.done() and not question.cancelled() else None
