"""Runs the demo's writer, agents and client alongside a deployment, inspects its controllers, and waits."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any, Self

import msgspec

from controller.unit import control_client, unix_http
from controller.unit.failure import Failure
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.status import Status
from demo import history
from demo.deployment import ROOT, Deployment, Failed, Unit
from demo.telling import Teller
from demo.visitors import Visitors

_POLL_SECONDS = 0.2

# A condition that is polled. Returns whether it holds, and a description of the current state.
Fact = Callable[[], tuple[bool, str]]


class Stage:
    """A context manager for one run, which also opens and closes the deployment.

    The outsider writes its events to an unnamed file, which disappears with the last process that has it open.
    """

    def __init__(self, teller: Teller, deployment: Deployment) -> None:
        self._teller = teller
        self.deployment = deployment
        self._outsider: subprocess.Popen[bytes] | None = None
        self.visitors = Visitors(deployment.home / "visitors", deployment.inside)
        self._events_file: IO[bytes] | None = None
        self._events: dict[str, list[dict[str, Any]]] = {}
        self._events_read = 0
        self._known_addresses: dict[str, str] = {}

    def __enter__(self) -> Self:
        try:
            self.deployment.open()
            self._start_outsider()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        # A second Ctrl-C must not interrupt the clean-up.
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)
        self.visitors.end()
        if self._outsider is not None:
            self._outsider.kill()
            self._outsider.wait()
        if self._events_file is not None:
            self._events_file.close()
        self.deployment.close()

    # The controllers

    def units(self) -> dict[str, Unit]:
        """Return the application's units, and keep the outsider's addresses up to date."""
        units = self.deployment.units()
        addresses = {name: unit.address for name, unit in units.items()}
        if addresses != self._known_addresses:
            self._send_addresses(addresses)
        return units

    def hactl(self, unit: str) -> Status | None:
        """Return what `hactl status` shows on `unit`, or None if controllerd is not responding there."""
        try:
            _, body = unix_http.request(self.deployment.state_dir(unit) / unix_http.CONTROL, "GET", "/status")
            return control_client.parse_status(body)
        except (unix_http.NoSocket, unix_http.SocketTimeout, Failure, Failed):  # Failed: its host is not up yet.
            return None

    def runs_worker(self, unit: str, name: str) -> bool:
        """Return whether the unit's dependency engine has started this worker for a model."""
        try:
            _, body = unix_http.request(self.deployment.state_dir(unit) / unix_http.CONTROL, "GET", "/report")
        except (unix_http.NoSocket, unix_http.SocketTimeout):
            return False
        manager = json.loads(body)["manifolds"]["model-worker-manager"].get("report") or {"models": {}}
        return any(model["manifolds"].get(name, {}).get("state") == "started" for model in manager["models"].values())

    def machines(self, unit: str) -> list[dict[str, Any]]:
        """Return the machines as reported by the unit's controllerd, or [] while it cannot do so."""
        path = self.deployment.state_dir(unit) / unix_http.CONTROL
        try:
            status, body = unix_http.request(path, "POST", "/machines", b"{}", 20.0)
        except (unix_http.NoSocket, unix_http.SocketTimeout):
            return []
        return list(json.loads(body)["machines"]) if status == 200 else []

    def add_agent(self, unit: str) -> int:
        """Add a manual machine, and start its agent in the units' network. Return the machine's number."""
        added = json.loads(self.deployment.hactl(unit, "add-machine", "--manual", "--format", "json"))
        number = int(added["machines"][0]["number"])
        self.visitors.add_agent(self.deployment.hactl(unit, "enrol-machine", str(number)))
        return number

    def register_client(self, unit: str) -> None:
        """Register the client, which runs in the units' network. Raises Failed."""
        problem = self.visitors.register(self.deployment.hactl(unit, "registration"), secrets.token_urlsafe(12))
        if problem:
            raise Failed(f"cannot register the client: {problem}")

    def last_index(self, unit: str) -> int:
        """Return the last index in the raft log on the unit's disk."""
        last = disk_log.last_entry_on_disk(self.deployment.state_dir(unit) / "dqlite")
        assert last is not None, "the demo requires a libdqlite with a known on-disk format"
        return last.index

    # The outsider

    def _start_outsider(self) -> None:
        self._events_file = tempfile.TemporaryFile()  # noqa: SIM115 (closed by __exit__)
        self._outsider = subprocess.Popen(
            self.deployment.inside([sys.executable, "-m", "demo.outsider"]),
            stdin=subprocess.PIPE,
            stdout=self._events_file,
            cwd=ROOT,
            start_new_session=True,
        )

    def outsider(self, do: str, **facts: Any) -> None:
        """Send the outsider one command. Raises Failed if it has exited."""
        assert self._outsider is not None
        assert self._outsider.stdin is not None
        try:
            self._outsider.stdin.write(msgspec.json.encode({"do": do, **facts}) + b"\n")
            self._outsider.stdin.flush()
        except OSError as error:
            raise Failed(f"the writer has exited (exit code {self._outsider.poll()})") from error

    def events(self, kind: str) -> list[dict[str, Any]]:
        """Return all events of this kind that the outsider has reported so far."""
        assert self._events_file is not None
        fd = self._events_file.fileno()
        new = os.pread(fd, os.fstat(fd).st_size - self._events_read, self._events_read)
        self._events_read += new.rfind(b"\n") + 1
        for event in history.parse(new):
            self._events.setdefault(event["event"], []).append(event)
        return self._events.get(kind, [])

    def attempts(self) -> list[history.Attempt]:
        return history.attempts(self.events("write"))

    def history(self) -> bytes:
        """Return everything that the outsider has written, unchanged."""
        assert self._events_file is not None
        fd = self._events_file.fileno()
        return os.pread(fd, os.fstat(fd).st_size, 0)

    def leader(self) -> str | None:
        """Return the controller id of the leader that the outsider saw last."""
        observations = self.events("members")
        return observations[-1]["leader"] if observations else None

    def roles(self) -> dict[str, str]:
        """Return the role of each controller id, as the outsider saw them last."""
        observations = self.events("members")
        return dict(observations[-1]["roles"]) if observations else {}

    def _send_addresses(self, addresses: dict[str, str]) -> None:
        """Send the controllers' addresses to the outsider, as the charm's leader has published them."""
        try:
            published = self.deployment.published("db-bind-addresses")
        except Failed:
            return  # The unit has just been removed. The next poll asks another one.
        self.outsider("addresses", map=published, certificates=self._certificates(addresses))
        # The map may still list removed units in place of new ones. If so, try again at the next poll.
        if set(published.values()) == set(addresses.values()):
            self._known_addresses = addresses

    def _certificates(self, units: Iterable[str]) -> str:
        """Return the path at which the outsider reaches a unit's certificates, or "" while no unit is up."""
        for unit in units:
            with contextlib.suppress(Failed):
                return str(self.deployment.tls_dir(unit))
        return ""

    def unit_of(self, controller_id: str) -> str:
        """Return the unit that runs this controller. Controller ids and unit numbers may differ."""
        units = self.deployment.published("units")
        if controller_id not in units:
            raise Failed(f"the charm lists no unit for controller {controller_id}")
        return units[controller_id]

    # Waiting

    def until(self, what: str, fact: Fact, timeout_seconds: float) -> None:
        """Wait until `fact` holds. Raises Failed, which names the state at the deadline."""
        deadline = time.monotonic() + timeout_seconds
        with self._teller.waiting(what) as progress:
            while True:
                holds, state = fact()
                if holds:
                    return
                if self._outsider is not None and self._outsider.poll() is not None:
                    raise Failed(f"the writer exited with code {self._outsider.returncode}")
                if time.monotonic() > deadline:
                    raise Failed(f"{what}: timed out after {timeout_seconds:g} s; {state}")
                progress.now(state)
                time.sleep(_POLL_SECONDS)

    def evidence(self) -> Iterator[str]:
        """Yield the status and the logs that help to explain a failure. Never raises."""
        with contextlib.suppress(Failed, ValueError, KeyError):
            yield from (f"{name}: {unit.status}: {unit.message}" for name, unit in self.deployment.units().items())
            yield from self.deployment.logs()
        yield from (f"write failed: {a.reason}" for a in self.attempts()[-3:] if a.reason)
