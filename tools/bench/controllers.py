"""Runs three controllers with all their workers. The members in the other benchmarks run only a few of them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

from bench import more_leases
from bench.cluster import BenchError, Cluster
from controller.unit import unix_http

_READY_SECONDS = 120.0
_STOP_SECONDS = 60.0
_POLL_SECONDS = 0.1


class Controllers(Cluster):
    """A cluster of controllerd processes that use TLS. They are driven through control.socket."""

    _program = ("controller.daemon", "--state-dir")

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, tls=True)

    def install_plugin(self) -> None:
        """Install the plugin that adds leases, for every controller that starts after this call."""
        more_leases.install(self._plugins)

    def request(self, n: int, method: str, target: str, document: object = None) -> dict[str, Any]:
        """Return a controller's response. Raises BenchError for an error response, and OSError if there is none."""
        body = b"" if document is None else json.dumps(document).encode()
        status, response = unix_http.request(self.state_dir(n) / unix_http.CONTROL, method, target, body, 30)
        if status != 200:
            raise BenchError(f"controller {n}, {target}: {response.decode()}")
        result: dict[str, Any] = json.loads(response)
        return result

    def move_api(self, n: int, port: int) -> str:
        """Move this controller's API to another port, and return the new address."""
        path = self.state_dir(n) / "controller.conf"
        conf = yaml.safe_load(path.read_text())
        new = path.with_name(".new")
        new.write_text(yaml.safe_dump({**conf, "api-port": port, "generation": conf["generation"] + 1}))
        new.replace(path)
        unix_http.reload(self.state_dir(n))
        return f"{self._address(n)}:{port}"

    def status(self, n: int) -> dict[str, Any]:
        cluster = self.request(n, "GET", "/status")["cluster"]
        return {"leader": cluster["leader"], "roles": {m["controller-id"]: m["role"] for m in cluster["members"]}}

    def until(self, what: str, fact: Callable[[], bool]) -> float:
        """Poll until `fact` is true, and return the elapsed seconds. Errors from unready controllers are retried."""
        start_time = time.monotonic()
        while time.monotonic() - start_time < _READY_SECONDS:
            try:
                if fact():
                    return time.monotonic() - start_time
            except (OSError, BenchError):
                pass
            time.sleep(_POLL_SECONDS)
        raise BenchError(f"timed out after {_READY_SECONDS:g} s waiting until {what}")

    def _until_ready(self, n: int) -> None:
        self.until(f"controller {n} is serving", lambda: self.request(n, "GET", "/status")["state"] == "serving")

    def _prepare(self) -> None:
        """Do nothing: controllers create their databases themselves."""

    def stop(self, n: int) -> None:
        self.signal(n, signal.SIGTERM)
        try:
            self._processes[n].communicate(timeout=_STOP_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise BenchError(f"controller {n} did not stop within {_STOP_SECONDS:g} s") from error

    def held(self, *asked: int) -> int:
        """Return how many leases these controllers hold."""
        return sum(self.request(n, "GET", "/leases")["held"] for n in asked)

    def lost(self, *asked: int) -> int:
        """Return how many leases these controllers have lost since their start."""
        return sum(sum(self.request(n, "GET", "/leases")["losses"].values()) for n in asked)

    def load(self, seconds: float) -> float:
        """Return the CPU time that all controllers use in the next `seconds`, as a percentage of one core."""
        start_time, cpu_before = time.monotonic(), self._cpu_seconds()
        time.sleep(seconds)
        return round(100 * (self._cpu_seconds() - cpu_before) / (time.monotonic() - start_time), 1)

    def _cpu_seconds(self) -> float:
        """Return the CPU time that all controllers have used since they started."""
        ticks = 0
        for process in self._processes.values():
            fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")
