"""An operator who follows the manual: routine operations on units of the real charm, chosen by a seed."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from clusters import pulse_run
from fault_run.clients import ROOT
from fault_run.on_localjuju import APP, JujuStage
from localjuju import charm_files
from localjuju.client import Client

SPACES = {"front": "10.77.0.0/24", "back": "10.99.0.0/24"}
NETWORK = {"bind": {"": "front"}, "extra_address": [SPACES["back"]]}
_SCALING = ("add-unit", "remove-unit")  # In this order, so that at least three units always remain.
_MIN_UNITS = 3
_MAX_UNITS = 5
_SETTLE_SECONDS = 240
_OPTIONS = {
    "log-level": ("info", "warning"),
    "lease-seconds": ("5", "6"),
    "network-latency-ms": ("60", "70"),
    "application-database-mib": ("1024", "512"),
    "backup-schedule": ("", "hourly"),
}


class Operator:
    """Each operation returns when the cluster has settled. Its sleeps are the operator's pauses between commands."""

    def __init__(self, juju: Client, stage: JujuStage, folder: Path, seed: int) -> None:
        self._juju = juju
        self._stage = stage
        self._folder = folder
        self._seed = seed
        self._rng = random.Random(seed)
        self._space = "front"

    def operations(self) -> dict[str, Callable[[], None]]:
        return {
            "add-unit": self._add,
            "remove-unit": self._remove,
            "replace units": self._replace,
            "refresh": self._refresh,
            "switchover": self._switch_over,
            "stop and start": self._stop_and_start,
            "reboot": self._reboot,
            "rotate-certificates": self._rotate_certificates,
            "config": self._configure,
            "bind": self._bind,
            "create-backup": self._back_up,
        }

    def plan(self) -> list[str]:
        """Return two operations. Five consecutive even seeds include every operation, and so do five odd ones."""
        groups = [[name] for name in Operator.operations(self) if name not in _SCALING] + [_SCALING]
        first = self._seed - self._seed % 2
        return [name for i in (first, first + 1) for name in groups[i % len(groups)]]

    def settle(self) -> None:
        """Wait until all units are active and idle, form a healthy cluster, and have finished rotating certificates."""
        deadline = time.monotonic() + _SETTLE_SECONDS
        while True:
            self._stage.until_whole(len(self._stage.controllers()), max(1.0, deadline - time.monotonic()))
            is_rotating = len(json.loads(self._app_bag()["certificates"])["trusted"]) > 1
            problem = self._juju.call("busy") or self._find_cluster_problem() or ("rotating" if is_rotating else None)
            if not problem:
                return
            assert time.monotonic() < deadline, f"not settled within {_SETTLE_SECONDS} s: {problem}"
            time.sleep(0.2)

    def _find_cluster_problem(self) -> str | None:
        """Return None if every unit reports a healthy cluster whose members are exactly Juju's units."""
        units = sorted(self._juju.units(APP))
        for unit in units:
            cluster = self._stage.status(unit).get("cluster") or {}
            members = sorted(member["unit"] for member in cluster.get("members", []))
            if members != units or cluster["health"] != "healthy" or cluster["dropped"]:
                return f"Juju has {units}, and {unit} reports {cluster}"
        return None

    def _add(self) -> None:
        self._add_units(self._rng.randint(1, _MAX_UNITS - len(self._stage.controllers())))
        self.settle()

    def _remove(self) -> None:
        self._remove_units(self._choose_units(len(self._stage.controllers()) - _MIN_UNITS), [])
        self.settle()

    def _replace(self) -> None:
        old_units = self._choose_units(self._rng.choice((1, 2, 2, 3)))
        new_units = self._add_units(len(old_units))
        self._wait_until_active(new_units)
        self._remove_units(old_units, new_units)
        self.settle()

    def _refresh(self) -> None:
        charm = self._folder / f"charm-{self._rng.getrandbits(32):08x}"
        charm_files.stage(ROOT, charm, 0)
        with (charm / "lib" / "controller" / "daemon.py").open("a") as module:
            module.write(f"# {charm.name}\n")
        self._run(f"{APP}/leader", "pre-refresh-check")
        self._command("refresh", app=APP, path=str(charm))
        self.settle()

    def _switch_over(self) -> None:
        self._run(self._database_leader(), "switchover")
        self.settle()

    def _stop_and_start(self) -> None:
        (unit,) = self._choose_units(1)
        self._run(unit, "stop-service")
        self._pause()
        self._run(unit, "start-service")
        self.settle()

    def _reboot(self) -> None:
        """Reboot cleanly. localjuju's `reboot` cuts the power, so stop the service first, as systemd would."""
        (unit,) = self._choose_units(1)
        assert self._juju.exec(unit, ["systemctl", "stop", "ha-controller"]).returncode == 0
        self._command("reboot", unit=unit)
        self.settle()

    def _rotate_certificates(self) -> None:
        self._run(f"{APP}/leader", "rotate-certificates")
        self.settle()

    def _configure(self) -> None:
        settings = self._juju.call("config", app=APP)["settings"]
        names = self._rng.sample(sorted(_OPTIONS), 2)
        changes = {name: next(v for v in _OPTIONS[name] if v != str(settings[name]["value"])) for name in names}
        self._command("config", app=APP, changes=changes)
        self.settle()

    def _bind(self) -> None:
        self._space = "back" if self._space == "front" else "front"
        self._command("bind", app=APP, bindings={"db-cluster": self._space})
        self.settle()
        prefix = SPACES[self._space].rpartition(".")[0]
        assert all(address.startswith(prefix) for address in self._stage.addresses().values())

    def _back_up(self) -> None:
        self._run(*self._choose_units(1), "create-backup")
        self.settle()

    def _add_units(self, count: int) -> list[str]:
        """Add units that start at different speeds. A slow download leaves a running agent without a charm."""
        return [
            self._add_unit(
                machine_seconds=self._rng.choice((0, 0, 3, 8)), download_seconds=self._rng.choice((0, 0, 10))
            )
            for _ in range(count)
        ]

    def _add_unit(self, **delays: float) -> str:
        return self._command("add-unit", app=APP, extra_address=NETWORK["extra_address"], **delays)["units"][0]

    def _remove_units(self, units: list[str], new_units: list[str]) -> None:
        staying = [unit for unit in self._stage.controllers() if unit not in units]
        self._command("prefer-leader", unit=self._rng.choice([*staying, *new_units]))
        self._command("remove-unit", units=units)

    def _choose_units(self, count: int) -> list[str]:
        """Choose units at random. Juju's leader and the database leader each come first half of the time."""
        units = self._stage.controllers()
        leaders = [unit for unit in (self._database_leader(), self._juju_leader()) if self._rng.random() < 0.5]
        ranks = [self._rng.random() for _ in range(_MAX_UNITS)]
        return list(dict.fromkeys([*leaders, *(unit for _, unit in sorted(zip(ranks, units, strict=False)))]))[:count]

    def _juju_leader(self) -> str:
        return next(name for name, unit in self._juju.units(APP).items() if unit.get("leader"))

    def _database_leader(self) -> str:
        pulse_run.until(self._stage.leader, 30, "a database leader")
        return self._stage.leader() or self._stage.controllers()[0]

    def _wait_until_active(self, units: list[str]) -> None:
        def is_active(unit: str) -> bool:
            return self._juju.units(unit.partition("/")[0])[unit]["workload-status"]["current"] == "active"

        pulse_run.until(lambda: all(map(is_active, units)), _SETTLE_SECONDS, f"active units {units}")

    def _pause(self) -> None:
        time.sleep(self._rng.choice((0, 0, 1, 3, 6)))

    def _run(self, unit: str, action: str, **params: object) -> None:
        results = self._command("run", unit=unit, action=action, params=params, wait_seconds=120, deadline_seconds=130)
        (result,) = results.values()
        assert result["status"] == "completed", result

    def _command(self, verb: str, **parameters: Any) -> Any:
        self._stage.tell("command", verb=verb, at=time.monotonic(), **parameters)
        return self._juju.call(verb, **parameters)

    def _app_bag(self) -> dict[str, str]:
        unit = self._stage.controllers()[0]
        relations = self._juju.call("show-unit", unit=unit)[unit]["relation-info"]
        return next(relation["application-data"] for relation in relations if relation["endpoint"] == "db-cluster")
