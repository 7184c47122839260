"""Controls a unit's host that is an LXD system container, with the interface of `localjuju.hosts.host`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from localjuju import home as homes
from localjuju import namespaces
from localjuju.hosts import network
from localjuju.hosts.host import Host, HostFailed
from localjuju.lxd.server import IMAGE, Server

_BOOT_SECONDS = 60.0
_POLL_SECONDS = 0.05
_UNITS = "/etc/systemd/system"


class Container(Host):
    """Its /var/lib/juju is the disk that other hosts have there. Everything else is in the container's own root."""

    systemctl_inside = "/usr/bin/systemctl"

    def __init__(self, home: homes.Home, machine: int, unit: str, net: network.Network, server: Server) -> None:
        super().__init__(home, machine, unit, net)
        self._server = server
        self._made = False

    async def boot(self) -> None:
        """Start the container, and return when its services run. Raises HostFailed."""
        try:
            async with asyncio.timeout(_BOOT_SECONDS):
                if not self._made:
                    await self._make()
                self.pid = await self._start()
                await self._net.connect(self.machine, self.pid)
                while True:
                    _, state = await self.systemctl("is-system-running", "--wait")
                    if state in ("running", "degraded"):  # The second if a service has failed: the charm's concern.
                        break
                    await asyncio.sleep(_POLL_SECONDS)
        except (TimeoutError, HostFailed, network.NetworkFailed) as error:
            await self.kill()
            raise HostFailed(f"host of {self.unit} did not boot: {str(error) or 'timed out'}") from None

    async def _make(self) -> None:
        await self._server.lxc("init", IMAGE, self.hostname)
        # A charm from a source tree runs with the packages of our own environment.
        shared = {"juju": (self.disk / "var/lib/juju", "/var/lib/juju"), "packages": (sys.prefix, sys.prefix)}
        for name, (source, path) in shared.items():
            where = (f"source={source}", f"path={path}", f"readonly={str(name != 'juju').lower()}")
            await self._server.lxc("config", "device", "add", self.hostname, name, "disk", *where)
        self._made = True

    async def _start(self) -> int:
        """Return the first process of the running container. After a reboot from inside, LXD has started it itself."""
        while True:
            state = json.loads(await self._server.lxc("query", f"/1.0/instances/{self.hostname}/state"))
            if state["status"] == "Running" and state["pid"]:
                return int(state["pid"])
            with contextlib.suppress(HostFailed):  # It is still busy with the end of the last boot.
                await self._server.lxc("start", self.hostname)
            await asyncio.sleep(_POLL_SECONDS)

    async def wait_down(self) -> None:
        if self.pid:
            with contextlib.suppress(ProcessLookupError):
                await _ended(self.pid)

    async def kill(self) -> None:
        if self.pid:
            with contextlib.suppress(ProcessLookupError):
                ended = asyncio.ensure_future(_ended(self.pid))
                os.kill(self.pid, signal.SIGKILL)
                await ended
        self.pid = 0

    async def discard(self) -> None:
        await self.kill()
        with contextlib.suppress(TimeoutError):  # What is left then goes with the run.
            async with asyncio.timeout(_BOOT_SECONDS):
                while self._made:
                    try:
                        await self._server.lxc("delete", "--force", self.hostname)
                        self._made = False
                    except HostFailed:  # It is still busy with the end of the container.
                        await asyncio.sleep(_POLL_SECONDS)
        await super().discard()

    async def start(
        self, argv: Sequence[str], environment: Mapping[str, str], folder: str
    ) -> asyncio.subprocess.Process:
        return await self._spawn(argv, environment, folder)

    async def services(self) -> list[str]:
        """Return the running services that the charm has installed. systemd has many of its own."""
        _, out = await self.systemctl("list-units", "--type=service", "--state=running", "--plain", "--no-legend")
        installed = {path.name for path in Path(f"/proc/{self.pid}/root{_UNITS}").glob("*.service")}
        return [name for line in out.splitlines() if (name := line.split()[0]) in installed]

    async def freeze(self) -> list[str]:
        """Stop all processes of the machine until thaw(), and return its name."""
        await self._server.lxc("pause", self.hostname)
        return [self.hostname]

    async def thaw(self) -> list[str]:
        await self._server.lxc("start", self.hostname)
        return [self.hostname]


async def _ended(pid: int) -> None:
    """Return when the process has ended. Raises ProcessLookupError if it is gone already."""
    loop = asyncio.get_running_loop()
    descriptor = namespaces.pidfd_open(pid)
    ended = asyncio.Event()
    loop.add_reader(descriptor, ended.set)
    try:
        await ended.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
