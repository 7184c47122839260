"""Jobs on three real controllers that stop, freeze and die. The jobs log their steps to unfenced files."""

import itertools
import signal
from pathlib import Path

import pytest

from message_facts import has_facts
from samples import job_files

# `steady` blocks in a thread, and ignores SIGTERM. `ticker` is in a run nearly all the time.
PROGRAM = """
    def step(name, *words):
        with open({root!r} + "/" + name, "a") as file:
            file.write(" ".join(map(str, (os.getpid(), *words))) + "\\n")

    @job
    def steady(run):
        def work():
            while not os.path.exists({root!r} + "/cut-" + run.controller):
                step("steady", run.controller)
                time.sleep(0.02)
            os._exit(1)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        threading.Thread(target=work).start()
        time.sleep(600)

    @job(every=2, schema="CREATE TABLE tick (slot PRIMARY KEY)")
    def ticker(run):
        run.db.execute("INSERT INTO tick VALUES (?)", (run.slot,))
        for _ in range(40):
            step("ticker", run.controller, run.slot.timestamp(), run.previous)
            time.sleep(0.05)
"""


def steps(cluster, name):
    file = cluster.root / name
    return [line.split() for line in file.read_text().split("\n")[:-1]] if file.exists() else []


def runner(cluster, name, *, other_than=None):
    """Wait for the job to log a new step on a different controller, and return that controller."""
    before = len(steps(cluster, name))
    cluster.wait(lambda: [s for s in steps(cluster, name)[before:] if int(s[1]) != other_than], f"a step of {name}", 40)
    return int(steps(cluster, name)[-1][1])


def responding(cluster, *, on):
    return {int(member["controller-id"]) for member in cluster.status(on)["cluster"]["members"] if member["answers"]}


def assert_one_process_at_a_time_and_no_slot_twice(cluster):
    for name in ("steady", "ticker"):
        pids = [pid for pid, _ in itertools.groupby(step[0] for step in steps(cluster, name))]
        assert len(pids) == len(set(pids)) > 1, f"two processes of {name} have run at once"
    slots = [float(next(run)[2]) for _, run in itertools.groupby(steps(cluster, "ticker"), lambda step: step[0])]
    assert slots == sorted(set(slots))


@pytest.fixture
def three(cluster):
    cluster.constants["controller.leases.timing.DURATION_SECONDS"] = 3.0
    cluster.settings["network-latency-ms"] = 30
    cluster.ready(3).install("work", "1", PROGRAM.format(root=str(cluster.root)))
    return cluster


@pytest.mark.slow
def test_jobs_and_commands_work_despite_a_frozen_and_a_stopped_controller(three):
    first = runner(three, "steady")
    three.ask("move-job", "ticker", "--to", first)
    runner(three, "ticker")

    three.freeze(first)
    second = runner(three, "steady", other_than=first)
    runner(three, "ticker", other_than=first)
    three.signal(first, signal.SIGCONT)
    three.wait(lambda: three.role_counts(first) == (3, 0, 0) and three.serving(first), "it is back")
    assert three.terminate(second) == 0
    third = runner(three, "steady", other_than=second)

    other = 3 - second - third
    # `move-job` picks its target from the last poll of the peers, which may precede the stop.
    three.wait(lambda: responding(three, on=third) == {third, other}, "the stop is noticed")
    assert three.ask("move-job", "steady", on=third)["jobs"][0]["holder"] == str(other)
    assert runner(three, "steady") == other
    assert three.ask("pause-job", "steady", on=third)["jobs"][0]["state"] == "paused"
    assert not job_files.is_alive(steps(three, "steady")[-1][0])
    assert "is paused" in three.hactl("run-job", "steady", on=third).stderr
    three.ask("resume-job", "steady", on=third)
    runner(three, "steady")
    assert three.ask("remove-workers", "work", on=third)["installed"] == []
    three.wait(lambda: not job_files.is_alive(steps(three, "steady")[-1][0]), "the removed job has stopped", 15)
    assert_one_process_at_a_time_and_no_slot_twice(three)
    assert "Traceback" not in (three.root / f"{first}.log").read_text()


@pytest.mark.long
def test_run_on_a_killed_controller_is_interrupted_and_a_failing_job_moves(three):
    first = runner(three, "ticker")
    three.kill(first)
    other = runner(three, "ticker", other_than=first)

    assert next(step[3] for step in steps(three, "ticker") if int(step[1]) != first) == "interrupted"
    three.wait(lambda: f"job ticker was interrupted on controller {first}" in three.history(other), "the history")
    lost = three.ask("job-runs", "ticker", "--outcome", "interrupted", on=other)["runs"][-1]
    assert lost["controller"] == str(first)
    assert has_facts(lost["reason"], "stopped", "lease")

    three.start(first)
    three.wait(lambda: three.serving(first), "it is back")
    cut = {bad := runner(three, "steady"), (bad + 1) % 3}
    for n in cut:
        (three.root / f"cut-{n}").touch()
    three.wait(lambda: int(steps(three, "steady")[-1][1]) not in cut, "it has found the controller on which it works")
    assert "job steady failed on controller" in three.status(bad)["cluster"]["problem"]
    three.wait(lambda: three.status(bad)["cluster"]["health"] == "healthy", "it has recovered", 90)
    assert_one_process_at_a_time_and_no_slot_twice(three)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])
def test_status_and_log_name_a_job_that_holds_a_write_lock(cluster, count):
    program = """
        @job(schema="CREATE TABLE t (x)")
        def hoarder(run):
            with run.db.transaction():
                run.db.execute("INSERT INTO t VALUES ('secret')")
                os.kill(os.getpid(), signal.SIGSTOP)
    """
    cluster.ready(count).install("work", "1", program)

    cluster.wait(lambda: all(cluster.status(n)["write-locks"] for n in range(count)), "all show the lock")

    locks = [cluster.status(n)["write-locks"][0] for n in range(count)]
    assert {lock["job"] for lock in locks} == {"hoarder"}
    assert "State:\tT" in Path(f"/proc/{locks[0]['pid']}/status").read_text()
    log = cluster.root / f"{locks[0]['member']}.log"
    cluster.wait(lambda: has_facts(log.read_text(), "of job hoarder", "INSERT INTO t VALUES (?)"), "the warning")
    assert "secret'" not in log.read_text()
