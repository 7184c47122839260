"""Deploys, drives and inspects the charm in its own model with jubilant, while clients keep writing."""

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
# A real cloud has to provision machines first, and Juju needs a minute to finish a forced removal.
WAIT_SECONDS, POLL_SECONDS, REST_SECONDS = (120.0, 0.3, 0.6) if ON_LOCALJUJU else (1200.0, 3.0, 5.0)

Units = dict[str, UnitStatus]


class Deployment:
    def __init__(self, juju: jubilant.Juju, charm: Path) -> None:
        self.juju = juju
        self.charm = charm
        self.machines = Hosts(juju) if ON_LOCALJUJU else Containers(juju)
        self.writers = Writers(self.machines.command)
        self._is_writing = False

    def deploy(self, units: int, charm: Path | None = None, **options: Any) -> None:
        self.juju.deploy(charm or self.charm, APP, num_units=units, **options)
        self.settle(units)
        self.start_writing()

    def start_writing(self) -> None:
        """Create the table. From now on, each active unit gets a writer as soon as `units` has seen it."""
        create = "CREATE TABLE IF NOT EXISTS acknowledged (key TEXT PRIMARY KEY)"
        self.hactl(max(self.units()), "sql", "--write", "--yes", create)
        self._is_writing = True
        self.check_rows()

    def stop_writing(self) -> None:
        self._is_writing = False
        self.writers.stop()

    def resume_writing(self) -> None:
        self._is_writing = True

    # Inspection

    def units(self) -> Units:
        """Return the status of each unit. Fail the test if a hook has failed."""
        status = self.juju.status()
        self.machines.learn(status)
        units = status.apps[APP].units if APP in status.apps else {}
        # Juju also shows an error until it retries a hook that a power cut has interrupted. Its log tells them apart.
        if any(unit.is_error for unit in units.values()):
            assert not (ON_LOCALJUJU or self.failed_hooks()), f"a hook has failed: {self.failed_hooks() or units}"
        if self._is_writing:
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
        """Return (unit, process start time) for each unit on which controllerd is running."""
        # The pid won't do, because a process often gets the same pid after a reboot.
        script = 'cut -d" " -f22 /proc/$(systemctl show ha-controller -p MainPID --value)/stat'
        start_times = {unit: self.try_on(unit, "sh", "-c", script).stdout for unit in self.units()}
        return {(unit, start_time) for unit, start_time in start_times.items() if start_time}

    def try_on(self, unit: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a command on the unit's machine, without checking its exit status."""
        command = self.machines.command(unit, words)
        return subprocess.run(
            command, capture_output=True, text=True, timeout=120, stdin=subprocess.DEVNULL, check=False
        )

    def on(self, unit: str, *words: str) -> str:
        """Run a command on the unit's machine, assert that it succeeds, and return its output."""
        process = self.try_on(unit, *words)
        assert process.returncode == 0, f"{' '.join(words)} on {unit}: {process.stdout}{process.stderr}"
        return process.stdout

    def copy(self, file: Path, unit: str, folder: str = "/tmp") -> str:
        """Copy a file to the unit as `juju scp` would, readable only by the ubuntu user. Return its path there."""
        remote_path = f"{folder}/{file.name}"
        command = self.machines.command(unit, ["sh", "-c", 'umask 077; cat > "$0" && chown ubuntu "$0"', remote_path])
        subprocess.run(command, input=file.read_bytes(), timeout=120, check=True)
        return remote_path

    def hactl(self, unit: str, *words: str) -> str:
        return self.on(unit, "hactl", *words)

    # Waiting

    def wait(self, what: str, holds: Callable[[Units], object]) -> None:
        until(what, lambda: holds(self.units()))

    def settle(self, count: int) -> None:
        """Wait until the application has `count` units, and all have been active, idle members for a while."""
        since = time.monotonic()

        def has_settled(units: Units) -> bool:
            nonlocal since
            if len(units) != count or not all(_is_settled(unit, count) for unit in units.values()):
                since = time.monotonic()
            return time.monotonic() - since >= REST_SECONDS

        self.wait(f"{count} units at rest", has_settled)

    def wait_for_restarts(self, before: set[tuple[str, str]]) -> None:
        """Wait until every controllerd has restarted since `started_at` returned `before`."""
        until("a restart of every unit", lambda: len(self.started_at() - before) == len(before))
        self.settle(len(before))

    def refresh_with_full_stop(self) -> None:
        """Refresh from a release that is too old for a rolling refresh, as the units' status then advises."""
        self.juju.refresh(APP, path=self.charm)
        until("every unit is blocked", lambda: all("stop-service" in self.message(unit) for unit in self.units()))
        for action in ("stop-service", "start-service"):
            for unit in self.units():
                self.action(unit, action)
        self.settle(len(self.units()))

    def check_rows(self, unit: str | None = None) -> None:
        """Wait for another acknowledged write, and check that the unit reads every row that was acknowledged."""
        unit, before = unit or max(self.units()), len(self.writers.acknowledged)
        until("a write", lambda: self.writers.run_on([unit]) or len(self.writers.acknowledged) > before)
        expected = set(self.writers.acknowledged)
        lost = expected - self.rows(unit)
        assert not lost, f"{len(lost)} of {len(expected)} acknowledged rows are lost"

    def rows(self, unit: str) -> set[str]:
        query = ("hactl", "sql", "--format", "json", "--limit", "100000", "SELECT key FROM acknowledged")
        result = json.loads(until("a read", lambda: self.try_on(unit, *query).stdout))
        assert not result["truncated"]
        return {key for (key,) in result["rows"]}

    def failed_hooks(self) -> list[str]:
        log = self.juju.cli("debug-log", "--replay", "--no-tail", "--level", "WARNING").splitlines()
        # Juju 4.0.12 may restart its uniter when a volume is detached, which cancels the hook and retries it.
        unit_lines = (
            line for line in log if line.startswith("unit-") and not line.endswith("failed: context canceled")
        )
        return [line for line in unit_lines if "Traceback" in line or "(via hook" in line]


def until(what: str, fact: Callable[[], Any]) -> Any:
    """Poll `fact` and return its first truthy result. Fail the test at the deadline."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (result := fact()):
        if time.monotonic() > deadline:
            pytest.fail(f"not within {WAIT_SECONDS:.0f} s: {what}")
        time.sleep(POLL_SECONDS)
    return result


def _is_settled(unit: UnitStatus, members: int) -> bool:
    is_idle = unit.is_active and unit.juju_status.current == "idle"
    return is_idle and f"{members}/{members} nodes" in unit.workload_status.message
