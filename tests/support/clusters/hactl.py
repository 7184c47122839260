"""hactl as a person runs it: a process of its own, beside a controller of a loopback cluster."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

from system import preloaded

SECONDS = 150.0


def start(state_dir: Path, *words: str) -> preloaded.Run:
    """Begin `hactl WORDS` on the controller of this state directory."""
    return preloaded.Run("controller.cli", ["--state-dir", str(state_dir), *words], preloaded.environment())


def run(state_dir: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run it to its end."""
    return start(state_dir, *words).end(SECONDS)


def ask(state_dir: Path, *words: str) -> Any:
    """Return the JSON that it prints. Fails unless it exits with 0."""
    done = run(state_dir, *words, "--format", "json")
    assert done.returncode == 0, done
    return json.loads(done.stdout)
