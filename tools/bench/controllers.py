"""Runs three controllers with all their workers, because the members of the other benches run only a few of them."""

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
    """A cluster of controllerd processes, under TLS. Their commands are the requests of control.socket."""

    _program = ("controller.daemon", "--state-dir")

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, tls=True)

    def install_plugin(self) -> None:
        """Give more leases to each controller that starts after this call."""
        more_leases.install(self._plugins)

    def request(self, n: int, method: str, target: str, document: object = None) -> dict[str, Any]:
        """Return a controller's answer. Raises BenchError if it is an error, and OSError if there is none."""
        body = b"" if document is None else json.dumps(document).encode()
        status, answer = unix_http.request(self.state_dir(n) / unix_http.CONTROL, method, target, body, 30)
        if status != 200:
            raise BenchError(f"controller {n}, {target}: {answer.decode()}")
        found: dict[str, Any] = json.loads(answer)
        return found

    def move_api(self, n: int, port: int) -> str:
        """Let this controller serve its API at another port. Return the new address."""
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
        """Return after how many seconds the fact is true. A controller that does not answer yet is asked again."""
        began = time.monotonic()
        while time.monotonic() - began < _READY_SECONDS:
            try:
                if fact():
                    return time.monotonic() - began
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
        """Return the processor time that all controllers use in the next `seconds`, in percent of one core."""
        began, used = time.monotonic(), self._processor_seconds()
        time.sleep(seconds)
        return round(100 * (self._processor_seconds() - used) / (time.monotonic() - began), 1)

    def _processor_seconds(self) -> float:
        """Return the processor time that all controllers have used since their start."""
        ticks = 0
        for process in self._processes.values():
            words = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
            ticks += int(words[11]) + int(words[12])
        return ticks / os.sysconf("SC_CLK_TCK")
