"""What most modules need of a database: transactions, and retries of idempotent transactions.

`Database` and `FencedDatabase` both are Transactors.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Transaction

log = logging.getLogger(__name__)

_T = TypeVar("_T")

_RETRY_SECONDS = 1.0


class Transactor(Protocol):
    async def run(
        self, fn: Callable[[Transaction], Awaitable[_T]], *, read_only: bool = False, deadline_seconds: float = 10
    ) -> _T: ...


async def run_idempotent(
    database: Transactor, change: Callable[[Transaction], Awaitable[_T]], deadline_seconds: float = 10
) -> _T:
    """Run an idempotent `change` like Database.run, and run it again as long as its outcome is unknown."""
    deadline = asyncio.get_running_loop().time() + deadline_seconds
    return await retry.run_idempotent(lambda: database.run(change, deadline_seconds=retry.left(deadline)), deadline)


async def until_done(attempt: Callable[[], Awaitable[_T]]) -> _T:
    """Return the result of `attempt` (idempotent). Repeat it while it raises Indefinite or one of `errors.LATER`.

    Raises Refused, or Indefinite if the refusal follows an attempt that may have taken effect.
    """
    told = ""
    with retry.Doubt() as doubt:
        while True:
            try:
                return await attempt()
            except (*errors.LATER, errors.Indefinite) as error:
                if isinstance(error, errors.Indefinite):
                    doubt.error = error
                log.log(logging.DEBUG if told == str(error) else logging.INFO, "trying again: %s", error)
                told = str(error)
            await asyncio.sleep(_RETRY_SECONDS)
