"""Measures the resource use and slowdown of three controllers with many idle models and many agents.

The controllers run under TLS. Each model has five leases. The agents run in four further processes (`bench.agents`).

| measure | method |
|---|---|
| idle | processor time of all three, five samples of 20 s, from 30 s after the last change; three with agents |
| add a model | the time for each of the first ten and the last fifty models |
| leases lost, time left at a renewal | of the two surviving controllers, while the leader is killed five times |
| start, stop | five restarts of the followers in turn: the time to stop, to serve, and to run all models' workers |
| node and databases | the part of a start in which Dqlite loads its log and all databases |
| connected again | from a kill of the leader until its third of the agents has moved, three times |
| changed addresses | until all agents know a new API port, and until all have written it to their files, five times |
"""

from __future__ import annotations

import math
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from bench import agents, more_leases
from bench.cluster import ROOT, BenchError
from bench.controllers import Controllers
from demo import pace

_SAMPLES = 5
# The time to add a model oscillates as the write-ahead logs grow. The last models span a full cycle.
_FIRST_MODELS = 10
_LAST_MODELS = 50
_KILLS = 5
_RESTARTS = 5
_REST_SECONDS = 30.0
_IDLE_SECONDS = 20.0

Note = Callable[[str, float], None]


def measure(note: Note, folder: Path, models: int, agent_count: int, agents_per_model: int) -> None:
    controllers = Controllers(folder)
    controllers.install_plugin()
    # Each model has several leases, including the controller model. The cluster has one more.
    leases = (models + 1) * more_leases.LEASES_PER_MODEL + 1
    with controllers as cluster:
        note("a fixed piece of work beside the reads, ms", pace.work_ms())
        for number in range(models):
            start_time = time.monotonic()
            cluster.request(0, "POST", "/models/add", {"name": f"bench-{number}"})
            elapsed_ms = _ms_since(start_time)
            if number < _FIRST_MODELS:
                note("time to add one of the first models, ms", elapsed_ms)
            if number >= models - _LAST_MODELS:
                note("time to add one of the last models, ms", elapsed_ms)
        cluster.until("all leases have a holder", lambda: cluster.held(0, 1, 2) == leases)
        time.sleep(_REST_SECONDS)
        for _ in range(_SAMPLES):
            _measure_idle(note, cluster)
        for _ in range(3):
            _measure_status(note, cluster.state_dir(0))
        for _ in range(_KILLS):
            _kill_leader(note, cluster, leases)
        for number in range(_RESTARTS):
            # A restarted controller holds no leases. So restart the two followers in turn.
            _restart(note, cluster, (cluster.leader() + 1 + number % 2) % 3, models, leases)
        if agent_count:
            agent_models = [
                f"bench-{number}" for number in range(min(models, math.ceil(agent_count / agents_per_model)))
            ]
            agents.measure(note, cluster, folder / "agents", agent_count, agent_models or ["controller"])
        note("a fixed piece of work beside the reads, ms", pace.work_ms())


def _measure_idle(note: Note, cluster: Controllers) -> None:
    note("processor time of idle controllers, % of a core", cluster.load(_IDLE_SECONDS))
    note("most memory of a controller, MB", max(cluster.peak_mb(n) for n in range(3)))


def _measure_status(note: Note, state_dir: Path) -> None:
    command = [sys.executable, "-m", "controller.cli", "--state-dir", str(state_dir), "status"]
    start_time = time.monotonic()
    result = subprocess.run(
        command, capture_output=True, check=False, env={**os.environ, "PYTHONPATH": str(ROOT / "lib")}
    )
    if result.returncode:
        raise BenchError(f"hactl status failed: {result.stdout.decode()}{result.stderr.decode()}")
    note("hactl status, ms", _ms_since(start_time))


def _kill_leader(note: Note, cluster: Controllers, leases: int) -> None:
    """Kill the database leader, and restart it once the others have taken over its leases."""
    leader = cluster.leader()
    healthy = [n for n in range(3) if n != leader]
    before = cluster.lost(*healthy)
    cluster.kill(leader)
    cluster.until("all leases are taken over", lambda: cluster.held(*healthy) == leases)
    note("leases lost by healthy controllers, for each kill of the leader", cluster.lost(*healthy) - before)
    cluster.start(leader)
    cluster.settle(leader)
    cluster.until("the lease manager is running again", lambda: cluster.held(leader) >= 0)
    for n in healthy:
        seconds_left = cluster.request(n, "GET", "/leases").get("least-seconds-left")
        if seconds_left is not None:  # A controller that holds no lease renews none.
            note("shortest time that a renewal had left, s", seconds_left)


def _restart(note: Note, cluster: Controllers, other: int, models: int, leases: int) -> None:
    """Stop and start the controller `other`, which is not the leader."""
    note("leases of a controller before its stop", cluster.held(other))
    start_time = time.monotonic()
    cluster.stop(other)
    note("stop of a controller, s", round(time.monotonic() - start_time, 2))
    # All controllers share this machine's cores, so a take-over would slow down the start.
    running = [n for n in range(3) if n != other]
    cluster.until("all leases are taken over", lambda: cluster.held(*running) == leases)
    start_time = time.monotonic()
    cluster.start(other)
    note("start of a controller until it serves, s", round(time.monotonic() - start_time, 2))
    node = cluster.request(other, "GET", "/report")["manifolds"]["db-accessor"]["report"]
    note("of this, the work of the node and its databases, s", node["ready-seconds"])
    cluster.until("all model workers are running", lambda: _ready_models(cluster, other) == models + 1)
    note("start of a controller until the workers of all models run, s", round(time.monotonic() - start_time, 2))


def _ready_models(cluster: Controllers, n: int) -> int:
    """Return how many models have their database, and so their workers, on this controller."""
    manager = cluster.request(n, "GET", "/report")["manifolds"]["model-worker-manager"]
    models = manager.get("report", {"models": {}})["models"]
    databases = [model["manifolds"].get("model-database", {}) for model in models.values()]
    return sum(database.get("report", {}).get("waiting") == [] for database in databases)


def _ms_since(start_time: float) -> float:
    return round(1000 * (time.monotonic() - start_time), 1)
