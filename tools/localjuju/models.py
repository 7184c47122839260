"""The models of a controller. Each is a run of its own, so that models share neither machines nor a network.

The run in the controller's home is its first model, named `controller` as in Juju. The others are in
`HOME/models/NAME`, and end with the first one.
"""

from __future__ import annotations

import re
from pathlib import Path

from localjuju.client import Client, ClientError, NotRunning

# The name of the controller among others, of its only user, and of its own model.
CONTROLLER_NAME = "localjuju"
USER = "admin"
CONTROLLER = "controller"
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")


class Models:
    """The models of the controller in this home."""

    def __init__(self, home: Path | str | None = None) -> None:
        self.controller = Client(home)

    def names(self) -> list[str]:
        """Return the models that run now, the first one first."""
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
        like = self.controller.call("ping")
        client.bootstrap(
            die_with=run.init,
            model=name,
            preload=like["preload"],
            cloud=like["cloud"],
            juju_version=like["juju-version"],
        )
        return client

    def remove(self, name: str) -> None:
        """End a model, and remove all of it. Raises ClientError if there is no such model."""
        if name == CONTROLLER:
            raise ClientError(f'"{name}" is the controller\'s own model; use `localjuju destroy` to remove all models')
        self.client(name).destroy()

    def _client(self, name: str) -> Client:
        return self.controller if name == CONTROLLER else Client(self.controller.home.models / name)
