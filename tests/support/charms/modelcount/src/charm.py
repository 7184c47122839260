"""charm.py: an application that asks the controllers for their models."""

import asyncio
import json
from pathlib import Path

import ops

from controller.api import Account, Client, ClientError, Entry, RequestFailed, Store, StoreError

NAME = "controller"


class ModelCount(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self._store = Store(Path("/var/lib/model-count"))
        framework.observe(self.on[NAME].relation_changed, self._on_changed)
        framework.observe(self.on.count_models_action, self._on_count)

    def _on_changed(self, event: ops.RelationChangedEvent) -> None:
        told = event.relation.data[event.app]
        if "user-secret" not in told:
            return  # The controllers are not ready. This hook runs again when they are.
        login = self.model.get_secret(id=told["user-secret"]).get_content(refresh=True)
        entry = Entry(told["controller-uuid"], tuple(json.loads(told["api-endpoints"])), told["ca-cert"])
        self._store.add(NAME, entry, Account(login["username"], login["password"]), forget_other=True)

    def _on_count(self, event: ops.ActionEvent) -> None:
        try:
            event.set_results(asyncio.run(self._count()))
        except (ClientError, RequestFailed, StoreError) as error:
            event.fail(str(error))

    async def _count(self) -> dict[str, str]:
        async with await Client.connect(self._store, NAME) as client:
            found = await client.call("ModelManager", 9, "ListModelSummaries", None, dict)
            return {"models": str(len(found["results"])), "controller": str(client.connection.address)}


if __name__ == "__main__":
    ops.main(ModelCount)
