"""Retries a failed operation until the caller's deadline, if the failed attempt has certainly changed nothing.

After NotReady and NotLeader, it is certain that nothing was done. Typical reasons are a busy database, a checkpoint, a
missing leader, a database that the node closed, or a connection that ended before COMMIT was sent. After Indefinite,
the operation may have happened. After Refused, a retry would not help.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TypeVar

from dbaccessor import errors

_T = TypeVar("_T")

# Pauses between two attempts. They are long enough to add little load to an election, but shorter than a failover.
FIRST_PAUSE_SECONDS = 0.005
MAX_PAUSE_SECONDS = 0.05


def left(deadline: float) -> float:
    """Return the seconds until `deadline` (on the event loop's clock), or 0 if it has passed."""
    return max(0.0, deadline - asyncio.get_running_loop().time())


@contextlib.asynccontextmanager
async def in_time(deadline: float, problem: str) -> AsyncIterator[None]:
    """Run the block. If it has not ended at `deadline`, cancel it, and raise NotReady with the text `problem`."""
    try:
        async with asyncio.timeout_at(deadline):
            yield
    except TimeoutError as error:
        raise errors.NotReady(problem) from error


def pauses() -> Iterator[float]:
    """Yield the pauses between attempts, in seconds. They grow, and are partly random."""
    pause = FIRST_PAUSE_SECONDS
    while True:
        yield pause * random.uniform(0.5, 1.5)
        pause = min(2 * pause, MAX_PAUSE_SECONDS)


async def until_done(attempt: Callable[[], Awaitable[_T]], deadline: float, given_up: Callable[[], bool]) -> _T:
    """Call `attempt` until it succeeds, and return its result. Retry only after NotReady and NotLeader.

    Raise the last of these errors if the deadline leaves no time for another attempt, or if `given_up()` is true.
    """
    waits = pauses()
    while True:
        try:
            return await attempt()
        except (errors.NotReady, errors.NotLeader) as error:
            if error.code == errors.NOT_RESENT or given_up() or left(deadline) <= (wait := next(waits)):
                raise
        await asyncio.sleep(wait)


class Doubt:
    """Surrounds a loop that retries after Indefinite. The loop sets `error`, and clears it if it learns the outcome.

    While `error` is set, every DbAccessorError leaves the block as Indefinite. The other errors say that nothing was
    done, which is true only of the last attempt.
    """

    def __init__(self) -> None:
        self.error: errors.Indefinite | None = None

    def __enter__(self) -> Doubt:
        return self

    def __exit__(self, _kind: object, last: BaseException | None, _traceback: object) -> None:
        if self.error and isinstance(last, errors.DbAccessorError) and not isinstance(last, errors.Indefinite):
            raise errors.Indefinite(f"{self.error}; asked again: {last}", code=self.error.code) from last


async def run_idempotent(attempt: Callable[[], Awaitable[_T]], deadline: float) -> _T:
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
