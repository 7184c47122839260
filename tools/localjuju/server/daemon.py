"""The model's daemon: holds the model's state, runs an agent for each unit and serves requests on api.socket.

A request is one line of JSON, {"verb", "params"}. The response is one line, {"ok", "result"} or {"ok", "error"}.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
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
    """Implements each command as a do_<verb> method, and sets `wants_end` when the run should stop."""

    wants_end: bool


class Daemon:
    """Serves one model and owns the agents' tasks. `stopping` is set by `destroy` and by signals."""

    def __init__(self, home: homes.Home, model: Model, lxd_image: Path | None = None) -> None:
        self.home = home
        self.log = DebugLog(home.debug_log)
        self.model = model
        self.network = network.Network(self.model.topology)
        self.agents: dict[str, Agent] = {}
        self.instance_hosts = HostLauncher(home, self.model.topology, self.network)
        self.cloud = Cloud(self.instance_hosts, CloudLog(home.cloud_log))
        self.stopping = asyncio.Event()
        self.changed = asyncio.Event()  # Set and replaced on each change to the model.
        self.lxd = Server(home, lxd_image) if lxd_image else None
        self.preloaded: list[str] = []
        self._fork_server: asyncio.subprocess.Process | None = None
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._next_status: dict[str, float] = {}
        self._forgotten_at: dict[str, float] = {}  # When each forcibly removed unit disappears from the model.
        self._cut_off_at: dict[str, float] = {}  # The deadline for each dying unit's final hooks.
        self._forced_out_at: dict[str, float] = {}  # The deadline for each forcibly removed unit's hooks.

    async def run(self, make_verbs: Callable[[Daemon], Handler], preload: str = "") -> None:
        """Serve until asked to stop. When this process exits, its namespaces and everything in them are destroyed."""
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
            ticking.result()  # The task only finishes on an error, so propagate it.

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
        host_args = (self.home, unit.machine, unit.name, self.network)
        agent = Agent(self.model, unit, Container(*host_args, self.lxd) if self.lxd else Host(*host_args), self.log)
        # An application that is deployed again reuses the unit names.
        self._cut_off_at.pop(unit.name, None)
        self._forced_out_at.pop(unit.name, None)
        self.agents[unit.name] = agent
        self._tasks[unit.name] = asyncio.create_task(self._supervise(agent))

    async def _supervise(self, agent: Agent) -> None:
        """Run a unit's agent, then discard its host. A bug in the agent is reported in the unit's status."""
        unit = agent.unit
        while True:
            try:
                await agent.run()
                break
            except asyncio.CancelledError:
                raise
            except Exception as error:  # noqa: BLE001 - A bug must show up in the unit's status.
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

    async def force_out(self, unit: Unit, *, no_wait: bool) -> None:
        """Forcibly remove a unit. If its host is running, it gets a limited time for its hooks, unless `no_wait`."""
        settings = self.model.settings
        agent = self.agents.get(unit.name)
        if no_wait:
            await self._drop_agent(unit, 0.0)
        elif agent and unit.alive and not agent.is_paused:
            self._forced_out_at.setdefault(unit.name, asyncio.get_running_loop().time() + settings.forced_hooks_seconds)
            self.model.start_dying(unit)
        else:
            await self._drop_agent(unit, settings.forced_removal_seconds)

    async def _drop_agent(self, unit: Unit, named_seconds: float) -> None:
        """Kill a unit's host without running any hook, and wait until the host is down.

        As in Juju, goal-state and status still list the unit as dying for `named_seconds`. No hook runs after that.
        """
        agent, task = self.agents.pop(unit.name, None), self._tasks.pop(unit.name, None)
        if agent is None or task is None:
            return  # The unit is already being removed.
        if agent.host.pid:
            # Kill the machine first, even if its agent is in the middle of a hook.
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
        """Drop forcibly removed units once they have been listed for long enough."""
        now = asyncio.get_running_loop().time()
        for expired_unit in [u for u in self.model.units() if self._forgotten_at.get(u.name, now + 1) <= now]:
            del self._forgotten_at[expired_unit.name]
            self.model.remove_unit(expired_unit, orderly=False)

    def _cut_off_late_units(self, now: float) -> None:
        """Kill the dying units that Juju no longer waits for. Their agents then discard the hosts."""
        for name, agent in self.agents.items():
            if agent.unit.seen.removed or not self.model.reachable:
                continue
            if self.model.may_cut_off(agent.unit):
                self._cut_off_at.setdefault(name, now + self.model.settings.last_hooks_seconds)
            if now >= self._forced_out_at.get(name, math.inf):
                self._cut_off(agent, "it was removed with --force")
            elif now >= self._cut_off_at.get(name, math.inf):
                self._cut_off(agent, "it has no relation or storage")

    def _cut_off(self, agent: Agent, reason: str) -> None:
        self.log.add(agent.unit.name, "WARNING", "removal", f"deleted before its last hook: {reason}")
        agent.unit.seen.removed = True
        self.power_cut([agent])

    def power_cut(self, agents: list[Agent]) -> None:
        """Kill these hosts simultaneously. Their agents then boot them again."""
        running_agents = [a for a in agents if a.host.pid]
        for agent in running_agents:
            with contextlib.suppress(ProcessLookupError):
                os.kill(agent.host.pid, signal.SIGKILL)
        for agent in running_agents:  # A client that asks now must not see the model as settled.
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
            response = await self._handle(verbs, request["verb"], request.get("params", {}))
            writer.write(json.dumps(response).encode() + b"\n")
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
        except Exception as error:  # noqa: BLE001 - Report the bug to the client, and keep the model running.
            self.log.add("", "ERROR", "daemon", traceback.format_exc())
            return {"ok": False, "error": f"localjuju failed: {error!r} (see debug-log)"}
