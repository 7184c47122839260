"""Runs agents and a client as processes in the units' network.

Each agent is agentd with its own agent.conf, and the client is hactl with its own store. Their own reports show which
controller they are connected to.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

_LIB = Path(__file__).parents[2] / "lib"
_COMMAND_SECONDS = 60.0


class Visitors:
    """The agents and the client of one run. Agents live until `end`.

    `inside` returns the command line that runs a command in the units' network.
    """

    def __init__(self, folder: Path, inside: Callable[[Sequence[str]], list[str]]) -> None:
        self._folder = folder
        self._inside = inside
        self._agents: list[tuple[Path, subprocess.Popen[bytes]]] = []
        self._environment = {**os.environ, "PYTHONPATH": str(_LIB), "HA_CONTROLLER_DATA": str(folder / "client")}

    def add_agent(self, agent_conf: str) -> None:
        """Start an agent with this agent.conf."""
        home = self._folder / f"agent-{len(self._agents)}"
        home.mkdir(parents=True, mode=0o700)
        conf = home / "agent.conf"
        conf.touch(mode=0o600)
        conf.write_text(agent_conf)
        command = self._inside(
            [sys.executable, "-m", "controller.agentd", "--log-level", "error", "--agent-conf", str(conf)]
        )
        self._agents.append((home, subprocess.Popen(command, env=self._environment, start_new_session=True)))

    def agents(self) -> list[tuple[str, int]]:
        """Return each agent's controller id ("" for none), and how many times the agent has connected."""
        return [_connection(home / "agentd-state.json") for home, _ in self._agents]

    def register(self, text: str, password: str) -> str:
        """Register the client with a registration string. Return "", or the error text."""
        result = self._hactl(["register", "--name", "demo"], f"{text.strip()}\n{password}\n")
        return "" if result.returncode == 0 else result.stderr.strip()

    def client(self) -> str:
        """Log the client in. Return the id of the controller that accepted it, or "" if none did."""
        result = self._hactl(["show-controller", "--format", "json"])
        return str(json.loads(result.stdout)["controller-id"]) if result.returncode == 0 else ""

    def know(self, address: str) -> bool:
        """Return whether the client and all agents have stored this address of a controller."""
        files = [self._folder / "client/controllers.yaml", *(home / "agent.conf" for home, _ in self._agents)]
        return all(f"{address}:" in file.read_text() for file in files)

    def end(self) -> None:
        """Kill all agents, and remove their files and the client's."""
        for _, process in self._agents:
            process.kill()
            process.wait()
        if self._agents or (self._folder / "client").exists():
            shutil.rmtree(self._folder, ignore_errors=True)
        self._agents.clear()

    def _hactl(self, arguments: Sequence[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self._inside([sys.executable, "-m", "controller.cli", *arguments]),
            input=stdin,
            capture_output=True,
            text=True,
            env=self._environment,
            timeout=_COMMAND_SECONDS,
            check=False,
        )


def _connection(path: Path) -> tuple[str, int]:
    try:
        caller: dict[str, Any] = json.loads(path.read_bytes())["caller"]
    except (OSError, ValueError):
        return "", 0
    return str(caller.get("controller-id", "")), int(caller["connections"])
