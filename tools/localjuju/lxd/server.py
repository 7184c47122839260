"""Runs LXD inside a run's namespaces. Everything that LXD creates is either in those namespaces or in the home.

LXD needs cgroup v2 and its own /sys, so it runs in a separate mount namespace and in a control group that it can
subdivide. `python -m localjuju.lxd.server` prepares both, and then execs LXD.
"""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

from localjuju import home as homes
from localjuju import namespaces
from localjuju.hosts.host import HostFailed

_PRESEED = """
config: {}
storage_pools: [{name: default, driver: dir}]
profiles:
- name: default
  config: {security.privileged: "true"}
  devices: {root: {path: /, pool: default, type: disk}}
"""
IMAGE = "localjuju"
_START_SECONDS = 60.0


class Server:
    """The run's LXD daemon, started on first use."""

    def __init__(self, home: homes.Home, image: Path) -> None:
        self._home = home
        self._image = image
        self._process: asyncio.subprocess.Process | None = None
        self._starting = asyncio.Lock()

    async def lxc(self, *arguments: str, stdin: str = "", timeout_seconds: float = 60.0) -> str:
        """Run an `lxc` command and return its output. Raises HostFailed."""
        async with self._starting:
            if self._process is None:
                await self._start()
        return await self._client(["lxc", *arguments], stdin, timeout_seconds)

    async def _start(self) -> None:
        self._home.lxd.mkdir(exist_ok=True)
        with self._home.log.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "localjuju.lxd.server", str(self._home.path)), stdout=log, stderr=log
            )
        await self._client(["lxd", "waitready", f"--timeout={_START_SECONDS:.0f}"], "", _START_SECONDS)
        await self._client(["lxd", "init", "--preseed"], _PRESEED, _START_SECONDS)
        files = (str(self._image / "meta.tar"), str(self._image / "root.squashfs"))
        await self._client(["lxc", "image", "import", *files, "--alias", IMAGE], "", _START_SECONDS)

    async def _client(self, command: list[str], stdin: str, timeout_seconds: float) -> str:
        process = await asyncio.create_subprocess_exec(
            *command,
            env={**os.environ, **environment(self._home)},
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            async with asyncio.timeout(timeout_seconds):
                out, err = await process.communicate(stdin.encode())
        except TimeoutError:
            process.kill()
            await process.wait()
            raise HostFailed(f"{' '.join(command[:3])} timed out after {timeout_seconds:.0f} s") from None
        if process.returncode:
            raise HostFailed(f"{' '.join(command[:3])}: {err.decode(errors='replace').strip()}")
        return out.decode(errors="replace")


def environment(home: homes.Home) -> dict[str, str]:
    """Return the environment for LXD and its client. The client's settings are also kept in the home."""
    return {"LXD_DIR": str(home.lxd), "LXD_CONF": str(home.lxd / "client"), "HOME": str(home.lxd)}


def main(home: homes.Home) -> None:
    group = home.control_group
    group.mkdir(exist_ok=True)
    (group / "cgroup.procs").write_text(str(os.getpid()))
    os.unshare(os.CLONE_NEWNS | namespaces.CLONE_NEWCGROUP)
    namespaces.mount(None, "/", flags=namespaces.PRIVATE | namespaces.RECURSIVE)
    namespaces.mount("run", "/run", "tmpfs", data="mode=755")
    for folder in ("/run/lock", "/run/netns"):
        Path(folder).mkdir()
    namespaces.mount("sys", "/sys", "sysfs")
    namespaces.mount("none", "/sys/fs/cgroup", "cgroup2")
    # A group with subgroups cannot contain processes. LXD starts from the group of pid 1, so move that process too.
    inner = Path("/sys/fs/cgroup/lxd")
    inner.mkdir()
    for process in (os.getpid(), 1):
        (inner / "cgroup.procs").write_text(str(process))
    os.environ.update(environment(home))
    os.execvp("lxd", ["lxd", "--group", "root", "--logfile", str(home.lxd / "lxd.log")])


if __name__ == "__main__":
    main(homes.Home(Path(sys.argv[1])))
