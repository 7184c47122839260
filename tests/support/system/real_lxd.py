"""Inspects, with the `lxc` command, the real LXD that the HA_CONTROLLER_LXD_… variables specify."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

from plugins import capabilities


def setting(name: str) -> str:
    """Return `url`, `project`, `image` or `credential`. The test does not continue if its variable is unset."""
    variable = f"HA_CONTROLLER_LXD_{name.upper()}"
    return os.environ.get(variable) or capabilities.report_missing("a real LXD", f"set {variable}")


def options() -> dict[str, str]:
    return {name: setting(name) for name in ("url", "project", "image")}


def credential() -> dict[str, str]:
    files = {"client-cert": "client.crt", "client-key": "client.key", "server-cert": "server.crt"}
    return {key: Path(setting("credential"), name).read_text() for key, name in files.items()}


def lxc(*words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    line = ["lxc", "--project", setting("project"), *words]
    return subprocess.run(line, capture_output=True, text=True, timeout=180, stdin=subprocess.DEVNULL, check=check)


def containers(cluster: str, *filters: str) -> set[str]:
    """Return the names of the containers that have this cluster's tag."""
    listed = json.loads(lxc("list", "--fast", "--format", "json", *filters).stdout)
    return {each["name"] for each in listed if each["config"].get("user.ha-controller.cluster") == cluster}


def delete_containers(cluster: str) -> None:
    if left := containers(cluster):
        lxc("delete", "--force", *left)


def is_connected(container: str) -> bool:
    """Return whether the agent in this container reports that it is logged in."""
    status = ("env", "PYTHONPATH=/var/lib/ha-agent/lib", "python3", "-m", "controller.agentd", "--status")
    return lxc("exec", container, "--", *status, check=False).returncode == 0
