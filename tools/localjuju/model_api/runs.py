"""Looks up the controller's models for the API, by name or UUID. Each model is a run, whose daemon does the work."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from localjuju import client as clients
from localjuju import home as homes
from localjuju.client import Client, ClientError
from localjuju.model_api.operations import Operations
from localjuju.models import Models

_MAX_RESPONSE_BYTES = 64 << 20


class ModelRun:
    """One model. Its operations are visible only to API clients."""

    def __init__(self, name: str, uuid: str, client: Client) -> None:
        self.name = name
        self.uuid = uuid
        self.operations = Operations()
        self._client = client

    async def ask(self, verb: str, *, deadline_seconds: float = 30.0, **params: Any) -> Any:
        """Send a request to the model's daemon. The asynchronous equivalent of `Client.call`. Raises ClientError."""
        return await ask(self._client, verb, deadline_seconds, params)

    async def application(self, name: str) -> dict[str, Any]:
        """Return an application's entry in `juju status`. Raises ClientError."""
        applications: dict[str, Any] = (await self.ask("status"))["applications"]
        if name not in applications:
            raise ClientError(f'application "{name}" not found')
        application: dict[str, Any] = applications[name]
        return application


class Controller:
    """The controller and its models. `endpoint` is the address at which this API is served."""

    def __init__(self, models: Models, uuid: str, endpoint: str, certificate: str, version: str) -> None:
        self.models = models
        self.uuid = uuid
        self.endpoint = endpoint
        self.certificate = certificate
        self.version = version
        self._runs_by_uuid: dict[str, ModelRun] = {}

    async def runs(self) -> list[ModelRun]:
        """Return the running models, starting with the controller model."""
        runs_by_uuid = {}
        for name in self.models.names():
            try:
                client = self.models.client(name)
                uuid = (await ask(client, "ping", 10.0, {}))["uuid"]
            except clients.NotRunning:
                continue  # The model is starting or stopping.
            runs_by_uuid[uuid] = self._runs_by_uuid.get(uuid) or ModelRun(name, uuid, client)
        self._runs_by_uuid = runs_by_uuid
        return list(runs_by_uuid.values())

    async def run(self, uuid: str) -> ModelRun:
        """Return one model. Raises ClientError if there is none with this UUID."""
        if uuid not in self._runs_by_uuid:
            await self.runs()
        if uuid not in self._runs_by_uuid:
            raise ClientError(f'model "{uuid}" not found')
        return self._runs_by_uuid[uuid]

    async def add(self, name: str) -> ModelRun:
        """Start a model. Raises ClientError."""
        await asyncio.to_thread(self.models.add, name)
        return next(run for run in await self.runs() if run.name == name)

    async def remove(self, uuid: str) -> None:
        """Destroy a model. Raises ClientError."""
        run = await self.run(uuid)
        await asyncio.to_thread(self.models.remove, run.name)
        self._runs_by_uuid.pop(uuid, None)


async def ask(client: Client, verb: str, deadline_seconds: float, params: dict[str, Any]) -> Any:
    """Send one request to a daemon and return the result. Raises ClientError."""
    try:
        async with asyncio.timeout(deadline_seconds):
            connection = homes.connect(client.home.path / "api.socket", deadline_seconds)
            connection.setblocking(False)
            reader, writer = await asyncio.open_unix_connection(sock=connection, limit=_MAX_RESPONSE_BYTES)
            try:
                writer.write(json.dumps({"verb": verb, "params": params}).encode() + b"\n")
                return clients.result(verb, await reader.readline())
            finally:
                writer.close()
    except TimeoutError:
        raise ClientError(f"{verb}: no response within {deadline_seconds:.0f} s") from None
    except OSError as error:
        raise clients.NotRunning(f"the model has stopped ({error.strerror})") from None
