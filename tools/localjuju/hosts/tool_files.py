"""Installs the hook commands on a unit's disk: one client, and a link to it for each command."""

from __future__ import annotations

from pathlib import Path

from localjuju import versions
from localjuju.hooks import tools as hooktools

_CLIENT = Path(__file__).with_name("toolclient.pl")


def install(disk: Path, unit: str, juju: versions.Version) -> None:
    """Install the hook commands under /var/lib/juju/tools on the disk."""
    install_client(disk)
    folder = disk / "var/lib/juju/tools" / f"unit-{unit.replace('/', '-')}"
    folder.mkdir(parents=True, exist_ok=True)
    for name in (*hooktools.names(juju), "juju-exec", "juju-run"):
        link = folder / name
        if not link.is_symlink():
            link.symlink_to("../client")


def install_client(disk: Path) -> str:
    """Write only the client, which every host needs for systemctl. Return its path on the host."""
    tools = disk / "var/lib/juju/tools"
    tools.mkdir(parents=True, exist_ok=True)
    client = tools / "client"
    client.write_text(f"#!/usr/bin/perl\n{_CLIENT.read_text()}")
    client.chmod(0o755)
    return "/var/lib/juju/tools/client"
