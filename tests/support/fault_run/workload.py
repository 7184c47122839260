"""The workload of the availability test: a related application, a connected agent and a scheduled job."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from clusters import charm_run, pulse_run
from clusters.agentd_process import Agentd
from demo import history
from fault_run.clients import PATHS, ROOT
from localjuju.client import Client
from samples import job_files

APPLICATION = "notebook"
JOB_SECONDS = 10
_UNIT = f"{APPLICATION}/0"
_JOB = f"""
@job(every={JOB_SECONDS}, schema="CREATE TABLE run (slot INTEGER)")
def ticker(run):
    time.sleep(0.5)
    run.db.execute("INSERT INTO run VALUES (?)", (int(run.slot.timestamp()),))
"""


class Workload(contextlib.ExitStack):
    """A context manager that kills its processes on exit."""

    def __init__(self, juju: Client, folder: Path) -> None:
        super().__init__()
        self._juju = juju
        self._folder = folder
        self._processes: list[subprocess.Popen[bytes]] = []
        self._agent: Agentd

    def deploy(self, **options: Any) -> None:
        """Deploy the application's charm, and relate it to the controllers."""
        charm = self._folder / APPLICATION
        shutil.copytree(ROOT / "tests" / "support" / "charms" / APPLICATION, charm)
        shutil.copytree(ROOT / "lib", charm / "lib")
        self._juju.call("deploy", path=str(charm), **options)
        self._juju.call("integrate", first=APPLICATION, second=f"{charm_run.APP}:controller")

    def start(self, controller: str) -> None:
        """Start the whole workload. `controller` is a unit that is serving."""
        pulse_run.until(self._has_database, 60, "the application's database")
        self._run_once("create")
        for role in ("writer", "visitor"):
            with (self._folder / f"{role}.jsonl").open("ab") as out:
                process = subprocess.Popen(
                    self._command(role), stdin=subprocess.PIPE, stdout=out, start_new_session=True
                )
            self._processes.append(self.enter_context(process))
            self.callback(process.kill)
        wheel = job_files.wheel(charm_run.state_dir(self._juju, controller).parents[2] / "tmp", "ticker", "1", _JOB)
        self._hactl(controller, "install-workers", f"/tmp/{wheel.name}")
        self._hactl(controller, "add-machine", "--manual")
        conf = self._folder / "agent.conf"
        conf.touch(mode=0o600)
        conf.write_text(self._hactl(controller, "enrol-machine", "0"))
        self._agent = self.enter_context(Agentd(conf, self._juju.inside([])))

    def wait_until_working(self, since: float) -> None:
        """Wait until the agent is connected, and both programs have finished a write that began after `since`."""
        pulse_run.until(lambda: self._agent.state()["caller"]["connected"], 30, "a connected agent")
        for role in ("writer", "visitor"):
            pulse_run.until(
                lambda role=role: any(attempt.sent > since for attempt in self.attempts(role)[-1:]),
                90,
                f"a write of the {role}",
            )

    def stop(self) -> None:
        for process in self._processes:
            process.communicate(timeout=90)
            assert process.returncode == 0

    def attempts(self, role: str) -> list[history.Attempt]:
        return history.attempts(history.parse((self._folder / f"{role}.jsonl").read_bytes()))

    def rows(self) -> dict[int, int]:
        """Return how many copies of each row the application's database has."""
        return dict(json.loads(self._run_once("rows"))["counts"])

    def job_slots(self, controller: str) -> list[int]:
        """Return the slot of each completed run of the job."""
        query = ("--namespace", "job-ticker", "--format", "json", "SELECT slot FROM run ORDER BY slot")
        return [slot for (slot,) in json.loads(self._hactl(controller, "sql", *query))["rows"]]

    def job_runs(self, controller: str) -> str:
        return self._hactl(controller, "job-runs", "ticker")

    def _has_database(self) -> bool:
        return self._juju.units(APPLICATION)[_UNIT]["workload-status"]["current"] == "active"

    def _command(self, role: str) -> list[str]:
        # All units share this machine's CPUs, so the application gets controllerd's priority and its own session.
        priority = ["nice", "-n", "-10"] if os.geteuid() == 0 else []
        path = f"PYTHONPATH={os.pathsep.join(map(str, PATHS))}"
        return self._juju.on_unit(_UNIT, [*priority, "env", path, sys.executable, "-m", "fault_run.application", role])

    def _run_once(self, role: str) -> bytes:
        return subprocess.run(self._command(role), stdout=subprocess.PIPE, timeout=90, check=True).stdout

    def _hactl(self, controller: str, *arguments: str) -> str:
        result = charm_run.hactl(self._juju, controller, *arguments)
        assert result.returncode == 0, result
        return result.stdout
