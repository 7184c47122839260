"""A controller's models. Each is a separate run, so models share neither machines nor a network.

The run in the controller's home is the controller model, named `controller` as in Juju. The other models are in
`HOME/models/NAME`, and stop when the controller model does.
"""

from __future__ import annotations

import re
from pathlib import Path

from localjuju.client import Client, ClientError, NotRunning

# The names of the controller, its only user and the controller model.
CONTROLLER_NAME = "localjuju"
USER = "admin"
CONTROLLER = "controller"
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")


class Models:
    """The models of the controller in this home."""

    def __init__(self, home: Path | str | None = None) -> None:
        self.controller = Client(home)

    def names(self) -> list[str]:
        """Return the names of the running models, starting with the controller model."""
        if not self.controller.home.is_locked():
            return []
        folder = self.controller.home.models
        others = sorted(path.name for path in folder.iterdir()) if folder.is_dir() else []
        return [CONTROLLER, *(name for name in others if self._client(name).home.is_locked())]

    def client(self, name: str) -> Client:
        """Return the client of one model. Raises NotRunning if there is no such model."""
        if name not in self.names():
            raise NotRunning(f"model {name} not found")
        return self._client(name)

    def add(self, name: str) -> Client:
        """Start an empty model. It has the Juju version, cloud and preloaded packages of the controller's own model.

        Raises ClientError.
        """
        run = self.controller.home.read_run()
        if run is None:
            raise ClientError(
                f"no controller is running in {self.controller.home.path}; start one with `localjuju bootstrap`"
            )
        if not _NAME.fullmatch(name):
            raise ClientError(
                f'"{name}" is not a valid name: model names may only contain lowercase letters, digits and hyphens'
            )
        if name in self.names():
            raise ClientError(f'model "{name}" already exists')
        client = self._client(name)
        controller_settings = self.controller.call("ping")
        client.bootstrap(
            die_with=run.init,
            model=name,
            preload=controller_settings["preload"],
            cloud=controller_settings["cloud"],
            juju_version=controller_settings["juju-version"],
        )
        return client

    def remove(self, name: str) -> None:
        """Destroy a model and everything in it. Raises ClientError if there is no such model."""
        if name == CONTROLLER:
            raise ClientError(f'"{name}" is the controller\'s own model; use `localjuju destroy` to remove all models')
        self.client(name).destroy()

    def _client(self, name: str) -> Client:
        return self.controller if name == CONTROLLER else Client(self.controller.home.models / name)
