"""Creates, lists and destroys models, each with a database of its own. Any controller can do this.

All operations are idempotent: if an outcome is in doubt, call again.
"""

from __future__ import annotations

import asyncio
import logging

from controller import schema
from controller.domain.models import store
from controller.domain.models.listing import ModelList, Watched
from controller.domain.models.model import CONTROLLER as OWN_MODEL
from controller.domain.models.model import DEAD, Model, check_name, check_uuid, new_uuid
from controller.node import Databases
from controller.transactor import run_idempotent
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.schema import Patch

log = logging.getLogger(__name__)


class Models:
    def __init__(self, databases: Databases) -> None:
        self.databases = databases
        self._list = ModelList(lambda: self._database)

    async def all(self, *, deadline_seconds: float = 10) -> tuple[Model, ...]:
        return store.models(await self._database.read(store.ALL, deadline_seconds=deadline_seconds))

    async def of(self, uuid: str) -> Model | None:
        """Return the model with this uuid, None if there is none. The uuid "" means the controllers' own model."""
        models = store.models(await self._database.read(store.ONE, ("" if uuid else OWN_MODEL, uuid)))
        return models[0] if models else None

    async def watched(self) -> Watched:
        """Return all models, possibly slightly stale. The same object is returned until a model changes."""
        return await self._list.current()

    async def announce_revoked_login(self, model: Model) -> None:
        """Tell all controllers that an agent's secret was replaced or deleted. Call this after the change.

        An error is only logged, because the controllers also check all models in turn (`apiserver.revocation`).
        """
        try:
            await run_idempotent(self._database, lambda tx: store.announce_machine_changes(tx, model.uuid), 3)
        except errors.DbAccessorError as error:
            log.warning("model %s: connections with a revoked login may stay open for a while: %s", model.name, error)

    async def add(self, name: str, uuid: str = "", owner: str = "", *, deadline_seconds: float = 15) -> Model:
        """Create a model with an empty database of its own. Raises Refused if the name is taken or not allowed.

        After Indefinite, repeat the call with the same uuid: this never creates a second model. The model may then have
        a row and no database yet. The model-worker-managers create that database too.
        """
        check_name(name)
        uuid = check_uuid(uuid) if uuid else new_uuid()
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        model = await run_idempotent(self._database, lambda tx: store.add(tx, uuid, name, owner), deadline_seconds)
        try:
            await self.make_database(model, deadline_seconds=retry.left(deadline))
        except errors.LATER as error:  # Raised as they are, these errors would imply that nothing was done.
            raise errors.Indefinite(f"model {name} was added, but its database is not ready yet: {error}") from error
        return model

    async def destroy(self, model: str) -> Model:
        """Start destroying a model, given by name or uuid, and return its new state. Raises Refused."""
        in_doubt: list[Model] = []

        async def begin(tx: Transaction) -> Model:
            if in_doubt and await store.find(tx, in_doubt[0].uuid) is None:
                return Model(in_doubt[0].uuid, in_doubt[0].name, in_doubt[0].owner, DEAD, in_doubt[0].created)
            dying = await store.begin_to_destroy(tx, in_doubt[0].uuid if in_doubt else model)
            in_doubt[:] = [dying]  # A retry must use this uuid: by then, the name may belong to a new model.
            return dying

        return await run_idempotent(self._database, begin)

    async def make_database(self, model: Model, *, deadline_seconds: float = 30) -> tuple[Patch, ...]:
        """Create the model's database and tables. Return the patches that cannot be applied yet. Idempotent.

        Raises Refused if the database or a table is missing, and the model is dead or deleted.
        """
        return await self.databases.create(
            model.database,
            schema.model_patches(),
            provided=lambda tx: store.require_database(tx, model.uuid),
            deadline_seconds=deadline_seconds,
        )

    def database(self, model: Model) -> Database:
        """Return the handle to the model's own database. Its methods raise Refused once the database is deleted."""
        return self.databases.database(model.database)

    @property
    def _database(self) -> Database:
        return self.databases.database(CONTROLLER)
