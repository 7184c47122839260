"""controllerd's systemd sandbox on a unit, which is lifted for plugin manifolds because they are promised root.

The charm writes `SANDBOX` into the unit file. Before each start of controllerd, `controller.prestart` calls `adjust`.
If that process will load manifolds, `adjust` adds a drop-in that reverts each setting, so no hook is needed. The
drop-in only restores systemd's defaults, so it is harmless with an older charm's unit file.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from dbaccessor.support import files

DROP_IN = Path("/run/systemd/system/ha-controller.service.d/10-unconfined.conf")

_VARIABLE: Final = "HA_CONTROLLER_CONFINED"
# Each setting with its value in the sandbox, and the value that reverts it.
SANDBOX: Final = {
    "Environment": (f'"{_VARIABLE}=yes"', f'"{_VARIABLE}=no"'),
    # For other users' files, such as the one passed to `install-workers`, and for ports below 1024.
    "CapabilityBoundingSet": ("CAP_DAC_OVERRIDE CAP_NET_BIND_SERVICE", "~"),
    "NoNewPrivileges": ("yes", "no"),
    "ProtectSystem": ("strict", "no"),
    "ProtectHome": ("read-only", "no"),
    "PrivateDevices": ("yes", "no"),
    "ProtectClock": ("yes", "no"),
    "ProtectControlGroups": ("yes", "no"),
    "ProtectKernelLogs": ("yes", "no"),
    "ProtectKernelModules": ("yes", "no"),
    "ProtectKernelTunables": ("yes", "no"),
    "RestrictAddressFamilies": ("AF_UNIX AF_INET AF_INET6 AF_NETLINK", ""),
    "RestrictNamespaces": ("yes", "no"),
    "RestrictRealtime": ("yes", "no"),
    "RestrictSUIDSGID": ("yes", "no"),
    "LockPersonality": ("yes", "no"),
    "SystemCallArchitectures": ("native", ""),
    "SystemCallFilter": ("@system-service", ""),
    "SystemCallErrorNumber": ("EPERM", ""),
}
_RELOAD_SECONDS = 60.0


def is_managed() -> bool:
    """Return whether systemd chooses the sandbox at each start. Re-executing controllerd would keep the old one."""
    return _VARIABLE in os.environ


def outside(command: Sequence[str], limit_seconds: float) -> list[str]:
    """Return a command line that runs `command` as a manifold would run: outside this process's sandbox."""
    if not _is_confined():
        return list(command)
    environment = [
        f"--setenv={name}={os.environ[name]}" for name in ("PYTHONPATH", "LD_LIBRARY_PATH") if name in os.environ
    ]
    limits = [f"--property={text}" for text in (f"RuntimeMaxSec={limit_seconds:g}", "KillSignal=KILL", "UMask=0077")]
    return ["systemd-run", "--quiet", "--pipe", "--wait", "--collect", *limits, *environment, "--", *command]


def loads_manifolds(state_dir: Path) -> bool:
    """Return whether the next controllerd will load a release of manifolds from `controller.plugins.folder`."""
    try:
        state = json.loads((state_dir / "workers" / "state.json").read_bytes())
        is_tried = state.get("trial") and not state.get("is-started")  # A trial that has crashed is not repeated.
        return bool(state["trial"]["wheels"] if is_tried else state.get("current"))
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return False


def write_drop_in(state_dir: Path) -> bool:
    """Add or remove the drop-in, and return whether it exists. systemd must then reload. Raises OSError."""
    if not loads_manifolds(state_dir):
        DROP_IN.unlink(missing_ok=True)
        return False
    lines = ["[Service]", "ReadWritePaths=", *(f"{name}={default}" for name, (_, default) in SANDBOX.items()), ""]
    DROP_IN.parent.mkdir(parents=True, exist_ok=True)
    files.replace(DROP_IN, "\n".join(lines).encode(), mode=0o644)
    return True


def _is_confined() -> bool:
    return os.environ.get(_VARIABLE) == "yes"


def adjust(state_dir: Path) -> None:
    """Enable or lift the sandbox for the next controllerd, depending on whether it will load manifolds."""
    if write_drop_in(state_dir) == _is_confined():  # The variable shows which settings systemd has loaded.
        subprocess.run(["systemctl", "daemon-reload"], check=True, timeout=_RELOAD_SECONDS)
