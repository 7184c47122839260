"""Runs hactl as a user would: in its own process, against a controller of a loopback cluster."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

from system import preloaded

SECONDS = 150.0


def start(state_dir: Path, *words: str) -> preloaded.Run:
    """Start `hactl WORDS` against the controller with this state directory."""
    return preloaded.Run("controller.cli", ["--state-dir", str(state_dir), *words], preloaded.environment())


def run(state_dir: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run hactl and wait for it to exit."""
    return start(state_dir, *words).end(SECONDS)


def ask(state_dir: Path, *words: str) -> Any:
    """Run hactl and return its JSON output. Fails unless it exits with status 0."""
    done = run(state_dir, *words, "--format", "json")
    assert done.returncode == 0, done
    return json.loads(done.stdout)
