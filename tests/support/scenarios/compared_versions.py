"""Runs the programs of `programs.compared` on one version, with its own members and engine, and returns their facts."""

import contextlib
import json
import os
import re
import sqlite3
import subprocess
import sys
import time
from pathlib import Path
from unittest import mock

import dbaccessor
from bench.drivers import credentials
from clusters import hactl
from clusters.loopback import Cluster
from clusters.served_members import Served
from dbaccessor.dqlite.raft import file_format
from dbaccessor.state import status_socket
from injection import freezing
from samples import job_files

_SUPPORT = Path(__file__).parents[1]
# A busy machine must not trigger an election, because that would change the counts.
_LATENCY_MS = 200
# With this limit, three `crowds` workers are equivalent to the 16 that exhaust the charm's limit.
_MAX_CONNECTIONS = 24


class Members(Served):
    """Three members of one version. A program calls the methods after `run` through `facts.ask`."""

    def __init__(self, root, library):
        super().__init__(root, packages=[library], variables={"DBACCESSOR_NETWORK_LATENCY_MS": str(_LATENCY_MS)})
        self._library = library

    def run(self, module, place, options):
        """Run the programs on a follower's host (`beside`), or with the credential of a `related` application."""
        self._leader = self.leader()
        self._own = (self._leader + 1) % 3
        self._wait_for_status(lambda status: status["local-reads"]["on"])
        where = {"directory": str(self.root / str(self._own))} if place == "beside" else {"tls": self._credential()}
        line = [sys.executable, "-m", "programs.compared", module, json.dumps(where | options)]
        environment = {**os.environ, "PYTHONPATH": f"{self._library}:{_SUPPORT}"}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(line, env=environment, cwd=self.root, **pipes) as program:
            try:
                for said in map(json.loads, program.stdout):
                    if "facts" in said:
                        assert Path(said["library"]).is_relative_to(self._library)
                        assert program.wait(60) == 0
                        return said["facts"]
                    print(json.dumps(getattr(self, said["ask"])()), file=program.stdin, flush=True)
            finally:
                program.kill()
        raise AssertionError(f"{module} has failed on {self._library}: see its stderr")

    def find_leader(self):
        return self.addresses[self._leader]

    def count_commits(self):
        """Return the index of the leader's last entry. The leader may close a segment meanwhile."""
        folder = self.root / str(self._leader) / "dqlite"
        for _ in range(10):
            with contextlib.suppress(FileNotFoundError):
                listing = file_format.Listing.of(folder)
                count = max((last for _, last, _ in listing.closed), default=0)
                for *_, name in listing.opened:
                    with (folder / name).open("rb") as file:
                        count += sum(len(batch.entries) for batch in file_format.batches(file.fileno()))
                return count
        raise AssertionError(f"the segments in {folder} keep changing")

    def stop_own_member(self):
        self.stop(self._own)

    def start_own_member(self):
        self.start(self._own)
        self._leader = self.leader()
        assert self._leader != self._own

    def freeze_leader(self):
        """Freeze the leader, and wait until the program's member follows another one."""
        freezing.freeze(self._processes[self._leader])
        self._wait_for_status(lambda status: status["cluster"]["leader"] not in (None, self.find_leader()))

    def raise_counter(self):
        """Return False if the write lock is taken."""
        try:
            db = dbaccessor.connect(self.root / str(self._own), autocommit=True, timeout=1)
            db.execute("UPDATE counter SET n = n + 1")
        except sqlite3.OperationalError:
            return False
        finally:
            dbaccessor.close_all()
        return True

    def _credential(self):
        if not (folder := self.root / "related").exists():
            with mock.patch.object(credentials, "_MAX_CONNECTIONS", _MAX_CONNECTIONS):
                credentials.issue(folder, {host: self.root / str(n) for n, host in enumerate(self.addresses)}, ["main"])
        return str(folder / "main")

    def _wait_for_status(self, fact):
        deadline = time.monotonic() + 60
        while not fact(status := json.loads(status_socket.ask(self.root / str(self._own)))):
            assert time.monotonic() < deadline, status
            time.sleep(0.1)


def run_jobs(library):
    """Run each job once on a controller of this version."""
    sources = {str(path.relative_to(_SUPPORT)): path.read_text() for path in _SUPPORT.glob("programs/compared/*.py")}
    text = sources["programs/compared/jobs.py"]
    names = re.findall(r"^(?:async )?def (\w+)", text, re.MULTILINE)
    with job_files.open_folder() as root, Cluster(root, 188) as cluster:
        cluster.paths = [library]
        cluster.settings = {"network-latency-ms": _LATENCY_MS}
        cluster.form(1)
        cluster.wait(lambda: cluster.status(0)["workers"]["ready"], "the workers are ready")
        hactl.ask(cluster.state_dir(0), "install-workers", str(job_files.wheel(root, "compared", "1", text, sources)))
        for name in names:
            hactl.ask(cluster.state_dir(0), "run-job", name)
        return {f"job plain {key}": fact for name in names for key, fact in _facts_of_job(cluster, name).items()}


def _facts_of_job(cluster, name):
    def ask(path, **body):
        status, answer = cluster.request(0, "POST", path, 25, body)
        assert status == 200, answer
        return answer

    def ended():
        return [run for run in ask("/jobs/runs", name=name, limit=10)["runs"] if run["outcome"] != "running"]

    cluster.wait(ended, f"the job {name} has ended", 180)
    outcomes = [run["outcome"] for run in ended()]
    assert name != "sql" or outcomes == ["succeeded"], ended()
    rows = ask("/sql", namespace=f"job-{name}", sql="SELECT what FROM done ORDER BY what")["rows"]
    return (
        json.loads(rows[0][0]) if name == "sql" else {f"{name}: outcome": str(outcomes), f"{name}: stored": str(rows)}
    )
