"""Finds the cluster's instances that don't belong to any machine, so that `hactl machines` can list them.

They are never stopped, because no request to remove them is recorded. A restore or a recovery may have lost their rows.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from controller.domain.machines import tables
from controller.domain.models import store
from controller.domain.models.model import CONTROLLER as OWN_MODEL
from controller.domain.models.model import no_such
from controller.domain.providers.interface import Instance, Provider, ProviderError
from controller.node import Databases
from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER

# Kept short, because an operator is waiting, possibly to find out why the provider is not responding.
_PROVIDER_SECONDS: Final = 3.0


async def find(
    databases: Databases, find_provider: Callable[[str], Awaitable[Provider | None]], model: str
) -> list[Instance]:
    """Return the model's instances that have no machine. For the `controller` model, add those of unknown models.

    `model` is a name or a uuid, and `find_provider` takes a uuid. Raises NotReady and Refused.
    """
    controller = databases.database(CONTROLLER)
    model_row = await controller.run(lambda tx: store.find(tx, model), read_only=True)
    if model_row is None:
        raise errors.Refused(no_such(model))
    # List before reading the rows, because a row is always written before its instance is created.
    try:
        if (provider := await find_provider(model_row.uuid)) is None:
            return []
        async with asyncio.timeout(_PROVIDER_SECONDS):
            model_instances = await provider.list()
            by_model = await provider.list_by_model() if model_row.name == OWN_MODEL else {}
    except (ProviderError, TimeoutError) as error:
        raise errors.NotReady(str(error) or f"the provider did not respond within {_PROVIDER_SECONDS:g} s") from error
    models = {row.uuid for row in store.models(await controller.read(store.ALL))} if by_model else set()
    machines = {
        machine.uuid for machine in await databases.database(model_row.database).run(tables.listed, read_only=True)
    }
    orphans = [instance for uuid, instances in by_model.items() if uuid not in models for instance in instances]
    return [*(instance for instance in model_instances if instance.uuid not in machines), *orphans]
