"""The actions about the users who can log in to the controllers."""

from __future__ import annotations

from typing import Any

import ops

import paths
import storage
from actions import parameters, results
from controller.unit import control_client
from dbaccessor.support import files


class UserActions(ops.Object):
    def __init__(self, charm: ops.CharmBase) -> None:
        super().__init__(charm, "user-actions")
        self._unit = charm.unit.name

    def list_users(self, event: ops.ActionEvent) -> None:
        with results.failing(event):
            found = control_client.get(paths.STATE_DIR, "/users", dict[str, Any])["users"]
            event.set_results(results.listing("users", found, lambda u: f"{u['name']}  {u['access']}  {u['state']}"))

    def add_user(self, event: ops.ActionEvent) -> None:
        wanted = event.load_params(parameters.AddUser)
        with results.failing(event):
            access = "superuser" if wanted.superuser else "login"
            self._keep_registration(event, _post("/users/add", user=wanted.user, access=access))

    def get_client_config(self, event: ops.ActionEvent) -> None:
        with results.failing(event):
            user = event.load_params(parameters.GetClientConfig).user
            self._keep_registration(event, _post("/registration", user=user))

    def disable_user(self, event: ops.ActionEvent) -> None:
        _change(event, "disable")

    def enable_user(self, event: ops.ActionEvent) -> None:
        _change(event, "enable")

    def remove_user(self, event: ops.ActionEvent) -> None:
        _change(event, "remove")

    def _keep_registration(self, event: ops.ActionEvent, opened: dict[str, Any]) -> None:
        # Write the secret registration string to a file, because anyone who can see the model can read action results.
        folder = paths.STATE_DIR / storage.REGISTRATIONS
        folder.mkdir(mode=0o700, exist_ok=True)
        path = folder / opened["user"]
        with files.replacing(path, temporary=folder / ".new") as file:  # A user's name can fill a whole file name.
            file.write(f"{opened['registration']}\n".encode())
        (paths.STATE_DIR / "registration").unlink(missing_ok=True)  # Up to 0.2.0, all users shared this file.
        event.set_results({"user": opened["user"], "file": str(path), "next": f"juju ssh {self._unit} sudo cat {path}"})


def _change(event: ops.ActionEvent, verb: str) -> None:
    with results.failing(event):
        event.set_results(_post(f"/users/{verb}", user=event.load_params(parameters.KnownUser).user))


def _post(target: str, **wanted: str) -> dict[str, Any]:
    return control_client.post(paths.STATE_DIR, target, wanted, dict[str, Any])
