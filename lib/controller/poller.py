"""The base class of workers that periodically check rows in the database, and bring them up to date."""

from __future__ import annotations

import logging

from dbaccessor import errors
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

# The deadline of one transaction.
DEADLINE_SECONDS = 5.0


class Poller:
    problem = ""  # The error from the last call to `poll`, or "" if it succeeded.
    without = ""  # The consequence if `poll` fails, such as "rows of deleted models stay". Logged before the error.
    poll_seconds = 1.0

    async def poll(self) -> bool:
        raise NotImplementedError

    async def run(self) -> None:
        """Call `poll` periodically until cancelled. Raises Lost or Fenced if another controller is responsible."""
        while True:
            try:
                await self.poll()
                self.problem = ""
            except (errors.DbAccessorError, OSError) as error:
                # Only log the error, even if a write's outcome is unknown: the next `poll` reads the rows again.
                if str(error) != self.problem:
                    log.warning("%s: %s", self.without, error)
                self.problem = str(error)
            await ticks.next_tick(self.poll_seconds)
