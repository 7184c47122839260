"""Transaction helpers: dry runs, retries of idempotent transactions, and the interface that they need.

Both `Database` and `FencedDatabase` are Transactors.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import Protocol

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Transaction

log = logging.getLogger(__name__)


_RETRY_SECONDS = 1.0


class Transactor(Protocol):
    async def run[T](
        self, fn: Callable[[Transaction], Awaitable[T]], *, read_only: bool = False, deadline_seconds: float = 10
    ) -> T: ...


async def run_idempotent[T](
    database: Transactor, change: Callable[[Transaction], Awaitable[T]], deadline_seconds: float = 10
) -> T:
    """Run an idempotent `change` like Database.run, retrying for as long as its outcome is unknown."""
    deadline = asyncio.get_running_loop().time() + deadline_seconds
    return await retry.run_idempotent(lambda: database.run(change, deadline_seconds=retry.left(deadline)), deadline)


class _RollBack(Exception):
    """Ends the transaction of a dry run."""


async def dry_run[T](
    run: Callable[[Callable[[Transaction], Awaitable[None]]], Awaitable[None]],
    change: Callable[[Transaction], Awaitable[T]],
) -> T:
    """Return the result of `change`, and roll its transaction back. `run` is a database's `run`, with its options."""
    results: list[T] = []

    async def change_and_roll_back(tx: Transaction) -> None:
        results.append(await change(tx))
        raise _RollBack

    with contextlib.suppress(_RollBack):
        await run(change_and_roll_back)
    return results[-1]


async def until_done[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """Return the result of the idempotent `attempt`, retrying while it raises Indefinite or one of `errors.LATER`.

    Raises Refused, or Indefinite if the refusal follows an attempt that may have taken effect.
    """
    last_message = ""
    with retry.Doubt() as doubt:
        while True:
            try:
                return await attempt()
            except (*errors.LATER, errors.Indefinite) as error:
                if isinstance(error, errors.Indefinite):
                    doubt.error = error
                log.log(logging.DEBUG if last_message == str(error) else logging.INFO, "trying again: %s", error)
                last_message = str(error)
            await asyncio.sleep(_RETRY_SECONDS)
