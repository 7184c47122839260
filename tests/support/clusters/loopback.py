"""Several real controllerd processes on loopback addresses, without a charm: the test writes their configuration."""

from __future__ import annotations

import contextlib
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
    """Numbered controllers, with controller n at 127.<block>.<by process>.<10+n>.

    This is a context manager that stops whatever it started. With `tls`, each controller gets a certificate from the
    test's own CA, and all traffic is encrypted. `mode` selects the rules that the controllers follow, by default the
    charm's. A change takes effect at the next `configure`.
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
        # Additional settings for every configuration.
        self.settings: dict[str, Any] = {}
        # The port on which each controller serves metrics at its own address. 0 disables metrics.
        self.metrics_port = 0
        # Overrides for product constants, by module and name, to avoid needless waiting (see hurried.py).
        self.constants: dict[str, float] = {}
        # The program to start, and its module search path.
        self.program = _PROGRAM
        self.paths = [LIB]
        # Whether controllers run as services that start at boot. A `reboot` discards their start permits.
        self.start_at_boot = False
        # A command prefix for the program, such as `nice -n 5`.
        self.before: list[str] = []
        # Where controllers write their logs, instead of `N.log` in `root`.
        self.log_paths: dict[int, Path] = {}

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes.values():
            if process.poll() is None:
                # A child, such as the one that compiles a job package, would otherwise keep writing to `root`.
                process.send_signal(signal.SIGSTOP)
                _kill_children(process.pid)
                process.kill()
                process.wait()

    def address(self, n: int) -> str:
        # Concurrent runs of the suite on one machine must not collide.
        return f"127.{self._block}.{os.getpid() % 250}.{self._hosts.get(n, 10 + n)}"

    def move(self, *numbers: int) -> None:
        """Give these controllers new addresses, starting with the next configuration."""
        for n in numbers:
            self._hosts[n] = max(99, *self._hosts.values(), 99) + 1

    def swap(self, one: int, other: int) -> None:
        """Swap the addresses of two controllers, starting with the next configuration."""
        self._hosts[one], self._hosts[other] = self._hosts.get(other, 10 + other), self._hosts.get(one, 10 + one)

    def state_dir(self, n: int) -> Path:
        return self.root / str(n)

    def configure(self, named: Iterable[int], told: Iterable[int] | None = None, **changes: Any) -> None:
        """Publish the next generation, which lists `named`, to the controllers in `told` (by default, `named`)."""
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
        """Give a controller a new key and a certificate from the current CA."""
        assert self.authority is not None
        self.authority.write(self.state_dir(n) / cert_files.DIRECTORY, str(n))

    def connector(self, *numbers: int) -> OutsideConnector:
        """Return a connector for an external program. With TLS, it presents the first controller's certificate."""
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
        """Start controllers. `crash` is a file and a durable step at which to SIGKILL (see crashing_controllerd)."""
        constants = json.dumps(self.constants)
        program = ["-m", _CRASHING, crash[0], str(crash[1]), constants] if crash is not None else self.program
        for n in numbers:
            self.state_dir(n).mkdir(mode=0o700, parents=True, exist_ok=True)
            told = ["--state-dir", str(self.state_dir(n))]
            told += ["--start-permit", str(self._permit(n))] if self.start_at_boot else []
            before = self.enter(n)
            with self.log_paths.get(n, self.root / f"{n}.log").open("ab") as log:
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
        """Return the module to run and its first arguments."""
        if crash is not None:
            return _CRASHING, [crash[0], str(crash[1]), json.dumps(self.constants)]
        if self.program != _PROGRAM:
            return self.program[1], self.program[2:]
        packages = list(map(str, self.paths[1:]))
        if packages or self.constants:
            return "programs.hurried", ["controllerd", json.dumps({"constants": self.constants, "packages": packages})]
        return "controller.daemon", []

    def enter(self, n: int) -> list[str]:
        """Return the prefix of a controller's command. Clusters with separate hosts extend it."""
        return self.before

    def kill(self, *numbers: int) -> None:
        """Send SIGKILL to all of these controllers, and only then wait for them."""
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

    def snapshot(self, n: int) -> Path:
        """Save a point-in-time copy of the controller's disk for `set_back`, and return its path."""
        kept = self.root / f"{n}.snapshot"
        shutil.rmtree(kept, ignore_errors=True)
        running = self.alive(n)
        if running:
            self.freeze(n)
        shutil.copytree(self.state_dir(n), kept, ignore=shutil.ignore_patterns("*.socket"))
        if running:
            self.signal(n, signal.SIGCONT)
        return kept

    def set_back(self, n: int) -> None:
        """Roll a stopped controller's disk back to its snapshot, as restoring a machine would.

        The directories themselves are preserved, so the result does not count as a copy.
        """
        kept, there = self.root / f"{n}.snapshot", self.state_dir(n)
        for path in (p for p in there.rglob("*") if not p.is_dir()):
            path.unlink()
        shutil.copytree(kept, there, dirs_exist_ok=True)

    def signal(self, n: int, number: int) -> None:
        self._processes[n].send_signal(number)

    def freeze(self, n: int) -> None:
        """Send SIGSTOP and wait until every thread has stopped."""
        freezing.freeze(self._processes[n])

    def terminate(self, n: int) -> int:
        """Send SIGTERM and return the exit status."""
        self._processes[n].terminate()
        return self._processes[n].wait(timeout=40)

    def pid(self, n: int) -> int:
        return self._processes[n].pid

    def alive(self, n: int) -> bool:
        return self.exit_status(n) is None

    def exit_status(self, n: int) -> int | None:
        return self._processes[n].poll()

    def status(self, n: int) -> dict[str, Any]:
        """Return the status document, or {} if the daemon is not running."""
        try:
            _, body = unix_http.request(self.state_dir(n) / unix_http.CONTROL, "GET", "/status")
        except (unix_http.NoSocket, unix_http.SocketTimeout):
            return {}
        document: dict[str, Any] = json.loads(body)
        return document

    def metrics(self, n: int) -> str:
        """Return a controller's Prometheus metrics, or "" if its port is closed."""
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
        """Return the numbers of voters, stand-bys and spares that a controller reports.

        All are zero while it has no leader, because its list may be stale.
        """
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
        """Poll until the condition is true, and return the elapsed seconds. A failure shows every status."""
        started = time.monotonic()
        while time.monotonic() - started < timeout_seconds:
            if fact():
                return time.monotonic() - started
            # Back off during long waits, because each poll also costs the controllers time.
            time.sleep(min(0.25, 0.05 + 0.05 * (time.monotonic() - started)))
        told = "\n".join(f"{n}: {self._condition(n)}\n{self._log_tail(n)}" for n in self._processes)
        raise AssertionError(f"not within {timeout_seconds} s: {what}\n{told}")

    def serving(self, *numbers: int) -> bool:
        return all(self.state(n) == "serving" for n in numbers)

    def settled(self, count: int, among: Iterable[int] | None = None, steady_seconds: float = 1.5) -> None:
        """Wait until the controllers have been serving with a full set of voters for `steady_seconds`.

        This checks the controllers in `among`, by default the first `count`.
        """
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


def _kill_children(pid: int) -> None:
    """Kill the children of a process's main thread, unless the process has already exited."""
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except (FileNotFoundError, ProcessLookupError):
        return
    for child in children:
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(child), signal.SIGKILL)


def _dies_with_us() -> list[str]:
    """Return a command prefix that makes a child die with the test process, however that exits.

    The prefix is empty outside the main thread, because the kernel tracks the thread that forks the child.
    """
    if threading.current_thread() is not threading.main_thread():
        return []
    return ["setpriv", "--pdeathsig", "KILL", "--"]
