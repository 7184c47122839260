"""Stalled logs and shortages, combined with the other seeded faults. HA_CONTROLLER_SEEDS="7 8 9" sets the seeds."""

import contextlib
import os
import time

import pytest

from clusters.loopback import Cluster
from fault_run import client, host_faults, verdict
from fault_run.clients import OPS, Clients
from fault_run.on_loopback import LoopbackStage
from fault_run.on_served import ServedStage
from injection import shortages
from injection.log_pipe import LogPipe

SEEDS = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "1").split()]
SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "120"))


@contextlib.contextmanager
def controllers(root, clients, logs):
    with Cluster(root, block=61, tls=True) as cluster:
        cluster.before = ["env"]  # A fork of the fork server would start with spare memory.
        cluster.log_paths = dict(enumerate(logs))
        stage = LoopbackStage(cluster, clients, root / "history")
        stage.form(3)
        yield stage


@contextlib.contextmanager
def served_members(root, clients, logs):
    with ServedStage(root, clients, root / "history", logs) as stage:
        stage.form()
        deadline = time.monotonic() + 120
        while not stage.is_whole():
            assert time.monotonic() < deadline, "the cluster does not form"
            time.sleep(0.2)
        yield stage


@pytest.mark.long
@pytest.mark.timeout(600 + 2 * SECONDS)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("members", [controllers, served_members], ids=["charm", "standalone"])
def test_members_recover_or_exit_and_lose_no_write(tmp_path, members, seed):
    shortages.require_pids_cgroup()
    print(f"seed {seed}; history and logs in {tmp_path}")
    with contextlib.ExitStack() as stack:
        logs = [stack.enter_context(LogPipe(tmp_path / f"{n}.log")) for n in range(3)]
        clients = stack.enter_context(Clients(tmp_path / "history", seed))
        stage = stack.enter_context(members(tmp_path, clients, [log.path for log in logs]))
        stage.start_clients()
        counts = host_faults.inject(stage, logs, seed, SECONDS)
        clients.finish()
        stage.read_everything()
        result = verdict.judge(clients.events(), client.ACCOUNTS * client.BALANCE)

    print(f"{dict(counts)}\n{result}")
    assert not result.problems
    for op in OPS:
        assert result.acknowledged(op) > 1, f"the run proves nothing about {op}"
