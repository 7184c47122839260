"""Helpers for tests that run the real charm under localjuju: the charm's path, and queries of its units."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Any

from clusters import offline
from localjuju.client import Client

ROOT = Path(__file__).parents[3]
APP = "controller"
# The packages that hooks, controllerd and agentd import in addition to their own modules.
PRELOAD = (
    *("ops", "charmlibs.systemd", "jinja2", "yaml", "msgspec"),
    *("asyncio", "websockets.asyncio.server", "websockets.asyncio.client", "prometheus_client"),
    *("cryptography.x509", "cryptography.hazmat.primitives.asymmetric.ec"),
)
JUJU_VERSION = os.environ.get("HA_CONTROLLER_JUJU_VERSION", "4.0")


def bootstrap(client: Client, **options: Any) -> None:
    """Start a localjuju run for the real charm. The run stops when this process exits."""
    client.bootstrap(**{"die_with": os.getpid(), "preload": PRELOAD, "juju_version": JUJU_VERSION, **options})


def state_dir(client: Client, unit: str) -> Path:
    """Return the path at which this process can access the state directory of the unit's controllerd."""
    run = client.home.read_run()
    assert run is not None, "the run of localjuju has ended"
    pid = client.call("enter", unit=unit)["pid"]
    return Path(f"/proc/{run.init}/root/proc/{pid}/root/var/lib/ha-controller")


def hactl(client: Client, unit: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Run hactl against the unit's controllerd. It runs locally, which starts much faster than on the unit's host."""
    return offline.hactl("--state-dir", state_dir(client, unit), *words)


def has_voters(status: dict[str, Any], count: int) -> bool:
    """Return whether the expected number of units are active and all of them are voters."""
    app = status["applications"][APP]
    active = all(unit["workload-status"]["current"] == "active" for unit in app["units"].values())
    voters = f"{count} voter{'s' if count > 1 else ''}"
    return active and len(app["units"]) == count and voters in app["application-status"]["message"]
