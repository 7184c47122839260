"""Runs many agents in one process and watches their files. Start it in the network of a localjuju run.

Usage: `python agent_fleet.py FOLDER`

Each `FOLDER/<tag>/agent.conf` defines an agent. `FOLDER/dead.json` lists the addresses where no controller can
currently be serving. Observations are written to `FOLDER/fleet.json`, with every violated invariant under `broken`.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import sys
from pathlib import Path

import msgspec

from controller.api.agent import agent_conf
from controller.api.agent.runner import Agent

_POLL_SECONDS = 0.1


class AgentState(msgspec.Struct):
    """One agent's current address ("" if disconnected), the addresses in its file, and its counters."""

    address: str = ""
    connections: int = 0
    addresses: tuple[str, ...] = ()
    changes: int = 0
    writes: int = 0


class Fleet(msgspec.Struct):
    """The process's report on all agents."""

    agents: dict[str, AgentState] = {}
    broken: list[str] = []
    looks: int = 0


class Watcher:
    """Polls all agent files, and rereads those that have changed."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._paths = {path.parent.name: path for path in sorted(folder.glob("*/agent.conf"))}
        self._agents = {tag: Agent(path, rng=random.Random(tag)) for tag, path in self._paths.items()}
        self._marks: dict[str, tuple[int, int, int]] = {}
        self._texts: dict[str, str] = dict.fromkeys(self._paths, "")
        self._known: dict[str, set[str]] = {tag: set() for tag in self._paths}
        self._fleet = Fleet({tag: AgentState() for tag in self._paths})

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for agent in self._agents.values():
                group.create_task(agent.run())
            while True:
                dead = frozenset(msgspec.json.decode((self._folder / "dead.json").read_bytes(), type=list[str]))
                # Do not yield here: a hundred iterations of a loop that is busy with handshakes would take seconds.
                for tag in self._paths:
                    self._poll(tag, dead)
                self._fleet.looks += 1
                self._show()
                await asyncio.sleep(_POLL_SECONDS)

    def _poll(self, tag: str, dead: frozenset[str]) -> None:
        seen = self._fleet.agents[tag]
        with self._paths[tag].open() as file:  # Stat and read the same version of the file.
            about = os.fstat(file.fileno())
            mark = about.st_ino, about.st_mtime_ns, about.st_size
            if mark != self._marks.get(tag):
                self._read(tag, seen, file.read())
        self._marks[tag] = mark
        addresses = set(seen.addresses)
        if addresses <= dead and (left := self._known[tag] - dead):
            self._break(f"{tag}: nobody serves at {addresses}, and it knew {left}")
        report = self._agents[tag].caller.report()
        seen.address = str(report.get("address", "")) if report["connected"] else ""
        seen.connections = int(report["connections"])
        seen.writes = int(self._agents[tag].updater.report()["writes"])

    def _read(self, tag: str, seen: AgentState, text: str) -> None:
        if text == self._texts[tag]:
            self._break(f"{tag}: rewritten without a change")
        self._texts[tag] = text
        try:
            conf = agent_conf.parse(text)
        except agent_conf.BadAgentConf as error:
            self._break(f"{tag}: torn: {error}")
            return
        if not conf.apiaddresses:
            self._break(f"{tag}: the list is empty")
        if conf.tag != tag or not conf.cacert or not (conf.apipassword or conf.oldpassword):
            self._break(f"{tag}: something of it is lost")
        now = tuple(sorted(map(str, conf.apiaddresses)))
        seen.changes += now != seen.addresses
        seen.addresses = now
        self._known[tag].update(now)

    def _break(self, how: str) -> None:
        if how not in self._fleet.broken:
            self._fleet.broken.append(how)

    def _show(self) -> None:
        new = self._folder / ".fleet.json.new"
        new.write_bytes(msgspec.json.encode(self._fleet))
        new.rename(self._folder / "fleet.json")


if __name__ == "__main__":
    logging.basicConfig(level="ERROR")
    asyncio.run(Watcher(Path(sys.argv[1])).run())
