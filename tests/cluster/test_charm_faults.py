"""Real charm units under real faults: scaling up and down with a fault at each step, and seeded random faults."""

from __future__ import annotations

import contextlib
import os
import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import charm_run
from fault_run import client, nemesis, verdict
from fault_run.clients import OPS, Clients
from fault_run.on_localjuju import JujuStage
from localjuju.client import Client

# The seeds of a run follow each other on one cluster: what costs most are the hooks of new units. The first one has a
# pause, both kinds of cuts, a power cut and a removal within a few seconds.
ASKED = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()]
RUNS = [ASKED] if ASKED else [[196], pytest.param([11, 12, 13, 14, 15], marks=pytest.mark.long)]
SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "5"))
WANTED = {"one": ("append=2", "count=1", "register=1"), "two": ("register=2", "late=3", "bank=2")}

# Five units and back cost a hundred hooks each.
JOURNEYS = ASKED or [4, 7, 9, 15, 19]

pytestmark = [
    pytest.mark.needs("namespaces"),
    pytest.mark.timeout(900 + 2 * SECONDS * max(5, len(ASKED))),
]


@contextlib.contextmanager
def stage(folder: Path, seed: int) -> Iterator[tuple[JujuStage, Clients]]:
    """A run of localjuju with clients beside it; its logs stay in the folder."""
    juju = Client(folder / "home")
    charm_run.bootstrap(juju, keep_logs=folder / "logs")
    try:
        with Clients(folder / "history", seed, juju.inside) as clients:
            yield JujuStage(juju, clients, folder / "history"), clients
    finally:
        juju.destroy()


def judge(made: JujuStage, clients: Clients, again: str) -> None:
    """Let everybody live, end the clients, read everything, and judge."""
    healed = made.mend()
    clients.until_asking()
    clients.finish()
    made.read_everything()
    result = verdict.judge(clients.events(), client.ACCOUNTS * client.BALANCE)
    print(f"whole again after {healed:.1f} s\n{result}")
    assert not result.problems, f"{again}\n{result}"
    for op in OPS:
        assert result.acknowledged(op) > 1, f"the run proves nothing about {op}: {result}; {again}"


@pytest.mark.long
@pytest.mark.parametrize("seed", JOURNEYS)
def test_from_one_to_five_and_back_with_a_fault_at_each_size(tmp_path: Path, seed: int):
    """A kill, a stop, a cut, a one-way cut and a power cut, in seeded order. Some of them hit a change in progress."""
    again = f"HA_CONTROLLER_SEEDS={seed} python -m pytest tests/cluster/test_charm_faults.py -k each_size"
    with stage(tmp_path, seed) as (made, clients):
        made.form(1)
        made.start_clients(WANTED)
        nemesis.scale_under_faults(made, seed)
        judge(made, clients, f"{again}; history in {tmp_path}")


@pytest.mark.slow
@pytest.mark.parametrize("run", RUNS, ids=lambda run: "-".join(map(str, run)))
def test_units_keep_all_invariants_under_random_faults(tmp_path: Path, run: list[int]):
    """The seeds run in turn on one cluster, which recovers between them. They are checked as one history."""
    seeds = " ".join(map(str, run))
    again = f'HA_CONTROLLER_SEEDS="{seeds}" python -m pytest tests/cluster/test_charm_faults.py -k random'
    with stage(tmp_path, run[0]) as (made, clients):
        made.form(3)
        made.start_clients(WANTED)
        for seed in run:
            made.tell("seed", seed=seed, at=time.monotonic())
            nemesis.inject_faults(made, seed, SECONDS)
            healed = made.mend()
            made.tell("whole", seed=seed, seconds=healed, at=time.monotonic())
        judge(made, clients, f"{again}; history in {tmp_path}")


@pytest.mark.long
def test_one_to_five_and_back_with_every_fault_at_every_step(tmp_path: Path):
    """1 → 3 → 5 → 3 → 1, orderly; at each size a kill, a stop, a cut, a one-way cut and a power cut."""
    rng = random.Random(0)
    with stage(tmp_path, 0) as (made, clients):
        made.form(1)
        made.start_clients(WANTED)
        for count in (1, 3, 5, 3, 1):
            while len(made.controllers()) < count:
                made.add(rng, "")
            while (size := len(made.controllers())) > count:
                # Whoever leads, as long as somebody does: the leaver that is felt most.
                made.remove(rng, made.leader() or made.controllers()[0])
                made.until_whole(size - 1)
            made.until_whole(count)
            for name in ("kill", "pause", "cut", "one-way cut", "power cut"):
                if name not in made.faults():
                    continue
                victim = made.leader() or made.controllers()[-1]
                with made.faults()[name](rng, victim):
                    made.tell("fault", name=name, victim=victim, size=count, at=time.monotonic())
                    time.sleep(1.5)
                took = made.until_whole(count)
                made.tell("whole", name=name, size=count, seconds=took, at=time.monotonic())
        judge(made, clients, f"python -m pytest tests/cluster/test_charm_faults.py -k five; history in {tmp_path}")
