"""Runs three etcd members on loopback addresses under etcd's own load test, for comparison. Requires etcd.

`etcdctl check perf` is etcd's own measurement, with its own Go client. It does not offer the same numbers of clients,
so etcd gets more clients than our database (500 and 1000). That only improves etcd's throughput. Each load also has an
upper limit for the puts per second (`LOADS`).

etcd comes from the distribution's package, and runs later in the same run. If it fails under a load ("etcdserver:
request timed out"), that load is skipped, and the output says so.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from bench.cluster import BenchError

# Maps each `check perf` load to its number of clients and its limit in puts per second.
LOADS = {"l": (500, 8000), "xl": (1000, 15000)}
_START_SECONDS = 20


def available() -> str | None:
    """Return why etcd cannot be measured on this machine, or None if it can be."""
    missing = [program for program in ("etcd", "etcdctl") if shutil.which(program) is None]
    return f"{' and '.join(missing)} not found; run scripts/setup --bench" if missing else None


class Etcd:
    """A context manager that runs the etcd members, and kills them on exit.

    `addresses` are the members' addresses. `before` returns the command prefix that enters a member's host.
    """

    def __init__(
        self,
        folder: Path,
        addresses: Sequence[str] | None = None,
        before: Callable[[int], list[str]] = lambda _: [],
    ) -> None:
        self._folder = folder
        self._processes: list[subprocess.Popen[bytes]] = []
        self._addresses = addresses or [f"127.85.{os.getpid() % 250}.{10 + n}" for n in range(3)]
        self._before = before
        self._ids: list[str] = []
        self._endpoints = [f"http://{address}:2379" for address in self._addresses]

    def __enter__(self) -> Etcd:
        peers = [endpoint.replace(":2379", ":2380") for endpoint in self._endpoints]
        for n, (client, peer) in enumerate(zip(self._endpoints, peers, strict=True)):
            with (self._folder / f"etcd-{n}.log").open("wb") as log:
                self._processes.append(
                    subprocess.Popen(
                        [
                            *self._before(n),
                            *("etcd", "--name", str(n), "--data-dir", str(self._folder / f"etcd-{n}")),
                            *("--listen-client-urls", client, "--advertise-client-urls", client),
                            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                            *("--initial-cluster", ",".join(f"{i}={p}" for i, p in enumerate(peers))),
                        ],
                        stdout=log,
                        stderr=log,
                    )
                )
        deadline = time.monotonic() + _START_SECONDS
        while self._ctl("endpoint", "health").returncode != 0:
            if time.monotonic() > deadline:
                raise BenchError("etcd did not become healthy")
            time.sleep(0.2)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            process.kill()
            process.wait()

    def puts_per_second(self, load: str) -> float:
        """Run one load, which takes about a minute. Return the number of puts per second."""
        result = self._ctl("check", "perf", f"--load={load}", "--auto-compact", "--prefix", f"/bench-{load}/")
        output = result.stdout + result.stderr
        match = re.search(r"Throughput (?:is|too low:) (\d+) writes/s", output)
        if match is None:
            *_, last = output.strip().splitlines() or ["nothing"]
            raise BenchError(f"etcdctl did not report a throughput: {last}")
        return float(match[1])

    def leader(self, n: int) -> int | None:
        """Return the number of the member that this one follows, or None if it has no leader."""
        if not self._ids:
            self._ids = [self._status(i)["header"]["member_id"] for i in range(3)]
        leader = self._status(n).get("leader")
        return self._ids.index(leader) if leader in self._ids else None

    def _status(self, n: int) -> Any:
        request = urllib.request.Request(f"{self._endpoints[n]}/v3/maintenance/status", b"{}")
        with urllib.request.urlopen(request, timeout=_START_SECONDS) as response:
            return json.load(response)

    def _ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["etcdctl", f"--endpoints={','.join(self._endpoints)}", *arguments],
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, "ETCDCTL_API": "3"},
        )
