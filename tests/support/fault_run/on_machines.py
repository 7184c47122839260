"""The stage for runs that create machines: units of the real charm, and localjuju's cloud."""

from __future__ import annotations

import contextlib
import functools
import json
import random
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from controller.unit import unix_http
from demo import machine_log
from fault_run.on_localjuju import Fault, JujuStage
from localjuju.client import Client, ClientError
from localjuju.provider import cloud_log

MakeFault = Callable[[random.Random, str], Fault]

_ASK_SECONDS = 8.0
_LEASE_SECONDS = 6.0


class MachineStage(JujuStage):
    """A fixed set of controllers that are killed, paused, and cut off from each other or from the cloud."""

    def ask(self, unit: str, target: str, document: Any) -> Any:
        """Return the response of the unit's controllerd, or None if it fails or does not respond."""
        run = self._juju.home.read_run()
        assert run is not None, "the run of localjuju has ended"
        try:
            pid = self._juju.call("enter", unit=unit)["pid"]
            path = Path(f"/proc/{run.init}/root/proc/{pid}/root/var/lib/ha-controller") / unix_http.CONTROL
            status, body = unix_http.request(path, "POST", target, json.dumps(document).encode(), _ASK_SECONDS)
        except (ClientError, OSError, unix_http.NoSocket, unix_http.SocketTimeout):
            return None
        return json.loads(body) if status == 200 else None

    def log(self) -> list[dict[str, Any]]:
        return list(cloud_log.read(self._juju.home.cloud_log))

    def machines(self) -> list[dict[str, Any]]:
        """Return the machine rows from any controller that responds, or [] if none does."""
        for unit in self.controllers():
            if (answer := self.ask(unit, "/machines", {})) is not None:
                return list(answer["machines"])
        return []

    def leader(self) -> str | None:
        """Return the controller whose provisioner called the cloud last, since its loss has the greatest effect."""
        spoke = [e["by"] for e in self.log() if e["event"].startswith("asked")]
        return self._published("units").get(spoke[-1].split()[1].rstrip(",")) if spoke else super().leader()

    def hand_over(self, timeout_seconds: float) -> None:
        """Pause the provisioning controller until another one starts machines. A valid run needs such a takeover."""
        deadline = time.monotonic() + timeout_seconds

        def until(fact: Callable[[], bool], what: str) -> None:
            while not fact():
                assert time.monotonic() < deadline, f"not within {timeout_seconds} s: {what}"
                time.sleep(0.1)

        until(lambda: bool(machine_log.askers(self.log())), "a controller asks the cloud for a machine")
        known = set(machine_log.askers(self.log()))
        victim = self.leader()
        assert victim is not None
        with self._pause(random.Random(0), victim):
            until(lambda: bool(set(machine_log.askers(self.log())) - known), f"another one than {victim} asks it")

    @contextlib.contextmanager
    def _lasting(self, fault: MakeFault, rng: random.Random, victim: str) -> Iterator[None]:
        """About half of the faults outlast a lease, so that another controller takes over meanwhile."""
        with fault(rng, victim):
            yield
            time.sleep(rng.choice((0.0, _LEASE_SECONDS)))

    def faults(self) -> dict[str, Callable[[random.Random, str], Fault]]:
        offered = super().faults()
        return {
            "kill": offered["kill"],
            **{
                name: functools.partial(self._lasting, offered[name])
                for name in ("pause", "cut", "one-way cut")
                if name in offered
            },
            "cut from the cloud": self._from_the_cloud,
        }

    def changes(self) -> dict[str, Callable[[random.Random, str], None]]:
        return {}

    @contextlib.contextmanager
    def _from_the_cloud(self, rng: random.Random, victim: str) -> Iterator[None]:
        yield from self._apart({"units": [victim], "other": "outside"}, [victim])


class Operator:
    """Adds machines and removes some of them through any controller, retrying until each outcome is certain."""

    def __init__(self, stage: MachineStage, seed: int, count: int, remove: int) -> None:
        self._stage = stage
        self._dice = random.Random(f"{seed} operator")
        self._count = count
        self._remove = remove
        self.added: list[str] = []
        self._thread = threading.Thread(target=self._work, name="operator")
        self._failure: BaseException | None = None

    def __enter__(self) -> Operator:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._thread.join()

    def finish(self, timeout_seconds: float) -> None:
        """Wait until every request has been acknowledged. Fails on timeout."""
        self._thread.join(timeout_seconds)
        assert not self._thread.is_alive(), f"{len(self.added)} of {self._count} machines are added"
        if self._failure is not None:
            raise self._failure

    def _work(self) -> None:
        try:
            self._add()
            self._take_away()
        except BaseException as error:
            self._failure = error

    def _add(self) -> None:
        while len(self.added) < self._count:
            some = [str(uuid.uuid4()) for _ in range(min(self._dice.randint(1, 6), self._count - len(self.added)))]
            self._until_done("/machines/add", {"uuids": some})
            self.added += some
            time.sleep(self._dice.uniform(0.0, 1.5))

    def _take_away(self) -> None:
        for number in self._dice.sample(range(self._count), self._remove):
            self._until_done("/machines/remove", {"numbers": [number]})

    def _until_done(self, target: str, document: Any) -> None:
        deadline = time.monotonic() + 120
        while self._stage.ask(self._dice.choice(self._units()), target, document) is None:
            assert time.monotonic() < deadline, f"nobody does {target} {document}"
            time.sleep(0.1)

    def _units(self) -> Sequence[str]:
        return self._stage.controllers()


def until_settled(stage: MachineStage, count: int, timeout_seconds: float) -> list[dict[str, Any]]:
    """Return the rows once every machine has started or stopped, or as they are at the deadline."""
    deadline = time.monotonic() + timeout_seconds
    while True:
        rows = stage.machines()
        settled = len(rows) == count and all(row["state"] in ("started", "stopped") for row in rows)
        if settled or time.monotonic() > deadline:
            return rows
        time.sleep(0.3)


def set_provider(juju: Client, stage: MachineStage, timeout_seconds: float = 60) -> None:
    """Tell the controllers where the cloud is."""
    setting = {"key": "local-provider", "value": juju.call("cloud")["endpoint"]}
    deadline = time.monotonic() + timeout_seconds
    while all(stage.ask(unit, "/controller-config", setting) is None for unit in stage.controllers()):
        assert time.monotonic() < deadline, "nobody takes the provider's address"
        time.sleep(0.2)
