"""Handles the requests on one websocket: first a login, then concurrent calls to any facade."""

from __future__ import annotations

import asyncio
import itertools
import json
import logging
from collections.abc import Callable
from typing import Any

from localjuju.client import ClientError
from localjuju.model_api import actions, applications, controllers, facade, model_config, watching
from localjuju.model_api.facade import APIError, Facade, Watcher
from localjuju.model_api.runs import Controller, ModelRun
from localjuju.model_api.websocket import WebSocket

log = logging.getLogger(__name__)

FACADES: dict[str, Facade] = {
    found.name: found
    for module in (controllers, model_config, applications, actions, watching)
    for found in module.FACADES
}


class Session:
    """One API connection. `allows` checks credentials. `model_uuid` is None for a controller connection."""

    def __init__(
        self, socket: WebSocket, controller: Controller, allows: Callable[[str, str], bool], model_uuid: str | None
    ) -> None:
        self.controller = controller
        self._socket = socket
        self._allows = allows
        self._model_uuid = model_uuid
        self._model: ModelRun | None = None
        self._user = ""
        self._watchers: dict[str, Watcher] = {}
        self._numbers = itertools.count(1)

    @property
    def model(self) -> ModelRun:
        """Return the model of this connection. Raises APIError on a connection to the controller."""
        if self._model is None:
            raise APIError("this connection is to the controller, not to a model", facade.NOT_IMPLEMENTED)
        return self._model

    def add_watcher(self, watcher: Watcher) -> str:
        number = str(next(self._numbers))
        self._watchers[number] = watcher
        return number

    def watcher(self, id: str) -> Watcher:
        """Return a watcher of this connection. Raises APIError."""
        if id not in self._watchers:
            raise APIError("unknown watcher id", facade.NOT_FOUND)
        return self._watchers[id]

    def remove_watcher(self, id: str) -> None:
        self._watchers.pop(id, None)

    async def run(self) -> None:
        """Serve until the client closes the connection, then cancel its pending requests."""
        async with asyncio.TaskGroup() as group:
            requests = set()
            async for message in self._socket.messages():
                request = group.create_task(self._respond(json.loads(message)))
                requests.add(request)
                request.add_done_callback(requests.discard)
            for request in requests:
                request.cancel()

    async def _respond(self, request: dict[str, Any]) -> None:
        response: dict[str, Any] = {"request-id": request["request-id"], "response": {}}
        try:
            response["response"] = await self._call(request)
        except (APIError, ClientError) as error:
            fault = facade.fault(error)
            response |= {"error": fault["message"], "error-code": fault["code"]}
        except Exception as error:
            log.exception("%s.%s", request.get("type"), request.get("request"))
            response |= {"error": f"localjuju failed: {error!r}", "error-code": ""}
        await self._socket.send(json.dumps(response).encode())

    async def _call(self, request: dict[str, Any]) -> Any:
        name, method, params = request["type"], request["request"], request.get("params") or {}
        if (name, method) == ("Admin", "Login"):
            return await self._login(params)
        if not self._user:
            raise APIError("not logged in", facade.UNAUTHORIZED)
        target_facade = FACADES.get(name)
        if target_facade is None or request.get("version") != target_facade.version:
            raise APIError(f'unknown version ({request.get("version")}) of interface "{name}"', facade.NOT_IMPLEMENTED)
        if method not in target_facade.methods:
            method_name = f"{name}({target_facade.version}).{method}"
            raise APIError(
                f"no such request - method {method_name} is not implemented by localjuju", facade.NOT_IMPLEMENTED
            )
        # A watcher's id is sent outside the parameters. Go matches keys case-insensitively, so accept both spellings.
        return await target_facade.methods[method](self, {**params, "id": request.get("id") or request.get("Id") or ""})

    async def _login(self, params: dict[str, Any]) -> dict[str, Any]:
        tag = params.get("auth-tag") or ""
        if not self._allows(tag, params.get("credentials") or ""):
            raise APIError("invalid entity name or password", facade.UNAUTHORIZED)
        if self._model_uuid:
            self._model = await self.controller.run(self._model_uuid)
        self._user = tag
        host, _, port = self.controller.endpoint.rpartition(":")
        return {
            "servers": [[{"value": host, "port": int(port), "type": "ipv4", "scope": "machine-local"}]],
            "controller-tag": f"controller-{self.controller.uuid}",
            "server-version": self.controller.version,
            "facades": [{"name": f.name, "versions": [f.version]} for f in FACADES.values()],
            "user-info": {
                "display-name": "admin",
                "identity": tag,
                "controller-access": "superuser",
                "model-access": "admin" if self._model else "",
            },
            **({"model-tag": f"model-{self._model.uuid}"} if self._model else {}),
        }
