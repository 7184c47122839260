"""The interface that the demo needs from the environment that runs its controllers: localjuju or loopback."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

ROOT = Path(__file__).parents[2]
APP = "controller"

_COMMAND_SECONDS = 180.0


class Failed(Exception):
    """A demo step failed. The message says what was expected and what was found instead."""


class Unit(NamedTuple):
    """A unit's line in `juju status`."""

    status: str
    message: str
    address: str
    runs_hook: bool = False


class Deployment(Protocol):
    """The units of one run, whose files are in `home`. Methods raise Failed, and do not wait for the cluster."""

    home: Path

    def open(self) -> None: ...
    def close(self) -> None: ...

    def deploy(self) -> None: ...
    def add_units(self, count: int) -> None: ...
    def remove_by_force(self, units: Sequence[str]) -> None: ...

    def add_unit_without_address(self) -> None:
        """Add a unit for which the charm publishes no address until `supply_address`."""

    def supply_address(self, unit: str) -> None: ...

    def kill(self, unit: str) -> None:
        """Kill the unit's controllerd, and keep it down until `revive`."""

    def revive(self, unit: str) -> None: ...

    def hactl(self, unit: str, *words: str) -> str:
        """Run hactl on the unit, and return its output."""

    def inside(self, command: Sequence[str]) -> list[str]:
        """Return the command line that runs `command` in a network from which the units are reachable."""

    def units(self) -> dict[str, Unit]: ...

    def start_problem(self) -> str | None:
        """Return why a new unit will never become active, or None."""

    def published(self, key: str) -> dict[str, str]:
        """Return a map from the application's databag."""

    def db_state(self) -> str:
        """Return the newest db-state that has reached the application's databag."""

    def state_dir(self, unit: str) -> Path:
        """Return the path at which this process reaches the unit's state directory."""

    def tls_dir(self, unit: str) -> Path:
        """Return the path of the unit's certificates, as seen by a command run through `inside`."""

    def service_started(self, unit: str) -> float:
        """Return when the unit's controllerd was started, on CLOCK_MONOTONIC."""

    def logs(self) -> Iterator[str]: ...


def run(command: Sequence[str], what: str) -> str:
    """Run a command, and return its output. Raises Failed."""
    try:
        result = subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=_COMMAND_SECONDS,
            check=False,
            cwd=ROOT,
            start_new_session=True,  # Ctrl-C must reach only the demo, which then cleans up.
        )
    except subprocess.TimeoutExpired as error:
        raise Failed(f"{what} timed out after {_COMMAND_SECONDS:g} s") from error
    if result.returncode:
        raise Failed(f"{what} failed: {result.stderr.strip() or result.stdout.strip()}")
    return result.stdout


def unit_number(unit: str) -> int:
    return int(unit.rpartition("/")[2])
