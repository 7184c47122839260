"""Routine Juju operations never interrupt a related application, an agent or a scheduled job.

The seed chooses the operations, the units, the pauses, how quickly machines start and Juju's leader unit. Odd seeds run
on Juju 3.6, and even seeds on 4.0. The first six seeds cover each impatient move on both, and the ten default seeds
also cover each routine operation. `faults.jsonl` records every command and status. The test fails if:

- the application gets an error, or a row is lost or duplicated;
- a slot of the job is skipped or runs twice, or the agent does not reconnect;
- an operation does not end with a healthy cluster whose members are exactly Juju's units;
- `fault_run.status_watch` sees too few voters, or a status that reports a problem although no unit is broken.
"""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from clusters import charm_run
from demo import history
from fault_run import impatient, routine
from fault_run.clients import Clients
from fault_run.on_localjuju import APP, JujuStage
from fault_run.status_watch import StatusWatch
from fault_run.workload import JOB_SECONDS, Workload
from localjuju.client import Client

SEEDS = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()] or range(1, 11)
OPERATIONS = [name for name in os.environ.get("HA_CONTROLLER_OPERATIONS", "").split(",") if name]
SCALE_UPS = ("add-unit", impatient.RESTORE)

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(1800)]


def operate(folder: Path, seed: int, juju_version: str, names: Sequence[str]) -> None:
    """Carry out these operations, or else the seed's, under the workload. Print the outages, and check the history."""
    juju = Client(folder / "home")
    charm_run.bootstrap(juju, keep_logs=folder / "logs", juju_version=juju_version, update_status_interval=300)
    try:
        stage = JujuStage(juju, Clients(folder, seed), folder)
        operator = impatient.ImpatientOperator(juju, stage, folder, seed)
        with Workload(juju, folder) as workload:
            deploy(juju, workload, operator)
            names = operator.operations() if names == ["all"] else names or operator.plan()
            if impatient.RESTORE in names:
                operator.restore_on_one_unit()
            workload.start(stage.controllers()[0])
            workload.wait_until_working(0)
            periods = {}
            problems = []
            for name in sorted(names, key=lambda name: name != impatient.RESTORE):
                min_voters = 1 if name in operator.impatient_moves() else 3
                with StatusWatch(juju, stage, min_voters=min_voters, may_degrade=name not in SCALE_UPS) as watch:
                    begun = time.monotonic()
                    stage.tell("operation", name=name, at=begun)
                    operator.operations()[name]()
                    workload.wait_until_working(time.monotonic())
                    periods[name] = history.Outage(begun, time.monotonic())
                if name != impatient.BROKEN_REPLACEMENT:  # The status is right to advise a repair of that unit.
                    problems += watch.problems
            workload.stop()
            print(f"\nlongest write outage with seed {seed} on Juju {juju_version}")
            for name, period in sorted(periods.items()):
                print(f"{name:30}{history.gap_ms(workload.attempts('writer'), period):8.0f} ms")
            problems += [*write_problems(workload), *job_problems(workload, stage.controllers()[0])]
            if problems:
                stage.keep_evidence()
            assert not problems, "\n".join([f"HA_CONTROLLER_SEEDS={seed}; history in {folder}", *problems])
    finally:
        juju.destroy()


def deploy(juju: Client, workload: Workload, operator: routine.Operator) -> None:
    for name, subnet in routine.SPACES.items():
        juju.call("add-space", name=name, cidr=subnet)
    juju.call("deploy", path=str(charm_run.ROOT), name=APP, units=3, **routine.NETWORK)
    workload.deploy(**routine.NETWORK)
    operator.settle()


def write_problems(workload: Workload) -> list[str]:
    attempts = [*workload.attempts("writer"), *workload.attempts("visitor")]
    errors = [f"write {each.number} at {each.sent:.1f} failed: {each.reason}" for each in attempts if each.reason]
    verdict = history.judge(attempts, workload.rows())
    return errors[:10] + [f"rows {problem}: {numbers}" for problem, numbers in verdict.wrong.items()]


def job_problems(workload: Workload, controller: str) -> list[str]:
    """Every slot must have run exactly once, and the job must still be running."""
    slots = workload.job_slots(controller)
    steps = [(slot, following - slot) for slot, following in itertools.pairwise(slots)]
    problems = [f"the run after slot {slot} came {step} s later" for slot, step in steps if step != JOB_SECONDS]
    if not slots or time.time() - slots[-1] > 3 * JOB_SECONDS:
        problems.append(f"the job has stopped running: {slots[-1:]}")
    return [*problems, workload.job_runs(controller)] if problems else []


@pytest.mark.slow
def test_replacing_units_does_not_interrupt_the_application(tmp_path: Path):
    """This seed removes the unit that leads both Juju and the database, before its replacement has a machine."""
    operate(tmp_path, 149, charm_run.JUJU_VERSION, ["replace back to back"])


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_no_routine_operation_interrupts_the_application(tmp_path: Path, seed: int):
    operate(tmp_path, seed, "3.6" if seed % 2 else "4.0", OPERATIONS)
