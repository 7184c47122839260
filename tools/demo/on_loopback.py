"""Runs the demo's controllers on loopback addresses, which needs no privilege.

The processes are those of the tests' loopback cluster. No hook runs, but the charm's own functions decide the
application's databag, sign the certificates, and render the files. src/ and tests/support/ must be on the path.
"""

from __future__ import annotations

import dataclasses
import datetime
import json
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path

import control_socket
import controller_conf
import db_cluster
import hook_facts
import options
import topology
import unit_status
from clusters.loopback import Cluster  # type: ignore[import-not-found]
from controller.unit import unix_http
from dbaccessor.network.tls.signing import Authority
from demo.deployment import APP, Unit, run, unit_number
from demo.telling import Teller
from tls import certificate_files, certificates

_ADDRESS_BLOCK = 201  # No test uses 127.201.0.0/16.
# Removes a directory when its stdin is closed, which happens even if the demo is killed. It retries, because dying
# controllers may still be writing.
_REMOVER = 'read -r _; for _ in 1 2 3 4 5; do rm -rf -- "$0" 2>/dev/null && exit; sleep 1; done; rm -rf -- "$0"'
_LOG_LINES = 10


class OnLoopback:
    """A `Deployment` without Juju. Nothing is left behind after `close`, or if this process dies."""

    def __init__(self, teller: Teller) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="ha-demo-"))
        self._remover = subprocess.Popen(
            ["sh", "-c", _REMOVER, self.home], stdin=subprocess.PIPE, start_new_session=True
        )
        self._teller = teller
        self._cluster = Cluster(self.home, _ADDRESS_BLOCK)
        self._cluster.before = ["setsid"]  # Ctrl-C must reach only the demo, which then cleans up.
        self._app = db_cluster.AppBag()
        self._authority: Authority | None = None
        self._addresses: dict[str, str] = {}
        self._started: dict[str, float] = {}  # Removed units stay here, so that no number is used twice.

    def open(self) -> None:
        self._teller.say(f"the controllers' files are in {self.home}")

    def close(self) -> None:
        self._cluster.__exit__()
        self._remover.communicate()

    def deploy(self) -> None:
        self.add_units(1)

    def add_units(self, count: int) -> None:
        for _ in range(count):
            unit = self._next_unit()
            self.supply_address(unit)
            self.revive(unit)

    def add_unit_without_address(self) -> None:
        unit = self._next_unit()
        self._addresses[unit] = ""
        self._render()
        self.revive(unit)

    def supply_address(self, unit: str) -> None:
        self._addresses[unit] = self._cluster.address(unit_number(unit))
        self._render()

    def remove_by_force(self, units: Sequence[str]) -> None:
        self._publish()  # The databag must record the latest log position, as it does after any hook.
        self._kill(units)
        for unit in units:
            del self._addresses[unit]
        self._render()

    def kill(self, unit: str) -> None:
        self._kill([unit])

    def revive(self, unit: str) -> None:
        self._teller.typed(f"controllerd --state-dir {self.state_dir(unit)} &")
        self._started[unit] = time.monotonic()
        self._cluster.start(unit_number(unit))

    def hactl(self, unit: str, *words: str) -> str:
        arguments = ["--state-dir", str(self.state_dir(unit)), *words]
        self._teller.typed(f"hactl {' '.join(arguments)}")
        return run([sys.executable, "-m", "controller.cli", *arguments], f"hactl on {unit}")

    def inside(self, command: Sequence[str]) -> list[str]:
        return ["setpriv", "--pdeathsig", "KILL", "--", *command]

    def units(self) -> dict[str, Unit]:
        statuses = {
            unit: unit_status.of(*unit_status.from_node(control_socket.status(self.state_dir(unit))))
            for unit in self._addresses
        }
        return {unit: Unit(status.name, status.message, self._addresses[unit]) for unit, status in statuses.items()}

    def start_problem(self) -> str | None:
        exited = (unit for unit in self._addresses if not self._cluster.alive(unit_number(unit)))
        return next((f"controllerd on {unit} has exited" for unit in exited), None)

    def published(self, key: str) -> dict[str, str]:
        return dict(json.loads(self._app.dump()[key]))

    def db_state(self) -> str:
        self._publish()
        return self._app.db_state

    def state_dir(self, unit: str) -> Path:
        return Path(self._cluster.state_dir(unit_number(unit)))

    def tls_dir(self, unit: str) -> Path:
        return self.state_dir(unit) / certificate_files.DIRECTORY

    def service_started(self, unit: str) -> float:
        return self._started[unit]

    def logs(self) -> Iterator[str]:
        for log in sorted(self.home.glob("*.log")):
            yield from (f"{log.name}: {line}" for line in log.read_text(errors="replace").splitlines()[-_LOG_LINES:])

    def _next_unit(self) -> str:
        unit = f"{APP}/{len(self._started)}"
        self.state_dir(unit).mkdir(mode=0o700)
        return unit

    def _kill(self, units: Sequence[str]) -> None:
        numbers = [unit_number(unit) for unit in units]
        self._teller.typed(f"kill -9 {' '.join(str(self._cluster.pid(n)) for n in numbers)}  # {', '.join(units)}")
        self._cluster.kill(*numbers)

    def _unit_bag(self, unit: str) -> db_cluster.UnitBag:
        folder = self.state_dir(unit)
        return db_cluster.UnitBag(
            controller_id=str(unit_number(unit)),
            address=self._addresses[unit],
            cluster_uuid=hook_facts.identity(folder).cluster_uuid,
            db_state=control_socket.db_state(folder) or "",
            certificate_request=certificate_files.request(folder),
        )

    def _publish(self) -> None:
        """Bring the application's databag up to date, as the leader unit does."""
        bags = {unit: self._unit_bag(unit) for unit in self._addresses}
        view = topology.View(self._app, bags, topology.Goal(frozenset(bags)))
        app = topology.propose(view, lambda: str(uuid.uuid4())).app
        requests = {
            bag.controller_id: certificates.CertificateRequest(bag.certificate_request) for bag in bags.values()
        }
        now = datetime.datetime.now(datetime.UTC)
        pki, self._authority, _ = certificates.issue(app.pki, self._authority, requests, app.departed, now)
        self._app = dataclasses.replace(app, pki=pki)

    def _render(self) -> None:
        """Publish, and write each unit's certificates and controller.conf."""
        self._publish()
        for controller_id, unit in self._app.units.items():
            folder = self.state_dir(unit)
            certificate_files.install(folder, self._app.pki, controller_id, datetime.datetime.now(datetime.UTC))
            view = self._app.conf(controller_id, network_latency_ms=options.LATENCY_DEFAULT, extra={}, application=APP)
            controller_conf.write(view, folder)
            unix_http.reload(folder)
        summary = ", ".join(f"{unit} ({address or 'no address'})" for unit, address in self._addresses.items())
        self._teller.say(f"controller.conf now lists {summary}")
