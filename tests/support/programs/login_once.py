"""One of many logins that share a store: `python -m programs.login_once FOLDER` prints where it logged in."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from controller.api.client.client import Client
from controller.api.client.store import Store
from controller.hactl.verbs.client import PACE


async def log_in(folder: str) -> None:
    store = Store(Path(folder))
    sys.stdin.read()  # Wait, so that all processes start together.
    first = store.find("prod").entry.api_endpoints[0]
    async with await Client.connect(store, "prod", pace=PACE) as client:
        await client.call("Pinger", 1, "Ping")
    print(first, client.connection.address)


if __name__ == "__main__":
    asyncio.run(log_in(sys.argv[1]))
