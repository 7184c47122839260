"""The undertaker, which removes a model's machines, database and row when the model is destroyed.

The undertaker runs only on the responsible controller. Each step can safely be repeated, including by the next
responsible controller:

| state in the row | action | result |
|---|---|---|
| dying | reject new machines, remove the model's machines, and wait until they have stopped | the state becomes dead |
| dead | delete the model's database | the row is deleted |

Deleting the database needs no fence. A dead model's database is never created again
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
        self._machines_left = 0

    async def run(self) -> None:
        model = await self._watch.until_not_alive()
        controller = self._responsibility.fenced(self._models.databases.database(CONTROLLER))
        if model.life == DYING:
            log.info("model %s (%s) is being destroyed", model.name, model.uuid)
            await self._remove_machines(model)
            await until_done(lambda: controller.run(lambda tx: store.mark_dead(tx, model.uuid)))
        self._responsibility.fenced(self._models.database(model)).close()
        await until_done(lambda: self._models.databases.delete(model.database))
        await until_done(lambda: controller.run(lambda tx: store.delete(tx, model.uuid)))
        log.info("model %s (%s) was destroyed", model.name, model.uuid)

    async def _remove_machines(self, model: Model) -> None:
        # The model may have been destroyed before its database was created. The steps below need the database.
        await until_done(lambda: self._models.make_database(model))
        database = self._responsibility.fenced(self._models.database(model))

        async def close_model(tx: Transaction) -> int:
            await store.close(tx)
            return await service.remove_all(tx)

        while machines_left := await until_done(lambda: database.run(close_model)):
            if machines_left != self._machines_left:
                log.info("model %s still has %d machines", model.name, machines_left)
                self._watch.machines_changed.set()
            self._machines_left = machines_left
            await asyncio.sleep(_POLL_SECONDS)
        self._machines_left = 0

    def report(self) -> dict[str, Any]:
        return {"left": {"machines": self._machines_left} if self._machines_left else {}}
