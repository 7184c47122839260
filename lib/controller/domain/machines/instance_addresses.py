"""Asks a provider for the current addresses of instances. An instance may get its address late, or get another one."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Collection
from typing import Final

from controller.domain.providers.interface import Instance, Provider, ProviderError

# The provisioner begins no start and no stop meanwhile.
_SECONDS: Final = 3.0


async def current(provider: Provider, instances: Collection[Instance], calls: int) -> dict[str, str]:
    """Return the addresses by uuid, with at most `calls` requests at a time. Leave out those that are not known."""
    found = {instance.uuid: instance.address for instance in instances}
    waiting = [instance.uuid for instance in instances if not instance.address and not instance.is_unreachable]
    random.shuffle(waiting)  # If the time does not suffice for all, the next call begins with other instances.

    async def ask() -> None:
        while waiting:
            uuid = waiting.pop()
            with contextlib.suppress(ProviderError):
                found[uuid] = await provider.address(uuid)

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_SECONDS), asyncio.TaskGroup() as group:
            for _ in range(min(calls, len(waiting))):
                group.create_task(ask())
    return {uuid: address for uuid, address in found.items() if address}
