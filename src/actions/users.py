"""The actions that manage the users who can log in to the controllers."""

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
        with results.fail_on_error(event):
            users = control_client.get(paths.STATE_DIR, "/users", dict[str, Any])["users"]
            event.set_results(results.listing("users", users, lambda u: f"{u['name']}  {u['access']}  {u['state']}"))

    def add_user(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.AddUser)
        with results.fail_on_error(event):
            access = "superuser" if params.superuser else "login"
            self._save_registration(event, _post("/users/add", user=params.user, access=access))

    def get_client_config(self, event: ops.ActionEvent) -> None:
        with results.fail_on_error(event):
            user = event.load_params(parameters.GetClientConfig).user
            self._save_registration(event, _post("/registration", user=user))

    def disable_user(self, event: ops.ActionEvent) -> None:
        _change_user(event, "disable")

    def enable_user(self, event: ops.ActionEvent) -> None:
        _change_user(event, "enable")

    def remove_user(self, event: ops.ActionEvent) -> None:
        _change_user(event, "remove")

    def _save_registration(self, event: ops.ActionEvent, response: dict[str, Any]) -> None:
        # Write the secret registration string to a file, because anyone who can see the model can read action results.
        directory = paths.STATE_DIR / storage.REGISTRATIONS
        directory.mkdir(mode=0o700, exist_ok=True)
        path = directory / response["user"]
        # The temporary name is fixed, because a user name can be as long as the longest file name.
        with files.replacing(path, temporary=directory / ".new") as file:
            file.write(f"{response['registration']}\n".encode())
        (paths.STATE_DIR / "registration").unlink(missing_ok=True)  # Up to 0.2.0, all users shared this file.
        command = results.command(f"juju ssh {self._unit} sudo cat {path}")
        event.set_results({"user": response["user"], "file": str(path), "next": command})


def _change_user(event: ops.ActionEvent, operation: str) -> None:
    with results.fail_on_error(event):
        event.set_results(_post(f"/users/{operation}", user=event.load_params(parameters.KnownUser).user))


def _post(target: str, **fields: str) -> dict[str, Any]:
    return control_client.post(paths.STATE_DIR, target, fields, dict[str, Any])
