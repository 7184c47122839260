"""Runs a scenario's steps in a new model. It only uses the `juju` command, so it works with any back end."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shlex
import subprocess
import sys
import time
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from localjuju.client import Client

CHARM = Path(__file__).parents[1] / "charms" / "recorder"
MODEL = f"recording-{secrets.token_hex(2)}"
_FOLDER = "/var/lib/recorder"
_DISPATCH = '#!/bin/sh\nexec python3 -I -S src/charm.py "$@"\n'

Units = dict[str, dict[str, Any]]


@dataclass(frozen=True)
class Pace:
    """The timings that depend on the back end's speed."""

    quiet_seconds: float  # A step is over when the status has not changed for this long.
    lease_seconds: float  # Longer than a leader's lease lasts without renewal.
    cleanup_seconds: float  # Longer than the controller takes to delete a unit that nothing depends on.
    poll_seconds: float
    step_seconds: float  # The timeout for one wait.


JUJU = Pace(quiet_seconds=5, lease_seconds=70, cleanup_seconds=30, poll_seconds=1.5, step_seconds=400)
LOCALJUJU = Pace(quiet_seconds=0, lease_seconds=1, cleanup_seconds=1, poll_seconds=0.1, step_seconds=60)


class Player:
    """Drives one model. `steps` and `journals` are the raw recording. The machines must share this machine's clock."""

    def __init__(self, folder: Path, pace: Pace) -> None:
        self.pace = pace
        self.steps: list[dict[str, Any]] = []
        self.journals: dict[str, list[dict[str, Any]]] = {}
        self._folder = folder
        self._machines: dict[str, str] = {}

    def run(self, command: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a `juju` command in the model without recording it."""
        line = ["juju", command, "-m", MODEL, *words]
        timeout = self.pace.step_seconds
        return subprocess.run(
            line, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=timeout, check=False
        )

    def version(self) -> str:
        version: str = json.loads(self.run("status", "--format", "json").stdout)["model"]["version"]
        return version

    def juju(self, line: str, *, shows: bool = False) -> str:
        """Run a command, and record whether it fails. With `shows`, record the JSON that it prints instead."""
        done = self.run(*shlex.split(line))
        outcome = "fails" if done.returncode else json.loads(done.stdout) if shows else "succeeds"
        self.steps[-1]["commands"][line.replace(f"{self._folder}/", "")] = outcome
        if done.returncode:
            print(f"  juju {line}: {done.stderr.strip()}", file=sys.stderr)
        return done.stdout.strip()

    def ask(self, unit: str, *lines: str) -> None:
        """Have the charm run shell commands in one hook context, and record their output."""
        done = self.run("exec", "--unit", unit, "--", shlex.join(["./dispatch", *lines]))
        self.steps[-1]["commands"][f"exec --unit {unit}"] = "fails" if done.returncode else "succeeds"

    def pack(self, name: str, **more: Any) -> Path:
        """Return a packed charm with additional keys in its metadata."""
        metadata = yaml.safe_load((CHARM / "metadata.yaml").read_text()) | more
        bases = [{"name": "ubuntu", "channel": "24.04", "architectures": ["amd64", "arm64"]}]
        made = {"metadata.yaml": yaml.safe_dump(metadata), "manifest.yaml": yaml.safe_dump({"bases": bases})}
        copied = {file: (CHARM / file).read_text() for file in ("config.yaml", "actions.yaml", "src/charm.py")}
        path = self._folder / f"{name}.charm"
        with zipfile.ZipFile(path, "w") as archive:
            for file, text in {**made, **copied, "dispatch": _DISPATCH, "version": name}.items():
                entry = zipfile.ZipInfo(file)
                entry.external_attr = 0o100755 << 16
                archive.writestr(entry, text)
        return path

    # Machines. SSH is the only way to reach a unit that is running a hook.

    def add_key(self) -> None:
        """Generate an SSH key, and wait until the machines accept it."""
        key = self._folder / "key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", MODEL, "-f", key], check=True)
        self.run("add-ssh-key", key.with_suffix(".pub").read_text().strip()).check_returncode()
        self.wait("ssh works", lambda _: all(self._ssh(unit, "true").returncode == 0 for unit in self._machines))

    def _ssh(self, unit: str, line: str) -> subprocess.CompletedProcess[str]:
        where = ("--no-host-key-checks", self._machines[unit], "-i", str(self._folder / "key"))
        return self.run("ssh", *where, shlex.join(["sudo", "timeout", "60", "sh", "-c", line]))

    def order(self, unit: str, order: str = "") -> None:
        """Fetch the unit's journal. Send its held hook an order, "look" or "go", and wait for the effect."""
        fetch, give = "cat journal", f"echo {order} >order; while [ -e order ]; do sleep 0.02; done"
        # After "go", the machine may be gone at any moment.
        line = {"": fetch, "look": f"{give}; {fetch}", "go": f"{fetch}; {give}"}[order]
        done = self._ssh(unit, f"cd {_FOLDER}; {line}")
        if done.stdout:
            self.journals[unit] = [json.loads(entry) for entry in done.stdout.splitlines()]
        else:
            self.steps[-1]["commands"][f"ssh {unit}"] = "fails"
            print(f"  juju ssh {unit}: {done.stderr.strip()}", file=sys.stderr)

    # Waiting

    def units(self) -> Units:
        apps = self._status()["applications"].values()
        units = {name: unit for app in apps for name, unit in app.get("units", {}).items()}
        self._machines |= {name: unit["machine"] for name, unit in units.items() if "machine" in unit}
        return units

    def _status(self) -> dict[str, Any]:
        if self.pace is LOCALJUJU:  # The same document, without hundreds of new processes.
            return Client(f"{os.environ['LOCALJUJU_HOME']}/models/{MODEL}").status()
        done = self.run("status", "--format", "json")
        done.check_returncode()
        return json.loads(done.stdout)

    def wait(self, what: str, holds: Callable[[Units], bool], quiet_seconds: float = 0) -> Units:
        """Return the units once the condition holds and they have been stable for long enough. Raises TimeoutError."""
        deadline = time.monotonic() + self.pace.step_seconds
        before, since = None, 0.0
        while time.monotonic() < deadline:
            if (units := self.units()) != before:
                before, since = units, time.monotonic()
            if time.monotonic() - since >= quiet_seconds and holds(units):
                return units
            time.sleep(self.pace.poll_seconds)
        raise TimeoutError(f"not within {self.pace.step_seconds} s: {what}\n{json.dumps(before, indent=1)}")

    @contextlib.contextmanager
    def step(self, name: str, until: Callable[[Units], bool] = lambda _: True) -> Iterator[None]:
        """Record what happens from now on, until the condition holds and every unit is idle or held."""
        print(f"{time.strftime('%T')} {name}", file=sys.stderr)
        self.steps.append({"name": name, "time": time.time(), "commands": {}, "units": {}})
        yield
        rests = lambda units: until(units) and all(map(_rests, units.values()))  # noqa: E731
        self.steps[-1]["units"] = self.wait(name, rests, self.pace.quiet_seconds)


def held_in(unit: dict[str, Any]) -> str:
    """Return the hook in which a unit waits for orders, or ""."""
    return unit["workload-status"].get("message", "").partition("held in ")[2]


def _rests(unit: dict[str, Any]) -> bool:
    is_idle = unit["juju-status"]["current"] == "idle" and unit["workload-status"]["current"] == "active"
    return is_idle or (bool(held_in(unit)) and unit["juju-status"]["current"] == "executing")


@contextlib.contextmanager
def new_model(folder: Path, pace: Pace) -> Iterator[Player]:
    """Yield a player in a new model of the current controller, and destroy the model afterwards."""
    subprocess.run(["juju", "add-model", "--no-switch", MODEL], check=True, timeout=pace.step_seconds)
    try:
        yield Player(folder, pace)
    finally:
        how = ("--no-prompt", "--destroy-storage", "--force", "--no-wait")
        subprocess.run(["juju", "destroy-model", *how, MODEL], check=True, timeout=pace.step_seconds)
