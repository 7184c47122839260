"""Runs localjuju and the outsider for the demo, and waits for facts."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO, Any, Self

import msgspec

from controller.unit import control_client, unix_http
from controller.unit.failure import Failure
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.status import Status
from demo import history
from demo.telling import Teller
from demo.visitors import Visitors
from localjuju.client import Client, ClientError

ROOT = Path(__file__).parents[2]
APP = "controller"

_SERVICE = "ha-controller.service"

_POLL_SECONDS = 0.2
_VERB_SECONDS = 180.0


class Failed(Exception):
    """A step of the demo has failed. The text says what was expected, and what was found instead."""


# A condition that is checked repeatedly. Returns whether it holds, and the present state.
Fact = Callable[[], tuple[bool, str]]


class Stage:
    """A context manager for one run of localjuju. Nothing is left behind after its end, or if this process dies.

    The outsider writes its events to a file without a name. The file disappears with the last process that has it open.

    A run in a given `home` does not die with this process, and stays after `keep`.
    """

    def __init__(self, teller: Teller, home: Path | None = None) -> None:
        self._teller = teller
        self._is_temporary = home is None
        self._ends_run = True
        # This is only a name. bootstrap creates the folder, and the end of the run removes it.
        self._home = home or Path(tempfile.gettempdir()) / f"ha-controller-demo-{secrets.token_hex(4)}"
        self._client = Client(self._home)
        self._outsider: subprocess.Popen[bytes] | None = None
        self.visitors = Visitors(self._home / "visitors", self._client.inside)
        self._events_file: IO[bytes] | None = None
        self._events: dict[str, list[dict[str, Any]]] = {}
        self._events_read = 0
        self._known_addresses: dict[str, str] = {}

    def __enter__(self) -> Self:
        try:
            self._bootstrap()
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
        if self._ends_run:
            with contextlib.suppress(ClientError):
                self._client.destroy()
        if self._is_temporary:
            shutil.rmtree(self._home, ignore_errors=True)

    def _bootstrap(self) -> None:
        if self._is_temporary:
            # The run is bound to this process. If this process is killed, the run and its files disappear too.
            self.juju("bootstrap", "--die-with", str(os.getpid()))
            return
        try:
            self.juju("bootstrap")
        except Failed:
            self._ends_run = False  # A run in that home is not ours.
            raise

    def keep(self) -> None:
        """Leave the units running at the end."""
        self._ends_run = False

    # The commands of Juju

    def juju(self, *words: str) -> str:
        """Run one command of scripts/localjuju, and return its output. Raises Failed."""
        self._teller.typed(f"scripts/localjuju {' '.join(words)}")
        # The script runs the same module, but checks the installed packages first.
        return self._run([sys.executable, "-m", "localjuju.cli", "--home", str(self._home), *words], words[0])

    def _run(self, line: list[str], what: str) -> str:
        try:
            done = subprocess.run(
                line,
                capture_output=True,
                text=True,
                timeout=_VERB_SECONDS,
                check=False,
                cwd=ROOT,
                start_new_session=True,  # Ctrl-C must reach only the demo, which then cleans up.
            )
        except subprocess.TimeoutExpired as error:
            raise Failed(f"{what} did not end within {_VERB_SECONDS:g} s") from error
        if done.returncode:
            raise Failed(f"{what} failed: {done.stderr.strip() or done.stdout.strip()}")
        return done.stdout

    def _ask(self, verb: str, **parameters: Any) -> Any:
        try:
            return self._client.call(verb, **parameters)
        except ClientError as error:
            raise Failed(f"localjuju {verb}: {error}") from error

    def units(self) -> dict[str, dict[str, Any]]:
        """Return the application's units, as in `juju status --format json`."""
        status = self._ask("status")
        units = status["applications"].get(APP, {}).get("units") or {}
        addresses = {name: unit.get("public-address", "") for name, unit in units.items()}
        if addresses != self._known_addresses:
            self._introduce(addresses)
        return dict(units)

    def hactl(self, unit: str) -> Status | None:
        """Return what `hactl status` shows on `unit`, or None while controllerd does not answer there."""
        try:
            _, body = unix_http.request(self._state_dir(unit) / unix_http.CONTROL, "GET", "/status")
            return control_client.parse_status(body)
        except (unix_http.NoSocket, unix_http.SocketTimeout, Failure):
            return None

    def cloud(self) -> str:
        """Return the address of the cloud, as units reach it."""
        return str(self._ask("cloud")["endpoint"])

    def cloud_log(self) -> list[dict[str, Any]]:
        """Return the cloud's log so far."""
        return list(self._ask("cloud-log"))

    def machines(self, unit: str) -> list[dict[str, Any]]:
        """Return the machines as reported by the unit's controllerd, or [] while it cannot do so."""
        path = self._state_dir(unit) / unix_http.CONTROL
        try:
            status, body = unix_http.request(path, "POST", "/machines", b"{}", 20.0)
        except (unix_http.NoSocket, unix_http.SocketTimeout):
            return []
        return list(json.loads(body)["machines"]) if status == 200 else []

    def add_agent(self, unit: str) -> int:
        """Add a manual machine, and start its agent beside the units. Return the machine's number."""
        added = json.loads(self._on(unit, "hactl", "add-machine", "--manual", "--format", "json"))
        number = int(added["machines"][0]["number"])
        self.visitors.add_agent(self._on(unit, "hactl", "enrol-machine", str(number)))
        return number

    def register_client(self, unit: str) -> None:
        """Register the client beside the units. Raises Failed."""
        problem = self.visitors.register(self._on(unit, "hactl", "registration"), secrets.token_urlsafe(12))
        if problem:
            raise Failed(f"the client is not registered: {problem}")

    def service_started(self, unit: str) -> float:
        """Return the start time of the main process of the unit's service, on CLOCK_MONOTONIC."""
        asked = self._on(unit, "systemctl", "show", "-p", "MainPID", "--value", _SERVICE)
        stat = self._on(unit, "cat", f"/proc/{asked.strip()}/stat")
        ticks = int(stat.rpartition(")")[2].split()[19])
        asleep = time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)
        return ticks / os.sysconf("SC_CLK_TCK") - asleep

    def last_index(self, unit: str) -> int:
        """Return the last index in the raft log on the unit's disk."""
        last = disk_log.last_entry_on_disk(self._state_dir(unit) / "dqlite")
        assert last is not None, "the demo runs on a libdqlite whose files are known"
        return last.index

    def _state_dir(self, unit: str) -> Path:
        """Return the path at which this process reaches the unit's state folder.

        Starting a process on the unit for each look would cost more than the look itself.
        """
        run = self._client.home.read_run()
        if run is None:
            raise Failed("the run of localjuju has ended")
        pid = self._ask("enter", unit=unit)["pid"]
        return Path(f"/proc/{run.init}/root/proc/{pid}/root/var/lib/ha-controller")

    def _on(self, unit: str, *words: str) -> str:
        try:
            return self._run(self._client.on_unit(unit, words), f"{words[0]} on {unit}")
        except ClientError as error:
            raise Failed(f"{words[0]} on {unit}: {error}") from error

    # The outsider

    def _start_outsider(self) -> None:
        self._events_file = tempfile.TemporaryFile()  # noqa: SIM115 (closed by __exit__)
        self._outsider = subprocess.Popen(
            self._client.inside([sys.executable, "-m", "demo.outsider"]),
            stdin=subprocess.PIPE,
            stdout=self._events_file,
            cwd=ROOT,
            start_new_session=True,
        )

    def outsider(self, do: str, **facts: Any) -> None:
        """Send the outsider one command. Raises Failed if it has ended."""
        assert self._outsider is not None
        assert self._outsider.stdin is not None
        try:
            self._outsider.stdin.write(msgspec.json.encode({"do": do, **facts}) + b"\n")
            self._outsider.stdin.flush()
        except OSError as error:
            raise Failed(f"the writer is gone (exit code {self._outsider.poll()})") from error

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
        seen = self.events("members")
        return seen[-1]["leader"] if seen else None

    def roles(self) -> dict[str, str]:
        """Return the role of each controller id, as the outsider saw them last."""
        seen = self.events("members")
        return dict(seen[-1]["roles"]) if seen else {}

    def _introduce(self, addresses: dict[str, str]) -> None:
        """Send the controllers' addresses to the outsider, as the charm's leader has published them."""
        try:
            book = self._published(next(iter(addresses), ""), "db-bind-addresses")
        except Failed:
            return  # The unit has just been removed. The next look asks another one.
        self.outsider("addresses", map=book, certificates=self._certificates(addresses))
        # The map may lack new units, and still have as many removed ones. Then try again at the next look.
        if set(book.values()) == set(addresses.values()):
            self._known_addresses = addresses

    def _certificates(self, units: Iterable[str]) -> str:
        """Return the path at which the outsider reaches a unit's certificates, or "" while no unit is up."""
        for unit in units:
            with contextlib.suppress(Failed):
                return f"/proc/{self._ask('enter', unit=unit)['pid']}/root/var/lib/ha-controller/tls"
        return ""

    def unit_of(self, controller_id: str) -> str:
        """Return the unit that runs this controller. Controller ids and unit numbers may differ."""
        units = self._published(next(iter(self.units()), ""), "units")
        if controller_id not in units:
            raise Failed(f"the charm names no unit for controller {controller_id}")
        return units[controller_id]

    def _published(self, unit: str, key: str) -> dict[str, str]:
        """Return a map from the application's databag, as `unit` reads it. The charm's leader writes it."""
        if not unit:
            return {}
        shown = self._ask("show-unit", unit=unit)
        for relation in shown[unit].get("relation-info", []):
            if relation["endpoint"] == "db-cluster":
                return dict(json.loads(relation.get("application-data", {}).get(key, "{}")))
        return {}

    # Waiting

    def until(self, what: str, fact: Fact, timeout_seconds: float) -> None:
        """Wait until `fact` holds. Raises Failed, which names the state at the deadline."""
        deadline = time.monotonic() + timeout_seconds
        with self._teller.waiting(what) as progress:
            while True:
                holds, instead = fact()
                if holds:
                    return
                if self._outsider is not None and self._outsider.poll() is not None:
                    raise Failed(f"the writer ended with exit code {self._outsider.returncode}")
                if time.monotonic() > deadline:
                    raise Failed(f"{what}: not within {timeout_seconds:g} s; {instead}")
                progress.now(instead)
                time.sleep(_POLL_SECONDS)

    def evidence(self) -> Iterator[str]:
        """Yield the status and the logs that help to explain a failure. Never raises."""
        with contextlib.suppress(Failed, ValueError, KeyError):
            for name, unit in self.units().items():
                workload = unit["workload-status"]
                yield f"{name}: {workload['current']}: {workload.get('message', '')}"
                yield from self._on(name, "sh", "-c", "hactl status 2>&1 || true").splitlines()
                yield from self._on(name, "journalctl", "-u", _SERVICE, "-n", "10").splitlines()
        with contextlib.suppress(Failed):
            yield from self.juju("debug-log", "--limit", "40").splitlines()
        yield from (f"refused: {a.reason}" for a in self.attempts()[-3:] if a.reason)
