"""A localjuju run with the pulse charm for one test. Teardown checks that the run left nothing behind."""

from __future__ import annotations

import contextlib
import json
import os
import select
import time
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from localjuju.client import Client

CHARM = Path(__file__).parents[1] / "charms" / "pulse"
APP = "controller"


@dataclass
class PulseRun:
    client: Client

    def deploy(self, units: int = 1, **options: Any) -> None:
        self.client.call("deploy", path=str(CHARM), name=APP, units=units, **options)
        self.settle()

    def add_unit(self, units: int = 1, **options: Any) -> None:
        self.client.call("add-unit", app=APP, units=units, **options)
        self.settle()

    def settle(self) -> None:
        self.client.wait_settled(180)

    def disk(self, number: int) -> Path:
        return self.client.home.machines / str(number)

    def process(self, number: int | None = None) -> Path:
        """Return the /proc directory of the init process of a unit's host, or of the run."""
        run = self.client.home.read_run()
        assert run is not None, "the run of localjuju has ended"
        if number is None:
            return Path(f"/proc/{run.init}")
        return Path(f"/proc/{run.init}/root/proc/{self.client.call('enter', unit=f'{APP}/{number}')['pid']}")

    def hooks(self, number: int) -> list[dict[str, Any]]:
        """Return what this unit's charm recorded in each hook."""
        path = self.disk(number) / "var/lib/pulse/hooks"
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []

    def hook_names(self, number: int, skip: int = 0) -> list[str]:
        """Return each hook's short name, followed by the number of its remote unit."""
        short = []
        for line in self.hooks(number)[skip:]:
            name = line["hook"].removeprefix("db-cluster-relation-")
            short.append(f"{name} {line['remote'].partition('/')[2]}".strip())
        return short

    def bags(self, number: int) -> dict[str, Any]:
        unit = f"{APP}/{number}"
        relation = self.client.call("show-unit", unit=unit)[unit]["relation-info"][0]
        return {"app": relation["application-data"], "unit": relation["local-unit"]["data"]}

    def hold(self, number: int, hook: str) -> None:
        """Make the next hook of this name pause after its writes, just before it exits."""
        folder = self.disk(number) / "var/lib/pulse"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "hold").write_text(hook)

    def wait_held(self, number: int) -> int:
        """Wait until a hook is held. Returns its pid inside the unit."""
        held = self.disk(number) / "var/lib/pulse/held"
        # The file exists briefly before the pid is written to it.
        until(lambda: held.exists() and bool(held.read_text()), 20, f"a held hook on unit {number}")
        pid = int(held.read_text())
        held.unlink()
        return pid

    def let_go(self, number: int) -> None:
        (self.disk(number) / "var/lib/pulse/hold").unlink()

    def workload(self, number: int) -> tuple[str, str]:
        status = self.client.units(APP)[f"{APP}/{number}"]["workload-status"]
        return status["current"], status.get("message", "")

    def leader(self) -> str:
        return next((u for u, s in self.client.units(APP).items() if s.get("leader")), "")

    def exec(self, number: int, *argv: str) -> str:
        done = self.client.exec(f"{APP}/{number}", argv)
        assert done.returncode == 0, done
        return done.stdout


def until(fact: Callable[[], Any], timeout_seconds: float, what: str) -> None:
    """Wait for a condition, or fail with its description."""
    deadline = time.monotonic() + timeout_seconds
    while not fact():
        assert time.monotonic() < deadline, f"not within {timeout_seconds} s: {what}"
        select.select([], [], [], 0.02)


@contextlib.contextmanager
def pulse_run(folder: Path, **options: Any) -> Iterator[PulseRun]:
    """Yield a run in its own home. Afterwards, its namespaces, processes, mounts and files must all be gone."""
    client = Client(folder / "home")
    client.bootstrap(**{"update_status_interval": 3600.0, "lease_seconds": 1.0, "preload": ["ops"], **options})
    try:
        yield PulseRun(client)
    finally:
        spaces = namespaces_of(client)
        client.destroy()
        assert_nothing_left(client, spaces)


class Spaces:
    """A run's namespaces, which identify its processes. Valid for the lifetime of this object.

    Each namespace is held open, because the kernel reuses the number of a freed namespace, possibly for another test's
    run. Mount namespaces are excluded, since holding one would keep its mounts alive. Every process in a run has at
    least one other namespace that identifies it.
    """

    _KINDS = ("net", "pid", "uts", "ipc")

    def __init__(self) -> None:
        self._pins: list[int] = []
        self._own = {self._name(Path("/proc/self"), kind) for kind in self._KINDS}
        self._names: set[str] = set()
        weakref.finalize(self, _close, self._pins)

    def add(self, process: Path) -> None:
        """Add a process's namespaces, unless they are shared with this process or the process has exited."""
        for kind in self._KINDS:
            with contextlib.suppress(OSError):
                pin = os.open(process / "ns" / kind, os.O_RDONLY | os.O_CLOEXEC)
                name = self._name(Path("/proc/self/fd"), str(pin), "")
                if name in self._names | self._own:
                    os.close(pin)
                else:
                    self._pins.append(pin)
                    self._names.add(name)

    def __len__(self) -> int:
        return len(self._names)

    def holders(self) -> list[int]:
        """Return the processes on this machine that are in any of these namespaces."""
        return [int(p.name) for p in Path("/proc").iterdir() if p.name.isdigit() and self._lives_here(p)]

    def _lives_here(self, process: Path) -> bool:
        for kind in self._KINDS:
            with contextlib.suppress(OSError):
                if self._name(process, kind) in self._names:
                    # A zombie stays forever in a container whose process 1 reaps no orphans.
                    return (process / "stat").read_text().rpartition(")")[2].split()[0] != "Z"
        return False

    @staticmethod
    def _name(folder: Path, kind: str, between: str = "ns") -> str:
        return str((folder / between / kind).readlink())


def _close(pins: list[int]) -> None:
    for pin in pins:
        os.close(pin)


def namespaces_of(client: Client) -> Spaces:
    """Return all namespaces of a run, including those of its units."""
    found = Spaces()
    run = client.home.read_run()
    # The units' processes are descendants of the run's init process.
    todo = [run.init] if run is not None else []
    while todo:
        pid = todo.pop()
        found.add(Path(f"/proc/{pid}"))
        with contextlib.suppress(OSError):
            todo += [int(c) for c in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    return found


def assert_nothing_left(client: Client, spaces: Spaces) -> None:
    # Killed processes take a moment to exit.
    until(lambda: not spaces.holders(), 10, "all processes of the run to end")
    assert str(client.home.path) not in Path("/proc/self/mountinfo").read_text()
    assert not client.home.path.exists(), sorted(client.home.path.rglob("*"))[:10]
