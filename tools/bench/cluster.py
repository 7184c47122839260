"""Runs a benchmark's three members on loopback addresses, as processes that can be killed and frozen."""

from __future__ import annotations

import datetime
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Self

import yaml

from dbaccessor.network.tls import cert_files, signing

ROOT = Path(__file__).parents[2]
_COUNT = 3


class BenchError(RuntimeError):
    """The benchmark cannot continue. The message says why."""


class Cluster:
    """A context manager that runs the members, and kills them on exit. Members are numbered from 0.

    With `tls`, each member gets a certificate from the benchmark's own authority, and all connections use TLS.
    `members` is how many are started initially. `start` adds the others.
    """

    # The module that each member runs, and the arguments that precede the state directory.
    _program: tuple[str, ...] = ("bench.member",)

    def __init__(self, folder: Path, *, tls: bool = False, members: int = _COUNT) -> None:
        self._folder = folder / ("tls" if tls else "clear")
        self._folder.mkdir()
        self._now = datetime.datetime.now(datetime.UTC)
        self._authority = signing.found(self._now) if tls else None
        self._members = members
        # The directory in which the members find plugins.
        self._plugins = self._folder / "plugins"
        self._processes: dict[int, subprocess.Popen[str]] = {}

    def __enter__(self) -> Self:
        for n in range(_COUNT):
            self._configure(n, generation=1, bootstrapped=False)
            self._certify(n)
        for n in range(self._members):
            self.start(n, wait=False)
        for n in range(self._members):
            self._until_ready(n)
        for n in range(_COUNT):
            self._configure(n, generation=2, bootstrapped=True)
        self._prepare()
        self.settle(0)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes.values():
            process.send_signal(signal.SIGCONT)
            process.kill()
            process.communicate()

    def _configure(self, n: int, *, generation: int, bootstrapped: bool) -> None:
        state_dir = self._folder / str(n)
        state_dir.mkdir(mode=0o700, exist_ok=True)
        conf = {
            "schema": 1,
            "controller-id": str(n),
            "cluster-uuid": "bench",
            "bootstrap-controller": "0",
            "bootstrapped": bootstrapped,
            "generation": generation,
            "db-bind-addresses": self.addresses,
            "tls": "off" if self._authority is None else "required",
        }
        new = state_dir / ".new"
        new.write_text(yaml.safe_dump(conf))
        new.replace(state_dir / "controller.conf")

    def _address(self, n: int) -> str:
        block = 84 if self._authority is None else 86
        return f"127.{block}.{os.getpid() % 250}.{10 + n}"

    @property
    def addresses(self) -> dict[str, str]:
        return {str(n): self._address(n) for n in range(_COUNT)}

    def _certify(self, n: int) -> None:
        if self._authority is None:
            return
        key = signing.new_key()
        leaf = signing.sign(self._authority, signing.request(key), str(n), self._now)
        folder = self._folder / str(n) / cert_files.DIRECTORY
        folder.mkdir(mode=0o700)
        for name, text in (
            (cert_files.CA, self._authority.certificate),
            (cert_files.CERTIFICATE, leaf),
            (cert_files.KEY, key),
            (cert_files.RETIRED, ""),
        ):
            (folder / name).touch(mode=0o600)
            (folder / name).write_text(text)

    def start(self, n: int, *, wait: bool = True) -> None:
        with (self._folder / f"{n}.log").open("ab") as log:
            self._processes[n] = subprocess.Popen(
                [sys.executable, "-m", *self._program, str(self.state_dir(n))],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                cwd=ROOT,
                env={**os.environ, "PYTHONPATH": f"{ROOT / 'tools'}:{ROOT / 'lib'}:{self._plugins}"},
            )
        if wait:
            self._until_ready(n)

    def _until_ready(self, n: int) -> None:
        self._read_response(n)

    def _prepare(self) -> None:
        self.ask(0, do="prepare")

    def status(self, n: int) -> dict[str, Any]:
        """Return the leader and the role of each member, by controller id, as member `n` sees them."""
        return self.ask(n, do="status")

    def ask(self, n: int, **command: Any) -> dict[str, Any]:
        return self.ask_all({n: command})[n]

    def ask_all(self, commands: dict[int, dict[str, Any]]) -> dict[int, dict[str, Any]]:
        """Send each member its command, and then read all the responses."""
        self.tell(commands)
        return {n: self._read_response(n) for n in commands}

    def tell(self, commands: dict[int, dict[str, Any]]) -> None:
        for n, command in commands.items():
            stdin = self._processes[n].stdin
            assert stdin is not None
            stdin.write(json.dumps(command) + "\n")
            stdin.flush()

    def answer(self, n: int) -> dict[str, Any]:
        return self._read_response(n)

    def settle(self, asked: int, seconds: float = 60) -> None:
        """Wait until the member `asked` reports that all members that were ever started are voters."""
        deadline = time.monotonic() + seconds
        while list(self.status(asked)["roles"].values()).count("voter") < len(self._processes):
            if time.monotonic() > deadline:
                raise BenchError(f"not all members became voters within {seconds:g} s")
            time.sleep(0.2)

    def catch_up(self, leader: int, seconds: float = 120) -> float:
        """Wait until every member has the leader's whole log, and return how long that took."""
        start_time = time.monotonic()
        while self.status(leader)["lag"]:
            if time.monotonic() > start_time + seconds:
                raise BenchError(f"not all members caught up within {seconds:g} s")
            time.sleep(0.1)
        return round(time.monotonic() - start_time, 2)

    def state_dir(self, n: int) -> Path:
        return self._folder / str(n)

    def peak_mb(self, n: int) -> float:
        """Return this member's peak memory use since it started, or since `forget_peak`."""
        status = Path(f"/proc/{self._processes[n].pid}/status").read_text()
        return round(int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6)

    def forget_peak(self, n: int) -> None:
        Path(f"/proc/{self._processes[n].pid}/clear_refs").write_text("5")

    def leader(self, asked: int = 0) -> int:
        """Return the number of the leader, as the member `asked` reports it."""
        deadline = time.monotonic() + 30
        while (leader_id := self.status(asked)["leader"]) is None:
            if time.monotonic() > deadline:
                raise BenchError("no controller is the leader")
            time.sleep(0.05)
        return int(leader_id)

    def stop(self, n: int) -> None:
        """Stop this member gracefully, and wait for it to exit."""
        process = self._processes[n]
        process.communicate(timeout=60)
        if process.returncode:
            raise BenchError(f"member {n} did not stop cleanly: {(self._folder / f'{n}.log').read_text()[-2000:]}")

    def kill(self, n: int) -> None:
        self._processes[n].kill()
        self._processes[n].communicate()

    def signal(self, n: int, number: signal.Signals) -> None:
        self._processes[n].send_signal(number)

    def _read_response(self, n: int) -> dict[str, Any]:
        stdout = self._processes[n].stdout
        assert stdout is not None
        line = stdout.readline()
        if not line:
            raise BenchError(f"member {n} exited: {(self._folder / f'{n}.log').read_text()[-2000:]}")
        response: dict[str, Any] = json.loads(line)
        if "error" in response:
            raise BenchError(f"member {n}: {response['error']}")
        return response
