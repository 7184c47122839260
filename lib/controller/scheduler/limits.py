"""Limits the concurrent load that jobs put on this controller and the database. Excess work waits its turn."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

# This limit is shared by all jobs. Each statement takes one of the leader's 64 threads, which Raft also needs for disk
# I/O.
MAX_STATEMENTS: Final = 16

_MAX_RUNS_OF_JOB: Final = 4
_MAX_RECORD_WRITES_OF_JOB: Final = 2
_MAX_STATEMENTS_OF_JOB: Final = 4


class Limits:
    """The semaphores of one job. If the job runs for each model, all its models share them.

    - `runs` is held during a scheduled run.
    - `record_writes` is held while a worker changes a record. These writes share a queue with the operator's commands,
      which must not have to wait for a thousand models.

    `all_statements` is the semaphore of MAX_STATEMENTS, which all jobs share.
    """

    def __init__(self, all_statements: asyncio.Semaphore) -> None:
        self.runs = asyncio.Semaphore(_MAX_RUNS_OF_JOB)
        self.record_writes = asyncio.Semaphore(_MAX_RECORD_WRITES_OF_JOB)
        self._statements = asyncio.Semaphore(_MAX_STATEMENTS_OF_JOB)
        self._all_statements = all_statements

    @contextlib.asynccontextmanager
    async def statement(self) -> AsyncIterator[None]:
        """Wait until the job may run another SQL statement, and count that statement during the block."""
        async with self._statements, self._all_statements:
            yield
