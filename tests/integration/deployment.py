"""The charm in a model of its own, under writing clients: what the tests with jubilant do to it and ask it."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import jubilant
import pytest
from jubilant.statustypes import UnitStatus
from machines import ON_LOCALJUJU, Containers, Hosts
from writers import Writers

APP = "controller"
# A cloud has to make the machines first, and Juju needs a minute to finish a forced removal.
WAIT_SECONDS, POLL_SECONDS, REST_SECONDS = (120.0, 0.3, 0.6) if ON_LOCALJUJU else (1200.0, 3.0, 5.0)

Units = dict[str, UnitStatus]


class Deployment:
    def __init__(self, juju: jubilant.Juju, charm: Path) -> None:
        self.juju = juju
        self.charm = charm
        self.machines = Hosts(juju) if ON_LOCALJUJU else Containers(juju)
        self.writers = Writers(self.machines.command)
        self._writes = False

    def deploy(self, units: int, charm: Path | None = None, **options: Any) -> None:
        self.juju.deploy(charm or self.charm, APP, num_units=units, **options)
        self.settle(units)
        self.start_writing()

    def start_writing(self) -> None:
        """Create the table. From now on, each active unit gets a writer as soon as `units` has seen it."""
        create = "CREATE TABLE IF NOT EXISTS acknowledged (key TEXT PRIMARY KEY)"
        self.hactl(max(self.units()), "sql", "--write", "--yes", create)
        self._writes = True
        self.check_rows()

    def stop_writing(self) -> None:
        self._writes = False
        self.writers.stop()

    def resume_writing(self) -> None:
        self._writes = True

    # Looking

    def units(self) -> Units:
        """Return the status of each unit. Fail the test if a hook has failed."""
        status = self.juju.status()
        self.machines.learn(status)
        units = status.apps[APP].units if APP in status.apps else {}
        # Juju also shows an error until it retries a hook that a power cut has interrupted. Its log tells them apart.
        if any(unit.is_error for unit in units.values()):
            assert not (ON_LOCALJUJU or self.failed_hooks()), "a hook has failed"
        if self._writes:
            self.writers.run_on(name for name, unit in units.items() if unit.is_active and not unit.juju_status.life)
        return units

    def message(self, unit: str = APP) -> str:
        """Return the status message of a unit, or of the application."""
        app = self.juju.status().apps[APP]
        return app.app_status.message if unit == APP else app.units[unit].workload_status.message

    def leader_unit(self) -> str:
        return next(name for name, unit in self.units().items() if unit.leader)

    def action(self, unit: str, name: str, /, **params: Any) -> dict[str, Any]:
        return self.juju.run(unit, name, params, wait=WAIT_SECONDS).results

    def started_at(self) -> set[tuple[str, str]]:
        """Return each unit with the start time of its controllerd's process. Leave out those on which none runs."""
        # Not the pid: a machine that reboots often gives the same one again.
        ticks = 'cut -d" " -f22 /proc/$(systemctl show ha-controller -p MainPID --value)/stat'
        found = {unit: self.try_on(unit, "sh", "-c", ticks).stdout for unit in self.units()}
        return {(unit, text) for unit, text in found.items() if text}

    def try_on(self, unit: str, *words: str) -> subprocess.CompletedProcess[str]:
        line = self.machines.command(unit, words)
        return subprocess.run(line, capture_output=True, text=True, timeout=120, stdin=subprocess.DEVNULL, check=False)

    def on(self, unit: str, *words: str) -> str:
        done = self.try_on(unit, *words)
        assert done.returncode == 0, f"{' '.join(words)} on {unit}: {done.stdout}{done.stderr}"
        return done.stdout

    def copy(self, file: Path, unit: str, folder: str = "/tmp") -> str:
        """Leave a file on the unit as `juju scp` would, for the user ubuntu alone. Return its path there."""
        there = f"{folder}/{file.name}"
        line = self.machines.command(unit, ["sh", "-c", 'umask 077; cat > "$0" && chown ubuntu "$0"', there])
        subprocess.run(line, input=file.read_bytes(), timeout=120, check=True)
        return there

    def hactl(self, unit: str, *words: str) -> str:
        return self.on(unit, "hactl", *words)

    # Waiting

    def wait(self, what: str, holds: Callable[[Units], object]) -> None:
        until(what, lambda: holds(self.units()))

    def settle(self, count: int) -> None:
        """Wait until the application has so many units, and all have been active and idle members for a while."""
        since = time.monotonic()

        def has_rested(units: Units) -> bool:
            nonlocal since
            if len(units) != count or not all(_rests(unit, count) for unit in units.values()):
                since = time.monotonic()
            return time.monotonic() - since >= REST_SECONDS

        self.wait(f"{count} units at rest", has_rested)

    def wait_for_restarts(self, before: set[tuple[str, str]]) -> None:
        """Wait until every controllerd has restarted since `started_at` returned `before`."""
        until("a restart of every unit", lambda: len(self.started_at() - before) == len(before))
        self.settle(len(before))

    def check_rows(self, unit: str | None = None) -> None:
        """Wait for another acknowledged write, and check that the unit reads every row that was acknowledged."""
        unit, before = unit or max(self.units()), len(self.writers.acknowledged)
        until("a write", lambda: self.writers.run_on([unit]) or len(self.writers.acknowledged) > before)
        expected = set(self.writers.acknowledged)
        lost = expected - self.rows(unit)
        assert not lost, f"{len(lost)} of {len(expected)} acknowledged rows are lost"

    def rows(self, unit: str) -> set[str]:
        query = ("hactl", "sql", "--format", "json", "--limit", "100000", "SELECT key FROM acknowledged")
        found = json.loads(until("a read", lambda: self.try_on(unit, *query).stdout))
        assert not found["truncated"]
        return {key for (key,) in found["rows"]}

    def failed_hooks(self) -> list[str]:
        log = self.juju.cli("debug-log", "--replay", "--no-tail", "--level", "WARNING").splitlines()
        # Juju 4.0.12 may restart its uniter when a storage is detached. It then cancels the hook, and retries it.
        ours = (line for line in log if line.startswith("unit-") and not line.endswith("failed: context canceled"))
        return [line for line in ours if "Traceback" in line or "(via hook" in line]


def until(what: str, fact: Callable[[], Any]) -> Any:
    """Return the first true result of `fact`. Fail the test at the deadline."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (result := fact()):
        if time.monotonic() > deadline:
            pytest.fail(f"not within {WAIT_SECONDS:.0f} s: {what}")
        time.sleep(POLL_SECONDS)
    return result


def _rests(unit: UnitStatus, members: int) -> bool:
    is_idle = unit.is_active and unit.juju_status.current == "idle"
    return is_idle and f"{members}/{members} nodes" in unit.workload_status.message
