"""Retries a failed operation until the caller's deadline, provided that the failed attempt changed nothing.

NotReady and NotLeader guarantee that nothing was done. Typical reasons are a busy database, a checkpoint, a missing
leader, a database that the node closed, or a connection that ended before COMMIT was sent. After Indefinite, the
operation may have happened. After Refused, a retry would not help.

A call that loses one leader after another may be what crashes them, so `Losses` ends its retries before the deadline.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

from dbaccessor import errors

# Pauses between two attempts. They are long enough to add little load to an election, but shorter than a failover.
FIRST_PAUSE_SECONDS = 0.005
MAX_PAUSE_SECONDS = 0.05
# Two failovers in succession can happen to any call.
MAX_LOST_LEADERS = 3


def left(deadline: float) -> float:
    """Return the seconds until `deadline` (on the event loop's clock), or 0 if it has passed."""
    return max(0.0, deadline - asyncio.get_running_loop().time())


@contextlib.asynccontextmanager
async def in_time(deadline: float, problem: str) -> AsyncIterator[None]:
    """Run the block. If it is still running at `deadline`, cancel it and raise NotReady with the message `problem`."""
    try:
        async with asyncio.timeout_at(deadline):
            yield
    except TimeoutError as error:
        raise errors.NotReady(problem) from error


def pauses() -> Iterator[float]:
    """Yield the pauses between attempts, in seconds, using exponential backoff with jitter."""
    pause = FIRST_PAUSE_SECONDS
    while True:
        yield pause * random.uniform(0.5, 1.5)
        pause = min(2 * pause, MAX_PAUSE_SECONDS)


class Losses:
    """Counts the leaders that were lost while they ran the statements of one call."""

    def __init__(self, limit: float = MAX_LOST_LEADERS) -> None:
        self._limit = limit
        self._count = 0
        self._lost_at = -math.inf

    def note(self, error: errors.DbAccessorError, *, is_last_attempt: bool) -> None:
        """Record an attempt's error. If the call ends after repeated losses, raise one that explains this."""
        loss = _connection_loss(error)
        # A pool can have many connections to one dead leader. Only a later answer shows that there was another.
        if loss is None or loss.answered_at < self._lost_at:
            return
        self._count += 1
        self._lost_at = loss.lost_at
        if self._count >= self._limit or (is_last_attempt and self._count > 1):
            error_class = errors.Indefinite if isinstance(error, errors.Indefinite) else errors.NotReady
            raise error_class(
                f"{error}; the leader was lost {self._count} times during this statement, which may be the cause, so it"
                " was not resent to the next leader: check the members' logs before retrying",
                code=errors.NOT_RESENT,
            ) from error


def _connection_loss(error: BaseException | None) -> errors.ConnectionLoss | None:
    while isinstance(error, errors.DbAccessorError):
        if error.connection_loss is not None:
            return error.connection_loss
        error = error.__cause__
    return None


class Retries:
    """The retry loop for one call, with its deadline and backoff. A blocking driver overrides `has_time` and `pause`.

    `retry_on` lists the errors that are retried. No further attempt starts once `given_up()` is true. The loops of
    one call share their `losses`.
    """

    def __init__(
        self,
        deadline: float,
        given_up: Callable[[], bool] = lambda: False,
        retry_on: tuple[type[errors.DbAccessorError], ...] = (errors.NotReady, errors.NotLeader),
    ) -> None:
        self.deadline = deadline
        self.losses = Losses()
        self._given_up = given_up
        self._after = retry_on
        self._pauses: Iterator[float] | None = None  # None until an attempt has failed.
        self._is_exhausted = False

    async def run[*Arguments, T](self, attempt: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments) -> T:
        """Call `attempt` until it succeeds, and return its result. Raise its last error if no attempt is left.

        An attempt may itself call `run` for one of its steps. If that inner call gives up, so does the outer one.
        """
        replacement: errors.DbAccessorError | None = None
        while True:
            try:
                return await attempt(*arguments)
            except self._after as error:
                self._pauses = self._pauses or pauses()
                seconds = next(self._pauses)
                if error.code == errors.NOT_RESENT or self._given_up() or not self.has_time(error, seconds):
                    self._is_exhausted = True
                self.losses.note(error, is_last_attempt=self._is_exhausted)
                if self._is_exhausted:
                    if replacement and isinstance(error, errors.NotReady) and error.code != errors.NOT_RESENT:
                        raise replacement from error  # The deadline has only cut the last attempt short.
                    raise
                replacement = error if errors.is_being_replaced(error) else None
            await self.pause(seconds)

    def has_time(self, error: errors.DbAccessorError, pause_seconds: float) -> bool:
        """Return whether another attempt can begin in time after this error and this pause."""
        return left(self.deadline) > pause_seconds

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class Doubt:
    """Wraps a loop that retries after Indefinite. The loop sets `error`, and clears it if it learns the outcome.

    While `error` is set, any DbAccessorError that leaves the block is converted to Indefinite. The other errors imply
    that nothing was done, which is true only of the last attempt.
    """

    def __init__(self) -> None:
        self.error: errors.Indefinite | None = None

    def __enter__(self) -> Doubt:
        return self

    def __exit__(self, _kind: object, last: BaseException | None, _traceback: object) -> None:
        if self.error and isinstance(last, errors.DbAccessorError) and not isinstance(last, errors.Indefinite):
            raise errors.Indefinite(f"{self.error}; the retry failed: {last}", code=self.error.code) from last


async def run_idempotent[T](attempt: Callable[[], Awaitable[T]], deadline: float) -> T:
    """Call the idempotent `attempt`, and return its result. After Indefinite, try again until the deadline.

    If a later attempt fails, raise Indefinite, because the earlier attempt may have taken effect.
    """
    with Doubt() as doubt:
        while True:
            try:
                return await attempt()
            except errors.Indefinite as error:
                if left(deadline) <= 0:
                    raise
                doubt.error = error
