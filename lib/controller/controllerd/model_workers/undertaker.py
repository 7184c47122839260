"""The undertaker of one model: when the model is destroyed, it removes the model's machines, database and row.

The undertaker runs only on the responsible controller. Each step may be repeated, also by the undertaker of the next
responsible controller:

| the row says | what the undertaker does | and then |
|---|---|---|
| dying | it refuses new machines, removes the model's machines, and waits until they have stopped | the row says dead |
| dead | it deletes the model's database | the row is deleted |

The deletion of the database needs no fence. A dead model's database is never created again
(`controller.domain.models.store.require_database`), so a late deletion by an earlier undertaker does no harm.
docs/contribute/decisions.md explains what happens if a creation overlaps the deletion.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Any

from controller.controllerd.model_workers.manager import ModelWatch
from controller.domain.machines import service
from controller.domain.models import store
from controller.domain.models.model import DYING, Model
from controller.domain.models.service import Models
from controller.leases import Responsibility
from controller.transactor import until_done
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.5


class Undertaker:
    """Waits until its model is dying, then removes the model's machines, database and row. Raises Lost and Fenced."""

    def __init__(self, watch: ModelWatch, models: Models, responsibility: Responsibility) -> None:
        self._watch = watch
        self._models = models
        self._responsibility = responsibility
        self._left = 0

    async def run(self) -> None:
        model = await self._watch.until_not_alive()
        controller = self._responsibility.fenced(self._models.databases.database(CONTROLLER))
        if model.life == DYING:
            log.info("model %s (%s) is being destroyed", model.name, model.uuid)
            await self._empty(model)
            await until_done(lambda: controller.run(lambda tx: store.mark_dead(tx, model.uuid)))
        self._responsibility.fenced(self._models.database(model)).close()
        await until_done(lambda: self._models.databases.delete(model.database))
        await until_done(lambda: controller.run(lambda tx: store.delete(tx, model.uuid)))
        log.info("model %s (%s) was destroyed", model.name, model.uuid)

    async def _empty(self, model: Model) -> None:
        # The model may have been destroyed before its database was created. The steps below need the database.
        await until_done(lambda: self._models.make_database(model))
        database = self._responsibility.fenced(self._models.database(model))

        async def close_model(tx: Transaction) -> int:
            await store.close(tx)
            return await service.remove_all(tx)

        while left := await until_done(lambda: database.run(close_model)):
            if left != self._left:
                log.info("model %s still has %d machines", model.name, left)
                self._watch.machines_changed.set()
            self._left = left
            await asyncio.sleep(_POLL_SECONDS)
        self._left = 0

    def report(self) -> dict[str, Any]:
        return {"left": {"machines": self._left} if self._left else {}}
