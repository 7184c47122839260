"""Several real controllerd processes on loopback addresses, without a charm: the test writes their configuration."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import yaml

from controller.unit import unix_http
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.modes import Mode
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.tls_contexts import Keyring
from injection import freezing
from samples.certificate_authority import TestAuthority
from system import preloaded

LIB = Path(__file__).parents[3] / "lib"
_SUPPORT = Path(__file__).parents[1]
_CRASHING = "programs.crashing_controllerd"
_PROGRAM = ["-m", "controller.daemon"]
_KEYS_OF_MODE: dict[Mode, dict[str, Any]] = {
    Mode.CHARM: {"application": "controller"},
    Mode.IN_PROCESS: {},
    Mode.STANDALONE: {"changes": {}},
}


class Cluster:
    """Controllers by number: n has 127.<block>.<by process>.<10+n>. A context manager that ends what it started.

    `tls`: each gets a certificate of the test's own authority, and nothing goes in clear.
    `mode`: whose rules the controllers follow, by default the charm's. A change applies from the next `configure`.
    """

    def __init__(self, root: Path, block: int = 77, *, tls: bool = False, mode: Mode = Mode.CHARM) -> None:
        self.root = root
        self.mode = mode
        self.authority: TestAuthority | None = None
        if tls:
            self.authority = TestAuthority()
        self._block = block
        self._processes: dict[int, subprocess.Popen[bytes] | preloaded.Process] = {}
        self._hosts: dict[int, int] = {}
        self.generation = 0
        # What every configuration says besides.
        self.settings: dict[str, Any] = {}
        # Where controllers serve their metrics, each at its own address. 0: nowhere.
        self.metrics_port = 0
        # Constants of the product by module and name, for a test that would only wait for them (hurried.py).
        self.constants: dict[str, float] = {}
        # What is started, and where its modules are found.
        self.program = _PROGRAM
        self.paths = [LIB]
        # Whether controllers start as services that begin at boot. Their start permits are gone after a `reboot`.
        self.start_at_boot = False
        # The command that the program is run by, as `nice -n 5`.
        self.before: list[str] = []

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes.values():
            if process.poll() is None:
                process.send_signal(signal.SIGCONT)
                process.kill()
                process.wait()

    def address(self, n: int) -> str:
        # Two runs of the suite on one machine must not meet.
        return f"127.{self._block}.{os.getpid() % 250}.{self._hosts.get(n, 10 + n)}"

    def move(self, *numbers: int) -> None:
        """Give these controllers other addresses, from the next configuration on."""
        for n in numbers:
            self._hosts[n] = max(99, *self._hosts.values(), 99) + 1

    def swap(self, one: int, other: int) -> None:
        """Give each of two controllers the other's address, from the next configuration on."""
        self._hosts[one], self._hosts[other] = self._hosts.get(other, 10 + other), self._hosts.get(one, 10 + one)

    def state_dir(self, n: int) -> Path:
        return self.root / str(n)

    def configure(self, named: Iterable[int], told: Iterable[int] | None = None, **changes: Any) -> None:
        """Publish the next generation, which names `named`, to the controllers `told` (default: those named)."""
        named = list(named)
        self.generation += 1
        for n in named if told is None else told:
            document = {
                "schema": 1,
                "controller-id": str(n),
                "cluster-uuid": "loopback",
                "bootstrap-controller": "0",
                "bootstrapped": self.generation > 1,
                "generation": self.generation,
                "db-bind-addresses": {str(i): self.address(i) for i in named},
                "tls": "off" if self.authority is None else "required",
                "metrics": {"port": self.metrics_port, "addresses": [self.address(n)]} if self.metrics_port else None,
                **_KEYS_OF_MODE[self.mode],
                **self.settings,
                **changes,
            }
            self.state_dir(n).mkdir(mode=0o700, parents=True, exist_ok=True)
            if self.authority is not None and not (self.state_dir(n) / cert_files.DIRECTORY).exists():
                self.certify(n)
            self.write_conf(n, yaml.safe_dump(document))

    def certify(self, n: int) -> None:
        """Give a controller a new key and a certificate of the authority as it is now."""
        assert self.authority is not None
        self.authority.write(self.state_dir(n) / cert_files.DIRECTORY, str(n))

    def connector(self, *numbers: int) -> OutsideConnector:
        """What a program beside these controllers connects with; under TLS it shows the certificate of the first."""
        shown = self.state_dir(numbers[0]) / cert_files.DIRECTORY
        keyring = None if self.authority is None else Keyring(shown)
        return OutsideConnector(lambda: {str(n): self.address(n) for n in numbers}, keyring=keyring)

    def write_conf(self, n: int, text: str) -> None:
        temporary = self.state_dir(n) / ".controller.conf.new"
        temporary.touch(mode=0o600)
        temporary.write_text(text)
        temporary.rename(self.state_dir(n) / "controller.conf")
        unix_http.reload(self.state_dir(n))

    def start(self, *numbers: int, crash: tuple[str, int] | None = None) -> None:
        """Start controllers. `crash`: SIGKILL itself at that durable step after that file (crashing_controllerd)."""
        constants = json.dumps(self.constants)
        program = ["-m", _CRASHING, crash[0], str(crash[1]), constants] if crash is not None else self.program
        for n in numbers:
            self.state_dir(n).mkdir(mode=0o700, parents=True, exist_ok=True)
            told = ["--state-dir", str(self.state_dir(n))]
            told += ["--start-permit", str(self._permit(n))] if self.start_at_boot else []
            before = self.enter(n)
            with (self.root / f"{n}.log").open("ab") as log:
                if (self.program[0], self.paths[0], before) == ("-m", LIB, []):
                    module, words = self._module(crash)
                    files = 0, 1, log.fileno()
                    self._processes[n] = preloaded.start(module, [*words, *told], preloaded.environment(), files)
                else:
                    self._processes[n] = subprocess.Popen(
                        [*_dies_with_us(), *before, sys.executable, *program, *told],
                        stderr=log,
                        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, [*self.paths, _SUPPORT]))},
                    )

    def _module(self, crash: tuple[str, int] | None) -> tuple[str, list[str]]:
        """Return what is started, and its first arguments."""
        if crash is not None:
            return _CRASHING, [crash[0], str(crash[1]), json.dumps(self.constants)]
        if self.program != _PROGRAM:
            return self.program[1], self.program[2:]
        packages = list(map(str, self.paths[1:]))
        if packages or self.constants:
            return "programs.hurried", ["controllerd", json.dumps({"constants": self.constants, "packages": packages})]
        return "controller.daemon", []

    def enter(self, n: int) -> list[str]:
        """What a controller's command begins with; more where controllers have hosts of their own."""
        return self.before

    def kill(self, *numbers: int) -> None:
        """SIGKILL, all of them before any is waited for."""
        for n in numbers:
            self._processes[n].kill()
        for n in numbers:
            self._processes[n].wait()

    def reboot(self, *numbers: int) -> None:
        """Start controllers as their machines do at boot, without Juju. They must not be running."""
        for n in numbers:
            self._permit(n).unlink(missing_ok=True)
        self.start_at_boot = True
        self.start(*numbers)

    def _permit(self, n: int) -> Path:
        return self.root / f"{n}.run" / "start-permit"

    def snapshot(self, n: int) -> None:
        """Keep what is on the controller's disk at one moment, for `set_back`."""
        kept = self.root / f"{n}.snapshot"
        shutil.rmtree(kept, ignore_errors=True)
        running = self.alive(n)
        if running:
            self.freeze(n)
        shutil.copytree(self.state_dir(n), kept, ignore=shutil.ignore_patterns("*.socket"))
        if running:
            self.signal(n, signal.SIGCONT)

    def set_back(self, n: int) -> None:
        """Set the disk of a controller that does not run back to its snapshot, as a restored machine is.

        The folders are the same as before, so this is no copy.
        """
        kept, there = self.root / f"{n}.snapshot", self.state_dir(n)
        for path in (p for p in there.rglob("*") if not p.is_dir()):
            path.unlink()
        shutil.copytree(kept, there, dirs_exist_ok=True)

    def signal(self, n: int, number: int) -> None:
        self._processes[n].send_signal(number)

    def freeze(self, n: int) -> None:
        """SIGSTOP, and wait until every thread has stopped."""
        freezing.freeze(self._processes[n])

    def terminate(self, n: int) -> int:
        """SIGTERM; return the exit status."""
        self._processes[n].terminate()
        return self._processes[n].wait(timeout=40)

    def pid(self, n: int) -> int:
        return self._processes[n].pid

    def alive(self, n: int) -> bool:
        return self._processes[n].poll() is None

    def status(self, n: int) -> dict[str, Any]:
        """The status document; {} when there is no daemon."""
        try:
            _, body = unix_http.request(self.state_dir(n) / unix_http.CONTROL, "GET", "/status")
        except (unix_http.NoSocket, unix_http.SocketTimeout):
            return {}
        document: dict[str, Any] = json.loads(body)
        return document

    def metrics(self, n: int) -> str:
        """What Prometheus gets from a controller; "" while its port is closed."""
        try:
            with urllib.request.urlopen(f"http://{self.address(n)}:{self.metrics_port}/metrics", timeout=10) as answer:
                return str(answer.read().decode())
        except urllib.error.URLError:
            return ""

    def state(self, n: int) -> str:
        return str(self.status(n).get("state", ""))

    def roles(self, n: int) -> dict[int, str]:
        section = self.status(n).get("cluster") or {"members": []}
        return {int(m["controller-id"]): m["role"] for m in section["members"]}

    def role_counts(self, n: int) -> tuple[int, int, int]:
        """How many voters, stand-bys and spares a controller knows. None while it has no leader: that may be old."""
        found = list(self.roles(n).values()) if self.leader(n) is not None else []
        return found.count("voter"), found.count("stand-by"), found.count("spare")

    def leader(self, n: int) -> int | None:
        section = self.status(n).get("cluster") or {}
        return None if section.get("leader") is None else int(section["leader"])

    def epoch(self, n: int) -> int:
        section = self.status(n).get("cluster") or {"epoch": {"number": 0}}
        return int(section["epoch"]["number"])

    def request(
        self, n: int, method: str, target: str, timeout_seconds: float = 5, document: Any = None
    ) -> tuple[int, Any]:
        content = b"" if document is None else json.dumps(document).encode()
        status, body = unix_http.request(
            self.state_dir(n) / unix_http.CONTROL, method, target, content, timeout_seconds=timeout_seconds
        )
        return status, json.loads(body)

    def add_application(self, database: str) -> None:
        """Create an application's database, as the charm does before it issues a credential."""
        added = {"name": database, "owner": database.removeprefix("app-")}
        self.wait(lambda: self.request(0, "POST", "/databases/add-application", 30, added)[0] == 200, database)

    def wait(self, fact: Callable[[], object], what: str, timeout_seconds: float = 60) -> float:
        """Poll until the fact is true; return the seconds it took. Fails with everybody's status."""
        started = time.monotonic()
        while time.monotonic() - started < timeout_seconds:
            if fact():
                return time.monotonic() - started
            # What takes long is looked at less often, because each look costs the controllers time too.
            time.sleep(min(0.25, 0.05 + 0.05 * (time.monotonic() - started)))
        told = "\n".join(f"{n}: {self._condition(n)}\n{self._log_tail(n)}" for n in self._processes)
        raise AssertionError(f"not within {timeout_seconds} s: {what}\n{told}")

    def serving(self, *numbers: int) -> bool:
        return all(self.state(n) == "serving" for n in numbers)

    def settled(self, count: int, among: Iterable[int] | None = None, steady_seconds: float = 1.5) -> None:
        """Wait until all of so many (the first ones, or these) have been serving, with as many voters as there may be,
        for a while."""
        numbers, since = list(range(count) if among is None else among), 0.0

        def in_order(status: dict[str, Any]) -> bool:
            members = (status.get("cluster") or {"members": []})["members"]
            return status.get("state") == "serving" and [m["role"] for m in members].count("voter") == min(3, count)

        def settled() -> bool:
            nonlocal since
            now = time.monotonic()
            if not all(in_order(self.status(n)) for n in numbers):
                since = now
            return now - since >= steady_seconds

        since = time.monotonic()
        self.wait(settled, "all serve, and keep their roles")

    def form(self, count: int) -> None:
        """Bring up `count` controllers with min(3, count) voters."""
        self.configure([0])
        self.start(0)
        self.wait(lambda: self.serving(0), "the first one serves")
        if count > 1:
            self.configure(range(count))
            self.start(*range(1, count))
            target = (min(3, count), max(0, min(3, count - 3)), max(0, count - 6))
            self.wait(lambda: self.role_counts(0) == target, f"roles {target}", 120)
            self.wait(lambda: self.serving(*range(count)), "all serve")

    def _condition(self, n: int) -> str:
        if (ended := self._processes[n].poll()) is not None:
            return f"ended with status {ended}"
        return json.dumps(self.status(n))

    def _log_tail(self, n: int) -> str:
        try:
            return "\n".join((self.root / f"{n}.log").read_text().splitlines()[-15:])
        except FileNotFoundError:
            return ""


def _dies_with_us() -> list[str]:
    """What makes a child end with these tests, however they end. The kernel counts the thread that makes the child."""
    if threading.current_thread() is not threading.main_thread():
        return []
    return ["setpriv", "--pdeathsig", "KILL", "--"]
