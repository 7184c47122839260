"""The daemon's commands for injecting faults and recovering from them."""

from __future__ import annotations

from localjuju.hosts import network
from localjuju.server.daemon import Daemon
from localjuju.state.model import Refused


class FaultVerbs:
    """A mixin for `localjuju.server.verbs.Verbs`."""

    _daemon: Daemon

    async def do_kill(self, unit: str) -> dict[str, list[str]]:
        return {"killed": await self._daemon.agent(unit).host.manage("kill", "--kill-whom=main", "--signal=SIGKILL")}

    async def do_pause(self, unit: str, only_services: bool = False) -> dict[str, list[str]]:
        """Suspend a unit. With `only_services`, an LXD container can still run hooks, and a reboot ends the pause."""
        agent = self._daemon.agent(unit)
        names = await (agent.host.manage("freeze") if only_services else agent.host.freeze())
        agent.is_paused = True
        return {"paused": names}

    async def do_resume(self, unit: str) -> dict[str, list[str]]:
        agent = self._daemon.agent(unit)
        agent.is_paused = False
        return {"resumed": await agent.host.thaw()}

    async def do_cut(self, units: list[str], other: str = "", one_way: bool = False) -> None:
        sources = frozenset(self._machine(u) for u in units)
        if not other and one_way:
            raise Refused("--one-way requires --from")
        targets = frozenset({self._machine(other)}) if other else None
        # `cut A --from B --one-way` drops the packets from B to A. Those from A to B still arrive.
        cut = network.Cut(targets, sources, True) if one_way and targets else network.Cut(sources, targets)
        await self._daemon.network.cut(cut)

    async def do_heal(self, units: list[str]) -> None:
        await self._daemon.network.heal({self._machine(u) for u in units} if units else None)

    def _machine(self, name: str) -> int:
        return network.OUTSIDE if name == "outside" else self._daemon.model.unit(name).machine

    async def do_restart_all(self) -> None:
        self._daemon.power_cut(list(self._daemon.agents.values()))

    async def do_reboot(self, unit: str) -> None:
        self._daemon.power_cut([self._daemon.agent(unit)])

    async def do_prefer_leader(self, unit: str) -> None:
        """Let this unit win its application's next election. By default, the lowest unit number wins."""
        model = self._daemon.model
        model.app(model.unit(unit).app).preferred_leader = unit

    async def do_stop_juju(self) -> None:
        """Make Juju's API unreachable for all agents."""
        self._daemon.model.reachable = False
        self._daemon.model.touch()

    async def do_start_juju(self) -> None:
        """Make Juju's API reachable again. As in Juju, losing the connection has restarted the agents."""
        if not self._daemon.model.reachable:
            for unit in self._daemon.model.units():
                unit.seen.restart_agent()
        self._daemon.model.reachable = True
        self._daemon.model.touch()
