"""Runs agents and a client beside the units, as processes in the run's network.

An agent is agentd with an agent.conf of its own. A client is hactl with a store of its own. Their own reports say which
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

    `inside` returns the command line that runs a command where it reaches the units.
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
        """Return for each agent the id of its controller, "" for none, and how often the agent has connected."""
        return [_connection(home / "agentd-state.json") for home, _ in self._agents]

    def register(self, text: str, password: str) -> str:
        """Register the client with a registration string. Return "", or the error text."""
        done = self._hactl(["register", "--name", "demo"], f"{text.strip()}\n{password}\n")
        return "" if done.returncode == 0 else done.stderr.strip()

    def client(self) -> str:
        """Log the client in. Return the id of the controller that accepted it, or "" if none did."""
        done = self._hactl(["show-controller", "--format", "json"])
        return str(json.loads(done.stdout)["controller-id"]) if done.returncode == 0 else ""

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

    def _hactl(self, words: Sequence[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self._inside([sys.executable, "-m", "controller.cli", *words]),
            input=stdin,
            capture_output=True,
            text=True,
            env=self._environment,
            timeout=_COMMAND_SECONDS,
            check=False,
        )


def _connection(path: Path) -> tuple[str, int]:
    try:
        told: dict[str, Any] = json.loads(path.read_bytes())["caller"]
    except (OSError, ValueError):
        return "", 0
    return str(told.get("controller-id", "")), int(told["connections"])
