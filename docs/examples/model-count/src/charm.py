"""charm.py: an application that asks the controllers for their models."""

import asyncio
import json
from pathlib import Path

import ops

from controller import api

NAME = "controller"


class ModelCount(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self._store = api.Store(Path("/var/lib/model-count"))
        framework.observe(self.on[NAME].relation_changed, self._on_changed)
        framework.observe(self.on.count_models_action, self._on_count)

    def _on_changed(self, event: ops.RelationChangedEvent) -> None:
        data = event.relation.data[event.app]
        if "user-secret" not in data:
            return  # The controllers are not ready. This hook runs again when they are.
        login = self.model.get_secret(id=data["user-secret"]).get_content(refresh=True)
        account = api.Account(login["username"], login["password"])
        endpoints = tuple(json.loads(data["api-endpoints"]))
        entry = api.Entry(data["controller-uuid"], endpoints, data["ca-cert"])
        self._store.add(NAME, entry, account, forget_other=True)

    def _on_count(self, event: ops.ActionEvent) -> None:
        try:
            event.set_results(asyncio.run(self._count()))
        except (api.ClientError, api.RequestFailed, api.StoreError) as error:
            event.fail(str(error))

    async def _count(self) -> dict[str, str]:
        async with await api.Client.connect(self._store, NAME) as client:
            method = "ListModelSummaries"
            found = await client.call("ModelManager", 9, method, None, dict)
            address = client.connection.address
            return {"models": str(len(found["results"])), "controller": str(address)}


if __name__ == "__main__":
    ops.main(ModelCount)
