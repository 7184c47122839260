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
    """A host in an LXD container. Only /var/lib/juju is on the host's disk; the rest is in the container's root."""

    systemctl_inside = "/usr/bin/systemctl"

    def __init__(self, home: homes.Home, machine: int, unit: str, net: network.Network, server: Server) -> None:
        super().__init__(home, machine, unit, net)
        self._server = server
        self._created = False

    async def boot(self) -> None:
        """Start the container and wait until its services are running. Raises HostFailed."""
        try:
            async with asyncio.timeout(_BOOT_SECONDS):
                if not self._created:
                    await self._create()
                self.pid = await self._start()
                await self._net.connect(self.machine, self.pid)
                while True:
                    _, state = await self.systemctl("is-system-running", "--wait")
                    if state in ("running", "degraded"):  # "degraded" means a failed service: the charm's concern.
                        break
                    await asyncio.sleep(_POLL_SECONDS)
        except (TimeoutError, HostFailed, network.NetworkFailed) as error:
            await self.kill()
            raise HostFailed(f"host of {self.unit} did not boot: {str(error) or 'timed out'}") from None

    async def _create(self) -> None:
        await self._server.lxc("init", IMAGE, self.hostname)
        # A charm from a source tree runs with the packages of our own environment.
        shared = {"juju": (self.disk / "var/lib/juju", "/var/lib/juju"), "packages": (sys.prefix, sys.prefix)}
        # These packages need our Python, which the image only has if it is the distribution's.
        if sys.base_prefix not in ("/usr", "/usr/local", sys.prefix):
            shared["python"] = (sys.base_prefix, sys.base_prefix)
        for name, (source, path) in shared.items():
            device_options = (f"source={source}", f"path={path}", f"readonly={str(name != 'juju').lower()}")
            await self._server.lxc("config", "device", "add", self.hostname, name, "disk", *device_options)
        self._created = True

    async def _start(self) -> int:
        """Start the container and return its init pid. After a reboot from inside, LXD restarts it automatically."""
        while True:
            state = json.loads(await self._server.lxc("query", f"/1.0/instances/{self.hostname}/state"))
            if state["status"] == "Running" and state["pid"]:
                return int(state["pid"])
            with contextlib.suppress(HostFailed):  # LXD is still cleaning up after the previous boot.
                await self._server.lxc("start", self.hostname)
            await asyncio.sleep(_POLL_SECONDS)

    async def wait_down(self) -> None:
        if self.pid:
            with contextlib.suppress(ProcessLookupError):
                await _wait_for_exit(self.pid)

    async def kill(self) -> None:
        if self.pid:
            with contextlib.suppress(ProcessLookupError):
                exited = asyncio.ensure_future(_wait_for_exit(self.pid))
                os.kill(self.pid, signal.SIGKILL)
                await exited
        self.pid = 0

    async def discard(self) -> None:
        await self.kill()
        with contextlib.suppress(TimeoutError):  # Anything left over is removed with the run.
            async with asyncio.timeout(_BOOT_SECONDS):
                while self._created:
                    try:
                        await self._server.lxc("delete", "--force", self.hostname)
                        self._created = False
                    except HostFailed:  # LXD is still stopping the container.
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
        """Suspend the whole container until thaw(), and return its name."""
        await self._server.lxc("pause", self.hostname)
        return [self.hostname]

    async def thaw(self) -> list[str]:
        await self._server.lxc("start", self.hostname)
        return [self.hostname]


async def _wait_for_exit(pid: int) -> None:
    """Wait for a process to exit. Raises ProcessLookupError if it is already gone."""
    loop = asyncio.get_running_loop()
    descriptor = namespaces.pidfd_open(pid)
    exited = asyncio.Event()
    loop.add_reader(descriptor, exited.set)
    try:
        await exited.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
