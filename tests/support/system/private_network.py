"""Scenarios in which addresses are removed, each in its own network namespace.

Packets to a removed address are dropped silently, like packets to a machine without power.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

_ROOT = Path(__file__).parents[3]
_PATHS = (_ROOT / "lib", _ROOT / "src", _ROOT / "tests" / "support", _ROOT / "tools")


def address(change: str, address: str) -> None:
    """`add` or `del` an address on this namespace's loopback interface. Called from within a scenario."""
    subprocess.run(["ip", "address", change, f"{address}/32", "dev", "lo"], check=True)


def run_isolated(story: str, *arguments: object, timeout_seconds: float = 120) -> str:
    """Run a program in a namespace with only loopback, and return its output. Fails unless it succeeds."""
    from plugins import capabilities  # Imported late: scenarios import this module too, and do not need pytest.

    capabilities.require("namespaces")
    done = subprocess.run(
        ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$0" - "$@"', sys.executable, *map(str, arguments)],
        input=story,
        env={**os.environ, "PYTHONPATH": ":".join(map(str, _PATHS))},
        capture_output=True,
        text=True,
        timeout=timeout_seconds,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
