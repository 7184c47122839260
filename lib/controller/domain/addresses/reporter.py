"""Reports the addresses at which other machines can dial this controller. It runs on every controller.

The reporter polls the kernel for its addresses four times a second (two requests per poll), and writes any change to
the database. It may miss an address that exists for less than a quarter of a second. That is harmless, because
reporting such an address would only send every agent a useless update.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from controller.api import interfaces
from controller.domain.addresses import tables
from controller.poller import DEADLINE_SECONDS, Poller
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.conf import ControllerConf, is_loopback

log = logging.getLogger(__name__)

# How often to check that the database still has this controller's addresses, even if they have not changed.
_CONFIRM_SECONDS = 30.0

type Endpoints = tuple[tuple[str, ...], int]


def local_endpoints(conf: ControllerConf | None) -> Endpoints:
    """Return this controller's addresses for other machines, and the API's port. Raises OSError.

    If the node binds a loopback address, all controllers share one machine, and that address is the only one.
    """
    if conf is None or conf.local_address is None:
        return (), 0
    if is_loopback(conf.local_address):
        return (conf.local_address,), conf.api_port
    return interfaces.reachable_addresses(interfaces.current()), conf.api_port


class AddressReporter(Poller):
    """Writes this controller's addresses to the database. `own` returns its current addresses and API port."""

    without = "cannot report this controller's addresses"
    # Poll often: an address change must reach the agents within five seconds, and later steps add their own delays.
    poll_seconds = 0.25

    def __init__(self, database: Database, controller_id: str, own: Callable[[], Endpoints]) -> None:
        self._database = database
        self._controller_id = controller_id
        self._get_endpoints = own
        self._written: Endpoints = ((), 0)
        self._confirm_at = 0.0

    async def poll(self) -> bool:
        now = asyncio.get_running_loop().time()
        addresses, port = endpoints = self._get_endpoints()
        if not addresses or (endpoints == self._written and now < self._confirm_at):
            return False

        async def write(tx: Transaction) -> bool:
            return await tables.report(tx, self._controller_id, addresses, port)

        changed = await self._database.run(write, deadline_seconds=DEADLINE_SECONDS)
        if changed:
            log.info("this controller is reachable at %s", ", ".join(addresses))
        self._written, self._confirm_at = endpoints, now + _CONFIRM_SECONDS
        return changed

    def report(self) -> dict[str, Any]:
        addresses, port = self._written
        return {"addresses": list(addresses), "port": port, "problem": self.problem}
