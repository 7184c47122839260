"""Manages a fault run's client processes: starts them, sends them addresses, stops them and reads their history."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from demo import history
from fault_run import verdict
from system import preloaded

ROOT = Path(__file__).parents[3]
PATHS = (ROOT / "tools", ROOT / "lib", ROOT / "tests" / "support")

# Enough clients for operations to overlap, but too few to turn the run into a load test.
DEFAULT = {
    "one": ("append=2", "count=1", "register=1"),
    "two": ("register=1", "late=2", "bank=1"),
}
WITH_DBAPI = {**DEFAULT, "dbapi": ("dbapi=1", "thread=3", "task=3")}
FROZEN = {**WITH_DBAPI, "three": ("frozen=1",)}

OPS = {"append", "count", "read", "write", "transfer", "balances"}


class Clients:
    """A context manager for the client processes.

    `inside` wraps a command line so that it runs where the controllers are reachable. Without it, the clients run
    locally, as forks of a process that has already done their imports.
    """

    def __init__(self, folder: Path, seed: int, inside: Any = None) -> None:
        self._folder = folder
        self._seed = seed
        self._inside = inside
        self._processes: dict[str, subprocess.Popen[str] | preloaded.Process] = {}
        self._told: dict[str, Any] = {}
        folder.mkdir(parents=True, exist_ok=True)

    def __enter__(self) -> Clients:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()
            assert process.stdin is not None
            with contextlib.suppress(OSError):
                process.stdin.close()

    def start(
        self, addresses: Mapping[str, str], wanted: Mapping[str, Sequence[str]] = DEFAULT, *, certificates: str = ""
    ) -> None:
        """Start the named processes, each with its kinds of clients."""
        self._told = {"map": dict(addresses), "certificates": certificates}
        for name, kinds in wanted.items():
            with (self._folder / f"{name}.jsonl").open("ab") as out, (self._folder / f"{name}.log").open("ab") as log:
                self._processes[name] = self._start([name, str(self._seed), *kinds], out.fileno(), log.fileno())
            self._say(self._processes[name])

    def _start(self, words: list[str], out: int, log: int) -> subprocess.Popen[str] | preloaded.Process:
        if self._inside is None:
            read, written = os.pipe()
            process = preloaded.start("fault_run.client", words, preloaded.environment(), (read, out, log))
            os.close(read)
            process.stdin = os.fdopen(written, "w")
            return process
        path = f"PYTHONPATH={os.pathsep.join(map(str, PATHS))}"
        line = self._inside(["env", path, sys.executable, "-m", "fault_run.client", *words])
        return subprocess.Popen(line, stdin=subprocess.PIPE, stdout=out, stderr=log, cwd=ROOT, text=True)

    def until_asking(self, timeout_seconds: float = 180) -> None:
        """Wait until a new operation of each kind succeeds.

        This ensures that faults hit busy clients, and that the cluster has recovered from earlier faults.
        """
        now = time.monotonic()
        deadline, wanted = now + timeout_seconds, OPS | ({"dbapi"} & self._processes.keys())
        while True:
            made = verdict.pair(self.events())
            asked = {
                "dbapi" if "way" in d.facts else d.op for d in made if d.sent > now and d.outcome == "acknowledged"
            }
            if asked >= wanted:
                return
            assert time.monotonic() < deadline, f"no client has completed {sorted(wanted - asked)} yet"
            time.sleep(0.3)  # Each poll rereads the whole history.

    def introduce(self, addresses: Mapping[str, str], *, certificates: str = "") -> None:
        """Send the controllers' current addresses to all clients."""
        told = {"map": dict(addresses), "certificates": certificates}
        if told == self._told:
            return
        self._told = told
        for process in self._processes.values():
            self._say(process)

    def finish(self, timeout_seconds: float = 30) -> None:
        """Let every client finish its current operation. Fails if one has died."""
        for process in self._processes.values():
            assert process.stdin is not None
            process.stdin.close()
        for name, process in self._processes.items():
            code = process.wait(timeout_seconds)
            assert code == 0, f"client {name} ended with {code}: {(self._folder / f'{name}.log').read_text()[-2000:]}"
        self._processes.clear()

    def read_everything(self, addresses: Mapping[str, str], *, certificates: str = "") -> None:
        """Record the final state in the history."""
        self.start(addresses, {"last": ("last=1",)}, certificates=certificates)
        process = self._processes["last"]
        process.wait(timeout=90)
        self.finish()

    def events(self) -> list[dict[str, Any]]:
        """Return the events that all clients have recorded so far."""
        return [e for path in sorted(self._folder.glob("*.jsonl")) for e in history.parse(path.read_bytes())]

    def _say(self, process: subprocess.Popen[str] | preloaded.Process) -> None:
        assert process.stdin is not None
        with contextlib.suppress(OSError):  # The process died, which finish() reports.
            print(json.dumps(self._told), file=process.stdin, flush=True)
