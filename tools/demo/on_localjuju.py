"""Runs the demo's controllers as units of the real charm, under localjuju."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from controller.unit import hold
from demo import deployment
from demo.deployment import APP, Failed, Unit
from demo.telling import Teller
from localjuju.client import Client, ClientError

_SERVICE = "ha-controller.service"
_MAX_RESTARTS = 3


class OnLocaljuju:
    """A `Deployment` in one run of localjuju. Nothing is left behind after `close`, or if this process dies.

    A run with an explicit `home` does not die with this process, and is left running after `keep`.
    """

    def __init__(self, teller: Teller, home: Path | None = None) -> None:
        self._teller = teller
        self._is_temporary = home is None
        self._destroy_on_close = True
        # Only the path is chosen here. bootstrap creates the directory, and it is removed at the end of the run.
        self.home = home or Path(tempfile.gettempdir()) / f"ha-controller-demo-{secrets.token_hex(4)}"
        self._client = Client(self.home)

    def open(self) -> None:
        if self._is_temporary:
            # The run is bound to this process. If this process is killed, the run and its files disappear too.
            self.juju("bootstrap", "--die-with", str(os.getpid()))
            return
        try:
            self.juju("bootstrap")
        except Failed:
            self._destroy_on_close = False  # Any run in that home belongs to someone else.
            raise

    def keep(self) -> None:
        """Leave the units running at the end."""
        self._destroy_on_close = False

    def close(self) -> None:
        if self._destroy_on_close:
            with contextlib.suppress(ClientError):
                self._client.destroy()
        if self._is_temporary:
            shutil.rmtree(self.home, ignore_errors=True)

    def juju(self, *words: str) -> str:
        """Run one command of scripts/localjuju, and return its output. Raises Failed."""
        self._teller.typed(f"scripts/localjuju {' '.join(words)}")
        # The script runs the same module, but checks the installed packages first.
        return deployment.run([sys.executable, "-m", "localjuju.cli", "--home", str(self.home), *words], words[0])

    def deploy(self) -> None:
        self.juju("deploy", ".", APP)

    def add_units(self, count: int) -> None:
        self.juju("add-unit", APP, "-n", str(count))

    def add_unit_without_address(self) -> None:
        self.juju("add-unit", APP, "--extra-address", "10.99.0.14/24")
        self._teller.say("this unit has two addresses, and the charm will not guess which one to use")

    def supply_address(self, unit: str) -> None:
        self.juju("add-space", "database", "10.77.0.0/24")
        self.juju("bind", APP, "db-cluster=database")

    def remove_by_force(self, units: Sequence[str]) -> None:
        self.juju("remove-unit", "--force", "--no-wait", *units)

    def kill(self, unit: str) -> None:
        hold.hold(self.state_dir(unit))
        self.juju("kill", unit)
        self._teller.say("the service is held, so systemd will not restart it")

    def revive(self, unit: str) -> None:
        self.juju("run", unit, "start-service")

    def hactl(self, unit: str, *words: str) -> str:
        self._teller.typed(f"scripts/localjuju exec --unit {unit} -- hactl {' '.join(words)}")
        return self._run_on_unit(unit, "hactl", *words)

    def inside(self, command: Sequence[str]) -> list[str]:
        return self._client.inside(command)

    def units(self) -> dict[str, Unit]:
        units = self._ask("status")["applications"].get(APP, {}).get("units") or {}
        return {name: _unit(details) for name, details in units.items()}

    def start_problem(self) -> str | None:
        for name, unit in self.units().items():
            if unit.status == "error" or (unit.status == "blocked" and _SERVICE in unit.message):
                return f"{name}: {unit.message}"
            if (
                "controllerd is not responding" in unit.message
                and int(self._property(name, "NRestarts")) > _MAX_RESTARTS
            ):
                return f"controllerd on {name} exits every time it starts"
        return None

    def published(self, key: str) -> dict[str, str]:
        return dict(json.loads(self._databag().get(key, "{}")))

    def db_state(self) -> str:
        return self._databag().get("db-state", "")

    def _databag(self) -> dict[str, str]:
        unit = next(iter(self.units()), "")
        if not unit:
            return {}
        details = self._ask("show-unit", unit=unit)
        for relation in details[unit].get("relation-info", []):
            if relation["endpoint"] == "db-cluster":
                return dict(relation.get("application-data", {}))
        return {}

    def cloud(self) -> str:
        """Return the address of the cloud, as units reach it."""
        return str(self._ask("cloud")["endpoint"])

    def cloud_log(self) -> list[dict[str, Any]]:
        """Return the cloud's log so far."""
        return list(self._ask("cloud-log"))

    def service_started(self, unit: str) -> float:
        stat = self._run_on_unit(unit, "cat", f"/proc/{self._property(unit, 'MainPID')}/stat")
        ticks = int(stat.rpartition(")")[2].split()[19])
        suspended_seconds = time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)
        return ticks / os.sysconf("SC_CLK_TCK") - suspended_seconds

    def state_dir(self, unit: str) -> Path:
        # Go through /proc, because starting a process on the unit for each check would cost more than the check itself.
        run = self._client.home.read_run()
        if run is None:
            raise Failed("localjuju is no longer running")
        pid = self._ask("enter", unit=unit)["pid"]
        return Path(f"/proc/{run.init}/root/proc/{pid}/root/var/lib/ha-controller")

    def tls_dir(self, unit: str) -> Path:
        return Path(f"/proc/{self._ask('enter', unit=unit)['pid']}/root/var/lib/ha-controller/tls")

    def logs(self) -> Iterator[str]:
        with contextlib.suppress(Failed):
            for name in self.units():
                yield from self._run_on_unit(name, "sh", "-c", "hactl status 2>&1 || true").splitlines()
                yield from self._run_on_unit(name, "journalctl", "-u", _SERVICE, "-n", "10").splitlines()
        yield from self.juju("debug-log", "--limit", "40").splitlines()

    def _property(self, unit: str, name: str) -> str:
        return self._run_on_unit(unit, "systemctl", "show", "-p", name, "--value", _SERVICE).strip()

    def _ask(self, verb: str, **parameters: Any) -> Any:
        try:
            return self._client.call(verb, **parameters)
        except ClientError as error:
            raise Failed(f"localjuju {verb}: {error}") from error

    def _run_on_unit(self, unit: str, *words: str) -> str:
        try:
            return deployment.run(self._client.on_unit(unit, words), f"{words[0]} on {unit}")
        except ClientError as error:
            raise Failed(f"{words[0]} on {unit}: {error}") from error


def _unit(details: dict[str, Any]) -> Unit:
    workload = details["workload-status"]
    runs_hook = details["juju-status"]["current"] == "executing"
    return Unit(workload["current"], workload.get("message", ""), details.get("public-address", ""), runs_hook)
