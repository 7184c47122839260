"""Creates the cloud's hosts. Like a unit's host, each has its own root, network interface and service manager.

An instance has no charm. Like user data in other clouds, the spec provides its files and the services to start at every
boot. The image only provides `/var/lib/cloud/python3`, which is localjuju's own Python with its packages.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import contextlib
import io
import shutil
import sys
import tarfile
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Any

from localjuju import forks
from localjuju import home as homes
from localjuju.hosts import network
from localjuju.hosts.host import Host, HostFailed
from localjuju.provider.cloud import BadSpec, Full, LaunchFailed
from localjuju.state import spaces

PYTHON = "/var/lib/cloud/python3"
# Use machine numbers and addresses that the units of a small model never reach.
_FIRST_MACHINE = 1000
_ADDRESS_OFFSETS = range(100, 251)
_WRITABLE = ("/var/lib", "/etc/systemd/system")
_WANTS = "/etc/systemd/system/multi-user.target.wants"


class InstanceHost(Host):
    """A cloud instance's host, which uses the instance id in place of a unit name."""

    def __init__(self, home: homes.Home, machine: int, name: str, hostname: str, net: network.Network) -> None:
        super().__init__(home, machine, name, net)
        self.hostname = hostname


class HostLauncher:
    """Creates the instances' hosts on the run's network."""

    def __init__(self, home: homes.Home, topology: spaces.Topology, net: network.Network) -> None:
        self._home = home
        self._topology = topology
        self._net = net
        self._machines = 0
        self._hosts: dict[str, InstanceHost] = {}

    async def launch(self, instance: str, spec: Mapping[str, Any]) -> str:
        """Return the address of a new host that has booted. Raises BadSpec, Full or LaunchFailed."""
        machine, self._machines = _FIRST_MACHINE + self._machines, self._machines + 1
        try:
            address = self._topology.add_address_among(machine, _ADDRESS_OFFSETS)
        except spaces.BadNetwork as error:
            raise Full(str(error)) from None
        host = self._hosts[instance] = InstanceHost(self._home, machine, instance, str(spec["hostname"]), self._net)
        writing = asyncio.ensure_future(asyncio.to_thread(write_files, host.disk, spec))
        booted = False
        try:
            await asyncio.shield(writing)
            await host.boot()
            booted = True
        except HostFailed as error:
            raise LaunchFailed(str(error)) from None
        finally:
            if not booted:
                await asyncio.wait([writing])  # A thread cannot be cancelled, so let it finish before cleaning up.
                await self.destroy(instance)
        return address

    async def wait_down(self, instance: str) -> None:
        await self._hosts[instance].wait_down()

    async def destroy(self, instance: str) -> None:
        """Remove the host, its disk and its address."""
        host = self._hosts.pop(instance, None)
        if host is None:
            return
        await host.kill()
        with contextlib.suppress(network.NetworkFailed):  # The kernel removes a dead host's veth pair anyway.
            await self._net.disconnect(host.machine)
        self._topology.devices.pop(host.machine, None)
        for folder in (host.disk, host.volatile):
            await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)

    def pid(self, instance: str) -> int:
        """Return the host's init pid in the run's pid namespace, or 0 if there is no such host."""
        host = self._hosts.get(instance)
        return host.pid if host else 0


def write_files(disk: Path, spec: Mapping[str, Any]) -> None:
    """Put the spec's files on the disk of a host that has never booted. Raises BadSpec, which names the file."""
    python = disk / PYTHON.lstrip("/")
    python.parent.mkdir(parents=True, exist_ok=True)
    # A symlink would not work, because Python locates its virtual environment from the path it was started with.
    python.write_text(forks.WRAPPER_SCRIPT.format(sys.executable))
    python.chmod(0o755)
    for file in _entries(spec, "files"):
        path = _path_on_disk(disk, file.get("path"))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(_decode_base64(file["base64"]) if "base64" in file else str(file.get("text", "")).encode())
        path.chmod(int(file.get("mode", 0o600)) & 0o777)
    for archive in _entries(spec, "archives"):
        folder = _path_on_disk(disk, archive.get("folder"))
        folder.mkdir(parents=True, exist_ok=True)
        try:
            with tarfile.open(fileobj=io.BytesIO(_decode_base64(archive.get("base64", "")))) as tar:
                _unpack(tar, folder)
        except (tarfile.TarError, EOFError) as error:
            raise BadSpec(f"the archive for {archive.get('folder')}: {error}") from None
    wants = _path_on_disk(disk, f"{_WANTS}/x").parent
    wants.mkdir(parents=True, exist_ok=True)
    for name in spec.get("services", []):
        if "/" in str(name):
            raise BadSpec(f"{name!r} is not a valid service name")
        (wants / str(name)).symlink_to(f"/etc/systemd/system/{name}")


def _unpack(tar: tarfile.TarFile, folder: Path) -> None:
    """Write the archive's plain files below the directory. Raises BadSpec for any other kind of entry."""
    for member in tar:
        # The `data` filter alone would accept links, and make an absolute path relative.
        posix_path = PurePosixPath(member.name)
        if posix_path.is_absolute() or ".." in posix_path.parts or not (member.isreg() or member.isdir()):
            raise BadSpec(f"an archive contains {member.name}: only regular files inside its directory can be unpacked")
    tar.extractall(folder, filter="data")


def _entries(spec: Mapping[str, Any], key: str) -> list[dict[str, Any]]:
    entries = spec.get(key, [])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise BadSpec(f"{key} is not a list of objects")
    return entries


def _path_on_disk(disk: Path, path: object) -> Path:
    posix_path = PurePosixPath(str(path))
    if ".." in posix_path.parts or not any(posix_path.is_relative_to(w) and str(posix_path) != w for w in _WRITABLE):
        raise BadSpec(f"{path}: instance files must be under {' or '.join(_WRITABLE)}")
    return disk / str(posix_path).lstrip("/")


def _decode_base64(text: object) -> bytes:
    try:
        return base64.b64decode(str(text), validate=True)
    except binascii.Error as error:
        raise BadSpec(f"not base64: {error}") from None
