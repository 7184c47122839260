"""Asks a provider for instances' current addresses, which may be assigned late or change over time."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Collection
from typing import Final

from controller.domain.providers.interface import Instance, Provider, ProviderError

# Kept short, because the provisioner can't begin any starts or stops during the lookup.
_TIMEOUT_SECONDS: Final = 3.0


async def current(provider: Provider, instances: Collection[Instance], calls: int) -> dict[str, str]:
    """Return the known addresses by uuid, making at most `calls` concurrent requests."""
    addresses = {instance.uuid: instance.address for instance in instances}
    pending = [instance.uuid for instance in instances if not instance.address and not instance.is_unreachable]
    random.shuffle(pending)  # If time runs out, the next call starts with different instances.

    async def look_up() -> None:
        while pending:
            uuid = pending.pop()
            with contextlib.suppress(ProviderError):
                addresses[uuid] = await provider.address(uuid)

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_TIMEOUT_SECONDS), asyncio.TaskGroup() as group:
            for _ in range(min(calls, len(pending))):
                group.create_task(look_up())
    return {uuid: address for uuid, address in addresses.items() if address}
