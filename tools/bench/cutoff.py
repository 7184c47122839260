"""Measures writes while a follower is partitioned, if this machine can create the necessary networks.

tests/support/fault_run/measure.py does the work. It starts three controllers in a network namespace of their own, each
on its own host, and cuts one follower off by dropping its packets. Nothing outside that namespace is affected.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from typing import Any

from bench.cluster import ROOT, BenchError

NAME = "black-holed-peer"
_TOOLS = ("ip", "nft", "nsenter", "setpriv", "unshare")
_PATHS = (ROOT / "tools", ROOT / "lib", ROOT / "src", ROOT / "tests" / "support")


def available() -> str | None:
    """Return why this measurement is impossible on this machine, or None if it is possible."""
    missing = [tool for tool in _TOOLS if shutil.which(tool) is None]
    if missing:
        return f"{' and '.join(missing)} not found; run scripts/setup --runtime"
    result = subprocess.run(
        ["unshare", "--net", "nft", "add table bridge tried"], capture_output=True, text=True, check=False
    )
    return None if result.returncode == 0 else f"cannot use nftables in a network namespace: {result.stderr.strip()}"


def measure() -> tuple[float, float]:
    """Return the median write latency before and during the partition, in ms. This takes about 40 s."""
    result = subprocess.run(
        [sys.executable, "-m", "fault_run.measure", "--runs", "1", NAME],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PYTHONPATH": ":".join(map(str, _PATHS))},
    )
    if result.returncode:
        raise BenchError(f"cannot partition a peer: {result.stderr[-2000:]}")
    medians: dict[str, Any] = json.loads(result.stdout)[NAME]
    return float(medians["normal"]), float(medians["slowed"])
