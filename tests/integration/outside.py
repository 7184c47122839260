"""An agent and a client that run on the test machine, and reach the controllers only through the API."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

from deployment import Deployment, until

from clusters.agentd_process import LIB, Agentd
from controller.api.agent.conf_file import AgentConfFile
from controller.api.client.store import Store


class Agent(Agentd):
    """The agent of a new machine. Use it as a context manager."""

    def __init__(self, deployment: Deployment, folder: Path) -> None:
        unit = min(deployment.units())
        deployment.hactl(unit, "add-machine", "--manual")
        machine = json.loads(deployment.hactl(unit, "machines", "--format", "json"))["machines"][-1]
        conf = folder / "agent.conf"
        conf.touch(mode=0o600)
        conf.write_text(deployment.hactl(unit, "enrol-machine", str(machine["number"])))
        super().__init__(conf, deployment.machines.outside([]))

    def wait_for(self, hosts: set[str]) -> None:
        """Wait until agent.conf has exactly these addresses, and the agent is connected."""
        file = AgentConfFile(self.conf)
        until(f"{hosts} in agent.conf", lambda: {address.host for address in file.read().apiaddresses} == hosts)
        until("a connected agent", self.controller)


class Client:
    """A hactl client that is registered as admin."""

    def __init__(self, deployment: Deployment, folder: Path) -> None:
        self._command = deployment.machines.outside([sys.executable, "-m", "controller.cli"])
        self._data = folder / "client"
        registration = deployment.hactl(min(deployment.units()), "registration").strip()
        self._hactl("register", "--name", "prod", answers=f"{registration}\ncorrect horse battery\n")

    def log_in(self) -> str:
        """Log in, and return the address that accepted the connection."""
        return _host(json.loads(self._hactl("show-controller", "--format", "json"))["connected-to"])

    def stored(self) -> list[str]:
        """Return the addresses in the client's file, in order."""
        return [_host(endpoint) for endpoint in Store(self._data).find("prod").entry.api_endpoints]

    def _hactl(self, *words: str, answers: str = "") -> str:
        environment = {**os.environ, "PYTHONPATH": str(LIB), "HA_CONTROLLER_DATA": str(self._data)}
        return subprocess.check_output([*self._command, *words], input=answers, env=environment, text=True, timeout=120)


def _host(endpoint: str) -> str:
    return endpoint.rpartition(":")[0].strip("[]")
