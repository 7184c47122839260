"""The full-stack stage: units of the real charm under localjuju, with their own hosts and network."""

from __future__ import annotations

import contextlib
import json
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from controller.unit import unix_http
from demo import history
from fault_run.clients import ROOT, Clients
from localjuju.client import Client, ClientError

APP = "controller"
_MAX_MEMBERS = 5
_CHANGE_SECONDS = 8

Fault = contextlib.AbstractContextManager[None]


class JujuStage:
    """Controllers are named by their units."""

    def __init__(self, juju: Client, clients: Clients, folder: Path) -> None:
        self._juju = juju
        self._clients = clients
        self._folder = folder
        self._paused: set[str] = set()
        self._cut: set[str] = set()

    def form(self, count: int) -> None:
        self._juju.call("deploy", path=str(ROOT), name=APP, units=count)
        self.until_whole(count)

    def addresses(self) -> dict[str, str]:
        """Return each controller's IP address by id, as published by the leader unit."""
        return self._published("db-bind-addresses")

    def certificates(self) -> str:
        """Return the path at which a client can read one unit's certificates, which it presents as its own."""
        for unit in self.controllers():
            with contextlib.suppress(ClientError):
                return f"/proc/{self._juju.call('enter', unit=unit)['pid']}/root/var/lib/ha-controller/tls"
        return ""

    def start_clients(self, wanted: Mapping[str, Sequence[str]]) -> None:
        """Start the clients, and wait until each has had a response."""
        self._clients.start(self.addresses(), wanted, certificates=self.certificates())
        self._clients.until_asking()

    def read_everything(self) -> None:
        """Record the final state in the history."""
        self._clients.read_everything(self.addresses(), certificates=self.certificates())

    def introduce(self) -> None:
        """Send the controllers' current addresses to the clients."""
        self._clients.introduce(self.addresses(), certificates=self.certificates())

    def controllers(self) -> list[str]:
        units = self._juju.units(APP)
        return sorted(u for u, s in units.items() if s["juju-status"].get("life") != "dying")

    def leader(self) -> str | None:
        names = self._published("units")
        for unit in self.controllers():
            if unit in self._paused | self._cut:
                continue
            section = self.status(unit).get("cluster") or {}
            if section.get("leader") is not None:
                return names.get(str(section["leader"]))
        return None

    def status(self, unit: str) -> dict[str, Any]:
        """Return the status document of the unit's controllerd, or {} if it does not respond."""
        run = self._juju.home.read_run()
        assert run is not None, "the run of localjuju has ended"
        try:
            pid = self._juju.call("enter", unit=unit)["pid"]
            folder = Path(f"/proc/{run.init}/root/proc/{pid}/root/var/lib/ha-controller")
            _, body = unix_http.request(folder / unix_http.CONTROL, "GET", "/status", timeout_seconds=1)
        except (ClientError, OSError, unix_http.NoSocket, unix_http.SocketTimeout):
            return {}
        document: dict[str, Any] = json.loads(body)
        return document

    def on(self, unit: str, program: str, *words: str) -> str:
        """Run a command line on the unit's host, and return its output."""
        done = self._juju.exec(unit, [program, "; ".join(words)])
        assert done.returncode == 0, f"{program} on {unit}: {done.stderr}"
        return done.stdout

    def tell(self, event: str, **facts: object) -> None:
        with (self._folder / "faults.jsonl").open("ab") as out:
            out.write(history.line(event, **facts))

    def faults(self) -> dict[str, Callable[[random.Random, str], Fault]]:
        offered: dict[str, Callable[[random.Random, str], Fault]] = {
            "kill": self._kill,
            "pause": self._pause,
            "power cut": self._power_cut,
            "reboot": self._reboot,
        }
        if len(self.controllers()) > 1:
            offered |= {"cut": self._cut_off, "one-way cut": self._one_way}
        return offered

    def changes(self) -> dict[str, Callable[[random.Random, str], None]]:
        offered: dict[str, Callable[[random.Random, str], None]] = {}
        count = len(self.controllers())
        if count < _MAX_MEMBERS:
            offered["add"] = self.add
        if count > 1:
            offered["remove"] = self.remove
        return offered

    def mend(self) -> float:
        """Heal every cut, resume every unit, and wait until the cluster has recovered. Return the elapsed seconds."""
        self._juju.call("heal", units=[])
        for unit in self.controllers():
            with contextlib.suppress(ClientError):  # No service is running there, so there is nothing to resume.
                self._juju.call("resume", unit=unit)
        return self.until_whole(len(self.controllers()))

    def until_whole(self, count: int, timeout_seconds: float = 240) -> float:
        """Wait until `count` units are active and serving, with the right roles for that cluster size."""
        started = time.monotonic()
        seen: list[Any] = []
        while time.monotonic() - started < timeout_seconds:
            units = self._juju.units(APP)
            documents = [self.status(unit) for unit in units]
            roles = (
                [m["role"] for m in (documents[0].get("cluster") or {"members": []})["members"]] if documents else []
            )
            states = [d.get("state") for d in documents]
            work = [s["workload-status"] for s in units.values()]
            seen = [sorted(units), states, sorted(roles), work]
            if (
                len(units) == count
                and states == ["serving"] * count
                and sorted(roles) == ["stand-by"] * max(0, count - 3) + ["voter"] * min(3, count)
                and [w["current"] for w in work] == ["active"] * count
            ):
                self.introduce()
                return time.monotonic() - started
            time.sleep(0.2)
        self.keep_evidence()
        raise AssertionError(f"not whole within {timeout_seconds} s: {seen}; see {self._folder}/controller-*")

    def keep_evidence(self) -> None:
        """Copy each unit's status and journal, because the units' disks are deleted with the run."""
        for unit in self.controllers():
            name = unit.replace("/", "-")
            (self._folder / f"{name}.json").write_text(json.dumps(self.status(unit), indent=1))
            with contextlib.suppress(ClientError):
                journal = self._juju.exec(unit, ["journalctl", "-u", "ha-controller"])
                (self._folder / f"{name}.journal").write_text(journal.stdout)

    # Faults

    def _kill(self, rng: random.Random, victim: str) -> Fault:
        self._try("kill", unit=victim)
        return contextlib.nullcontext()

    def _reboot(self, rng: random.Random, victim: str) -> Fault:
        self._try("reboot", unit=victim)
        return contextlib.nullcontext()

    def _power_cut(self, rng: random.Random, victim: str) -> Fault:
        self._juju.call("restart-all")
        return contextlib.nullcontext()

    @contextlib.contextmanager
    def _pause(self, rng: random.Random, victim: str) -> Iterator[None]:
        self._try("pause", unit=victim)
        self._paused.add(victim)
        try:
            yield
        finally:
            self._try("resume", unit=victim)
            self._paused.discard(victim)

    @contextlib.contextmanager
    def _cut_off(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Partition one or two units from the rest. External clients can still reach every unit."""
        others = [u for u in self.controllers() if u != victim]
        part = [victim, *rng.sample(others, rng.randint(0, max(0, len(others) - 1) // 2))]
        yield from self._apart({"units": part}, part)

    @contextlib.contextmanager
    def _one_way(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Drop the packets from one unit to another, in that direction only."""
        deaf = rng.choice([u for u in self.controllers() if u != victim])
        yield from self._apart({"units": [deaf], "other": victim, "one_way": True}, [victim, deaf])

    def _apart(self, cut: dict[str, Any], touched: list[str]) -> Iterator[None]:
        self._try("cut", **cut)
        self._cut |= set(touched)
        try:
            yield
        finally:
            there = [u for u in touched if u in self._juju.units(APP)]
            if there:
                self._try("heal", units=there)
            self._cut -= set(touched)

    def _try(self, verb: str, **parameters: Any) -> None:
        """Try an operation and ignore failure, because a unit may be leaving or a service may be starting."""
        with contextlib.suppress(ClientError):
            self._juju.call(verb, **parameters)

    # Operator actions

    def add(self, rng: random.Random, victim: str) -> None:
        """Add a unit. Its hooks may still be running when this returns."""
        (new,) = self._juju.call("add-unit", app=APP)["units"]
        self._wait(lambda: self.status(new).get("state") == "serving")

    def remove(self, rng: random.Random, victim: str) -> None:
        """Remove a unit cleanly. If its request to leave is rejected, the unit stays until the request succeeds."""
        self._juju.call("remove-unit", units=[victim])
        self._wait(lambda: victim not in self._juju.units(APP))

    def resize(self, rng: random.Random, count: int) -> None:
        """Add or remove units, all at once, to reach this size. Returns without waiting for the change."""
        units = self.controllers()
        if len(units) < count:
            self._juju.call("add-unit", app=APP, units=count - len(units))
        elif len(units) > count:
            self._juju.call("remove-unit", units=rng.sample(units, len(units) - count))

    def _wait(self, fact: Callable[[], bool]) -> None:
        until = time.monotonic() + _CHANGE_SECONDS
        while not fact() and time.monotonic() < until:
            time.sleep(0.2)
        with contextlib.suppress(ClientError):
            self.introduce()

    def _published(self, key: str) -> dict[str, str]:
        for unit in self.controllers():
            with contextlib.suppress(ClientError):
                for relation in self._juju.call("show-unit", unit=unit)[unit].get("relation-info", []):
                    if relation["endpoint"] == "db-cluster":
                        found: dict[str, str] = json.loads(relation.get("application-data", {}).get(key, "{}"))
                        return found
        return {}
