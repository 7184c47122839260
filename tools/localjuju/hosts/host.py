"""Controls a unit's host from outside: boots it, starts programs on it, manages its services and kills it."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from localjuju import charm_files, forks, namespaces, storages
from localjuju import home as homes
from localjuju.hosts import network, tool_files

_BOOT_SECONDS = 60.0
_MAX_LINE = 1024 * 1024
_REPLACED = ("/tmp", "/run", "/var/tmp", "/home", "/root")


class HostFailed(Exception):
    """The host failed to boot or is down. The message explains why."""


class Host:
    """A host, whose disk survives reboots. `pid` is its first process, or 0 while it is down."""

    systemctl_inside = "/usr/local/bin/systemctl"

    def __init__(self, home: homes.Home, machine: int, unit: str, net: network.Network) -> None:
        self.machine = machine
        self.unit = unit
        self.disk = home.machines / str(machine)
        self.volatile = home.volatile / str(machine)
        self.hostname = f"juju-{unit.replace('/', '-')}"
        self.pid = 0
        self._home = home
        self._net = net
        self._process: asyncio.subprocess.Process | None = None

    @property
    def charm_folder(self) -> Path:
        """The charm's directory as the daemon sees it. The unit sees it at `charm_inside`."""
        return self.disk / self.charm_inside.lstrip("/")

    @property
    def charm_inside(self) -> str:
        return f"/var/lib/juju/agents/unit-{self.unit.replace('/', '-')}/charm"

    @property
    def tools_inside(self) -> str:
        return f"/var/lib/juju/tools/unit-{self.unit.replace('/', '-')}"

    @property
    def agent_socket(self) -> Path:
        return self.disk / "var/lib/juju/agent.socket"

    async def boot(self) -> None:
        """Bring the host up: namespaces, root, network, enabled services. Raises HostFailed."""
        spec = {
            "disk": str(self.disk),
            "volatile": str(self.volatile),
            "hostname": self.hostname,
            "tool": tool_files.install_client(self.disk),
            "visible": _visible_paths(),
            "home": str(self._home.path),
            "forks": self._home.fork_socket.name if self._home.fork_socket.exists() else "",
        }
        with (self._home.log).open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "localjuju.hosts.pid1", json.dumps(spec)),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
            )
        try:
            async with asyncio.timeout(_BOOT_SECONDS):
                self.pid = int((await self._expect("pid")).split()[1])
                await self._expect("ready")
                await self._net.connect(self.machine, self.pid)
                assert self._process.stdin
                self._process.stdin.write(b"go\n")
                await self._process.stdin.drain()
                await self._expect("up")
        except (TimeoutError, HostFailed, network.NetworkFailed, ConnectionError) as error:
            await self.kill()
            raise HostFailed(f"host of {self.unit} did not boot: {str(error) or 'timed out'}") from None

    async def _expect(self, word: str) -> str:
        assert self._process
        assert self._process.stdout
        line = (await self._process.stdout.readline()).decode().strip()
        if not line.startswith(word):
            status = await self._process.wait() if not line else "unknown"
            raise HostFailed(f"it exited with status {status} before reporting {word!r} (see daemon.log)")
        return line

    def is_up(self) -> bool:
        """Return whether the host's first process is still in its namespaces."""
        # An exiting process leaves its namespaces before the kernel kills the rest of its pid namespace.
        return os.path.exists(f"/proc/{self.pid}/ns/mnt")  # noqa: PTH110 - Path.exists can raise PermissionError.

    async def wait_down(self) -> None:
        """Wait until the host goes down, for any reason."""
        if self._process:
            await self._process.wait()

    async def kill(self) -> None:
        """Cut the power: every process of the host is gone when this returns."""
        if self._process is None:
            return
        init_pid = self.pid or None
        with contextlib.suppress(ProcessLookupError):
            if init_pid:
                os.kill(init_pid, signal.SIGKILL)
            else:
                self._process.kill()
        await self._process.wait()
        self.pid, self._process = 0, None

    def enter(self, argv: Sequence[str], folder: str = "/") -> list[str]:
        """Return the command line that runs *argv* on this host. The command dies with its caller."""
        if not self.pid:
            raise HostFailed(f"host of {self.unit} is down")
        prefix = namespaces.enter_command(self.pid, is_container=self._home.has_containers())
        return [*prefix, "env", "-C", folder, *argv]

    def attach(self, storage: storages.Storage) -> None:
        """Attach a storage volume by moving its directory onto this host's disk, the only one that the unit can see."""
        path, detached_path = self._storage_path(storage), self._home.storages / storage.id
        if path.exists():
            return  # The hook is being retried.
        path.parent.mkdir(parents=True, exist_ok=True)
        detached_path.rename(path) if detached_path.exists() else path.mkdir()

    def detach(self, storage: storages.Storage) -> None:
        """Detach a storage volume. It is either kept for another host or left to be deleted with this host's disk."""
        path = self._storage_path(storage)
        if path.exists():
            target = (self.disk / "storages" if storage.ends_with_unit else self._home.storages) / storage.id
            target.parent.mkdir(parents=True, exist_ok=True)
            path.rename(target)

    def _storage_path(self, storage: storages.Storage) -> Path:
        return self.disk / storage.location.lstrip("/")

    async def discard(self) -> None:
        """Remove the host and its disk."""
        await self.kill()
        for folder in (self.disk, self.volatile):
            await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)

    async def start(
        self, argv: Sequence[str], environment: Mapping[str, str], folder: str
    ) -> asyncio.subprocess.Process | forks.Fork:
        """Start a program on this host, without input and with pipes for its output. Raises HostFailed."""
        if self.pid and self._home.fork_socket.exists():
            command, command_environment = charm_files.bypass_dispatch(
                argv, environment, self.charm_folder, self.charm_inside
            )
            if fork_command := forks.forkable(command, command_environment, self.disk):
                try:
                    program = forks.Program(fork_command, command_environment, folder, self.pid)
                    return await forks.start(self._home.fork_socket, program, _MAX_LINE)
                except forks.ForkFailed as error:
                    raise HostFailed(str(error)) from None
        return await self._spawn(argv, environment, folder)

    async def _spawn(
        self, argv: Sequence[str], environment: Mapping[str, str], folder: str
    ) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            *self.enter(argv, folder),
            env=environment,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            limit=_MAX_LINE,
        )

    async def systemctl(self, *arguments: str, timeout_seconds: float = 120.0) -> tuple[int, str]:
        """Run systemctl on this host. Return its exit status and output."""
        process = await asyncio.create_subprocess_exec(
            *self.enter([self.systemctl_inside, *arguments]),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(timeout_seconds):
                out, _ = await process.communicate()
        except TimeoutError:
            process.kill()
            await process.wait()
            return 1, f"systemctl {' '.join(arguments)} timed out after {timeout_seconds:.0f} s"
        return process.returncode or 0, out.decode(errors="replace").strip()

    async def services(self) -> list[str]:
        """Return the running services."""
        _, out = await self.systemctl("list-units")
        return [line.split()[0] for line in out.splitlines() if " running " in line]

    async def manage(self, verb: str, *options: str) -> list[str]:
        """Run this systemctl command on all running services, and return their names. Raises HostFailed."""
        names = await self.services()
        if not names:
            raise HostFailed(f"no service is running on {self.unit}")
        code, text = await self.systemctl(verb, *options, *names)
        if code:
            raise HostFailed(text)
        return names

    async def freeze(self) -> list[str]:
        """Suspend all processes of the services until thaw(), and return the service names."""
        return await self.manage("freeze")

    async def thaw(self) -> list[str]:
        return await self.manage("thaw")


def _visible_paths() -> list[str]:
    """Return the machine's directories that a unit needs, but that its host would hide by mounting over a parent."""
    paths = {Path(p).resolve() for p in (sys.prefix, sys.base_prefix, Path(__file__).parents[3])}
    return [str(p) for p in sorted(paths) if any(p.is_relative_to(m) for m in _REPLACED)]
