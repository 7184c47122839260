"""The model's daemon: holds the model's state, runs an agent for each unit, and answers requests on api.socket.

A request is one line of JSON, {"verb", "params"}; the answer is one line, {"ok", "result"} or {"ok", "error"}.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

from localjuju import forks, storages
from localjuju import home as homes
from localjuju.charm_files import BadCharm
from localjuju.debug_log import DebugLog
from localjuju.hosts import network
from localjuju.hosts.host import Host, HostFailed
from localjuju.lxd.container import Container
from localjuju.lxd.server import Server
from localjuju.provider import cloud_server
from localjuju.provider.cloud import Cloud
from localjuju.provider.cloud_log import CloudLog
from localjuju.provider.instances import HostLauncher
from localjuju.server import agent as agents
from localjuju.server.agent import Agent
from localjuju.state import secret_store, spaces
from localjuju.state.entities import Unit
from localjuju.state.model import Model, Refused

_TICK_SECONDS = 0.2
_REFUSALS = (
    Refused,
    BadCharm,
    spaces.BadNetwork,
    storages.BadStorage,
    secret_store.SecretProblem,
    network.NetworkFailed,
    HostFailed,
)


class Handler(Protocol):
    """Has a method do_<verb> for each verb, and says when the run is to end."""

    wants_end: bool


class Daemon:
    """Owns the agents' tasks. stopping is set by `destroy` and by signals."""

    def __init__(self, home: homes.Home, model: Model, lxd_image: Path | None = None) -> None:
        self.home = home
        self.log = DebugLog(home.debug_log)
        self.model = model
        self.network = network.Network(self.model.topology)
        self.agents: dict[str, Agent] = {}
        self.instance_hosts = HostLauncher(home, self.model.topology, self.network)
        self.cloud = Cloud(self.instance_hosts, CloudLog(home.cloud_log))
        self.stopping = asyncio.Event()
        self.changed = asyncio.Event()  # Set at the next change of the model. Then there is a new one.
        self.lxd = Server(home, lxd_image) if lxd_image else None
        self.preloaded: list[str] = []
        self._fork_server: asyncio.subprocess.Process | None = None
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._next_status: dict[str, float] = {}
        self._forgotten_at: dict[str, float] = {}  # When a unit that was removed by force is not named any more.
        self._cut_off_at: dict[str, float] = {}  # When a dying unit's time for its last hooks is over.

    async def run(self, make_verbs: Callable[[Daemon], Handler], preload: str = "") -> None:
        """Serve until told to stop. When this process ends, its namespaces and all that runs in them end, too."""
        if preload:
            self.preloaded = preload.split(",")
            await self._start_fork_server(preload)
        self.home.machines.mkdir(exist_ok=True)
        self.home.charms.mkdir(exist_ok=True)
        self.model.on_change = self._poke_all
        await self.network.start()
        verbs = make_verbs(self)
        # Listen on all addresses of the run, which only processes in its namespace can reach.
        cloud_listener = await cloud_server.serve(self.cloud, "0.0.0.0", cloud_server.PORT)
        server = await asyncio.start_unix_server(
            lambda r, w: self._serve_connection(verbs, r, w),
            sock=homes.listen(self.home.path / "api.socket"),
            limit=4 * 1024 * 1024,
        )
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.stopping.set)
        ticking = asyncio.create_task(self._tick())
        stopping = asyncio.create_task(self.stopping.wait())
        await asyncio.wait({ticking, stopping}, return_when=asyncio.FIRST_COMPLETED)
        server.close()
        cloud_listener.close()
        if ticking.done():
            ticking.result()  # It never ends but by an error, which must be seen.

    async def _start_fork_server(self, modules: str) -> None:
        with homes.listen(self.home.fork_socket) as listener:
            padded = modules.ljust(forks.COMMAND_LINE_BYTES)
            command = [sys.executable, "-m", "localjuju.forkserver", str(listener.fileno()), padded]
            self._fork_server = await asyncio.create_subprocess_exec(*command, pass_fds=[listener.fileno()])

    # Agents

    def agent(self, name: str) -> Agent:
        """Return the agent of a unit, or of `app/leader`. Raises Refused."""
        unit = self.model.unit(name)
        if unit.name not in self.agents:
            raise Refused(f"{unit.name} is going away")
        return self.agents[unit.name]

    def start_agent(self, unit: Unit) -> None:
        place = (self.home, unit.machine, unit.name, self.network)
        agent = Agent(self.model, unit, Container(*place, self.lxd) if self.lxd else Host(*place), self.log)
        self.agents[unit.name] = agent
        self._tasks[unit.name] = asyncio.create_task(self._supervise(agent))

    async def _supervise(self, agent: Agent) -> None:
        """The agent's task: serve the unit, then discard its host. A bug of ours shows in the unit's status."""
        unit = agent.unit
        while True:
            try:
                await agent.run()
                break
            except asyncio.CancelledError:
                raise
            except Exception as error:  # noqa: BLE001 - A bug here must become a visible state of that unit, not a silent end.
                text = "".join(traceback.format_exception(error))
                self.log.add(unit.name, "ERROR", "agent", text)
                unit.agent = self.model.status("failed", f"agent: {error!r}")
                self.model.touch()
                await agent.host.kill()
                await asyncio.sleep(2)
        await agent.discard_host()
        await self.network.disconnect(unit.machine)
        self.agents.pop(unit.name, None)
        self._tasks.pop(unit.name, None)
        self.model.remove_unit(unit, orderly=True)

    async def drop_agent(self, unit: Unit, named_seconds: float) -> None:
        """Remove a unit by force: kill its host without any hook, and return when the host is down.

        As in Juju, goal-state and status still show the unit as dying for the given time. No hook follows after it.
        """
        agent, task = self.agents.pop(unit.name, None), self._tasks.pop(unit.name, None)
        if agent is None or task is None:
            return  # It is going away already.
        if agent.host.pid:
            # First of all the machine dies, while its agent may be in the middle of a hook.
            with contextlib.suppress(ProcessLookupError):
                os.kill(agent.host.pid, signal.SIGKILL)
        await agents.stop(task)
        unit.agent = self.model.status("lost", "agent is not communicating with the server")
        self.model.start_dying(unit)
        self._forgotten_at[unit.name] = asyncio.get_running_loop().time() + named_seconds
        if not named_seconds:
            self._forget_removed()
        await agent.discard_host()
        await self.network.disconnect(unit.machine)

    def _forget_removed(self) -> None:
        """Drop the units that were removed by force and have been shown for long enough."""
        now = asyncio.get_running_loop().time()
        for gone in [u for u in self.model.units() if self._forgotten_at.get(u.name, now + 1) <= now]:
            del self._forgotten_at[gone.name]
            self.model.remove_unit(gone, orderly=False)

    def _cut_off_late_units(self, now: float) -> None:
        """End the dying units that Juju does not wait for any longer. Their agents then discard their hosts."""
        for name, agent in self.agents.items():
            if agent.unit.seen.removed or not self.model.reachable or not self.model.may_cut_off(agent.unit):
                continue
            if now >= self._cut_off_at.setdefault(name, now + self.model.settings.last_hooks_seconds):
                self.log.add(name, "WARNING", "removal", "deleted before its last hook: it has no relation or storage")
                agent.unit.seen.removed = True
                self.power_cut([agent])

    def power_cut(self, agents: list[Agent]) -> None:
        """Kill these hosts at once. Their agents then boot them again."""
        up = [a for a in agents if a.host.pid]
        for agent in up:
            with contextlib.suppress(ProcessLookupError):
                os.kill(agent.host.pid, signal.SIGKILL)
        for agent in up:  # A client that asks now must not see the model as settled.
            agent.unit.alive = False
            agent.unit.agent = self.model.status("lost", "its host went down")
        self.model.touch()

    def forget_status_times(self) -> None:
        """Restart the update-status timers, because the interval has changed."""
        self._next_status.clear()

    def _poke_all(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()
        for agent in self.agents.values():
            agent.poke()

    async def _tick(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            now = loop.time()
            for unit in self.model.units():
                due = self._next_status.setdefault(unit.name, now + self.model.settings.update_status_seconds)
                if unit.seen.started and now >= due:
                    unit.status_updates += 1
                    self._next_status[unit.name] = now + self.model.settings.update_status_seconds
                    self.agents[unit.name].poke() if unit.name in self.agents else None
            self._forget_removed()
            self._cut_off_late_units(now)
            self.model.tick_leases(now)
            await asyncio.sleep(_TICK_SECONDS)

    # Requests

    async def _serve_connection(
        self, verbs: Handler, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            async with asyncio.timeout(10):
                request = json.loads(await reader.readline())
            answer = await self._handle(verbs, request["verb"], request.get("params", {}))
            writer.write(json.dumps(answer).encode() + b"\n")
            async with asyncio.timeout(10):
                await writer.drain()
        except (TimeoutError, ConnectionError, ValueError, KeyError):
            pass  # The client went away or is not one of ours; it will see its connection close.
        finally:
            writer.close()
        if not self.stopping.is_set() and verbs.wants_end:
            self.stopping.set()

    async def _handle(self, verbs: Handler, verb: str, params: dict[str, Any]) -> dict[str, Any]:
        handler = getattr(verbs, "do_" + verb.replace("-", "_"), None)
        if handler is None:
            return {"ok": False, "error": f"unknown verb {verb!r}"}
        try:
            return {"ok": True, "result": await handler(**params)}
        except _REFUSALS as error:
            return {"ok": False, "error": str(error)}
        except Exception as error:  # noqa: BLE001 - Report a bug of ours to the client, and keep the model running.
            self.log.add("", "ERROR", "daemon", traceback.format_exc())
            return {"ok": False, "error": f"localjuju failed: {error!r} (see debug-log)"}
