"""The output of `hactl status` and `hactl history` for a real cluster."""

import pytest

import dbaccessor
from clusters import hactl
from clusters.loopback import Cluster
from controller.unit import hold

FAILING = """
from controller.engine import Manifold
from controller.leases import is_responsible

class Worker:
    async def run(self):
        raise OSError("no cloud")

def manifolds(model):
    return {"failing": is_responsible()(Manifold(lambda get: Worker()))}
"""


def story(cluster: Cluster, n: int) -> list[str]:
    done = hactl.run(cluster.state_dir(n), "history")
    return [" ".join(line.split()[3:]) for line in done.stdout.splitlines()[1:]]


@pytest.mark.slow
@pytest.mark.long
def test_status_and_history_follow_a_switchover_a_restart_and_a_forced_reconfiguration(cluster: Cluster):
    cluster.settings["units"] = {str(n): f"app/{n + 5}" for n in range(3)}
    cluster.form(1)
    cluster.wait(lambda: "cluster leader controller 0 leads" in story(cluster, 0), "the first event")
    cluster.configure(range(3))
    cluster.start(1, 2)
    cluster.settled(3)
    members = cluster.status(1)["cluster"]["members"]
    assert [(m["unit"], m["version"], m["lag"] is None) for m in members] == [
        (f"app/{n + 5}", dbaccessor.__version__, False) for n in range(3)
    ]

    assert "choose one of app/5, app/6, app/7" in hactl.run(cluster.state_dir(1), "switchover", "app/0").stderr
    assert hactl.ask(cluster.state_dir(1), "switchover", "app/7") == {"result": "controller 2 is now the leader"}
    cluster.wait(lambda: "cluster leader controller 2 leads, after controller 0" in story(cluster, 0), "the leader")
    hactl.ask(cluster.state_dir(0), "sql", "--write", "--yes", "CREATE TABLE t (n DEFAULT 'hunter2')")

    for file, said, advice in (
        (hold.RESTART_DUE, "app/6 is restarting", ""),
        (hold.FILE_NAME, "app/6 is stopped on purpose", "to start it: juju run app/6 start-service"),
    ):
        (cluster.state_dir(1) / file).touch()
        cluster.terminate(1)
        cluster.wait(lambda: cluster.status(0)["cluster"]["problem"], "it is missed")
        assert [cluster.status(0)["cluster"][key] for key in ("problem", "advice")] == [said, advice]
        (cluster.state_dir(1) / file).unlink()
        cluster.start(1)
        cluster.wait(lambda: cluster.status(0)["cluster"]["health"] == "healthy", "it is back")

    cluster.kill(1, 2)
    cluster.configure([0], departed=["1", "2"])
    cluster.wait(lambda: "cluster member controller 2 was dropped" in story(cluster, 0), "the new epoch")
    told = "\n".join(story(cluster, 0))
    for event in (
        "member controller 1 joined",
        "member controller 2 joined",
        "leader switchover: controller 2 is now the leader",
        "sql in controller: CREATE TABLE t (n DEFAULT ?)",
        "epoch epoch 2 began: forced reconfiguration to controller 0 alone",
    ):
        assert told.count(event) == 1, told
    assert not [log.name for log in cluster.root.glob("*.log") if "hunter2" in log.read_text()]


@pytest.mark.long
def test_a_failing_worker_degrades_the_status_on_every_controller(cluster: Cluster, installed):
    installed("failing", FAILING, ("ha_controller.model_manifolds", "manifolds"))
    cluster.form(2)

    cluster.wait(lambda: hactl.run(cluster.state_dir(1), "status").returncode == 3, "degraded")

    problem = "worker failing of model controller keeps failing: OSError: no cloud"
    cluster.wait(lambda: all(problem in cluster.status(n)["cluster"]["problem"] for n in (0, 1)), problem)
    assert sorted(cluster.status(n)["headline"]["controller"]["level"] for n in (0, 1)) == ["active", "blocked"]


@pytest.mark.long
def test_code_that_is_too_old_for_a_database_never_becomes_ready(cluster: Cluster):
    cluster.form(1)
    cluster.wait(lambda: cluster.status(0)["workers"]["ready"], "ready")
    hactl.ask(cluster.state_dir(0), "sql", "--write", "--yes", "UPDATE namespace_list SET needs = 999")
    cluster.terminate(0)
    cluster.start(0)

    cluster.wait(lambda: "requires version 999" in str(cluster.status(0).get("workers")), "the problem")

    assert not cluster.status(0)["workers"]["ready"]
    assert hactl.run(cluster.state_dir(0), "status").returncode == 3


@pytest.mark.long
def test_a_model_whose_lease_cannot_be_claimed_is_reported(cluster: Cluster):
    cluster.constants["controller.controllerd.health._VACANT_SECONDS"] = 2.0
    cluster.form(1)
    cluster.wait(lambda: cluster.status(0)["workers"]["ready"], "ready")
    refuse = "CREATE TRIGGER refuse BEFORE INSERT ON lease BEGIN SELECT RAISE(ABORT, 'no'); END"
    hactl.ask(cluster.state_dir(0), "sql", "--namespace", "leases", "--write", "--yes", refuse)

    hactl.ask(cluster.state_dir(0), "add-model", "orphan")

    cluster.wait(lambda: "no controller is responsible for model orphan" in str(cluster.status(0)), "the problem")
    assert hactl.run(cluster.state_dir(0), "status").returncode == 3
