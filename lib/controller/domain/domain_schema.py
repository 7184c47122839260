"""The domain-schema manifold: brings the schema of the controller database up to date, then offers the databases.

Every worker that uses a database has this manifold as an input, so it starts only once the node is serving and its
tables exist. It also never sees a schema that only a newer version of this program understands.
"""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from controller import schema
from controller.domain.models import store
from controller.engine import Getter, Manifold, Offer, gate
from controller.node import Databases
from controller.transactor import until_done
from dbaccessor.client.aio import schema as patching
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.schema import Patch

log = logging.getLogger(__name__)

NAME = "domain-schema"

# How often to check whether all controllers run the version that the next patch needs.
_RECHECK_SECONDS = 30.0


async def bring_up_to_date(databases: Databases) -> tuple[Patch, ...]:
    """Apply the missing patches of the controller database.

    Return the patches that must wait, because some controllers still run an older version. Idempotent. Raises Refused
    if only a newer version of this program understands the database.
    """
    patches = schema.controller_patches()

    async def apply(tx: Transaction) -> tuple[Patch, ...]:
        # The lowest version that any controller runs. This controller is included: its node has written its row by now.
        lowest = (await tx.query("SELECT coalesce(min(application), 0) FROM controller_node")).scalar()
        waiting = await patching.apply(
            tx, patches, own_version=schema.VERSION, lowest_version=lowest, ledger=schema.LEDGER
        )
        await store.make_controller_model(tx)
        return waiting

    return await databases.database(CONTROLLER).run(apply)


class Patched(Offer):
    """Offers the databases, and applies the `waiting` patches once all controllers run the version that they need.

    `again` applies whichever patches it can, and returns those that are still waiting. It must be idempotent.
    """

    def __init__(
        self, value: object, waiting: tuple[Patch, ...], again: Callable[[], Awaitable[tuple[Patch, ...]]]
    ) -> None:
        super().__init__(value)
        self._waiting = waiting
        self._apply_patches = again

    async def run(self) -> None:
        while self._waiting:
            for patch in self._waiting:
                log.info("schema patch %s is deferred until all controllers run version %d", patch.name, patch.needs)
            await asyncio.sleep(_RECHECK_SECONDS)
            self._waiting = await until_done(self._apply_patches)
        await super().run()

    def report(self) -> dict[str, Any]:
        return {"version": schema.VERSION, "waiting": [patch.name for patch in self._waiting]}


def manifold(node: str) -> Manifold:
    """Return the domain-schema manifold. `node` is the name of the manifold that offers the Databases."""

    def make(get: Getter) -> Callable[[], Awaitable[Offer]]:
        databases = get(node, Databases)

        async def prepare() -> Offer:
            apply = functools.partial(bring_up_to_date, databases)
            await databases.until_serving()
            return Patched(databases, await until_done(apply), apply)

        return prepare

    return gate(make, (node,))
