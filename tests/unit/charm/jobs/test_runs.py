"""Hooks and actions during a scheduled run. Refreshes are covered in tests/unit/charm/refresh."""

import pytest

import workload
from db_cluster import UnitBag
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, relation, state
from jobs import runs
from removal import handover

REASON = "waiting for job export"
STOP = "stop ha-controller.service"


@pytest.fixture
def running(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(runs, "POLL_SECONDS", 0)
    monkeypatch.setattr(handover, "POLL_SECONDS", 0)
    machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    machine.systemd.calls.clear()
    machine.controllerd.serve(members=3)
    machine.controllerd.drain_reasons = [REASON] * 2
    with machine.controllerd:
        yield machine


def test_removed_unit_leaves_the_cluster_after_the_run(running: Machine):
    running.units(1, 2, dying=(0,))

    running.run(running.context.on.stop(), state(None))

    assert [each for each in running.controllerd.requests if "POST" in each] == [*["POST /drain"] * 3, "POST /leave"]
    assert any(REASON in status.message for status in running.context.unit_status_history)


def test_stop_service_waits_for_the_run(running: Machine):
    running.run(running.context.on.action("stop-service"), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert running.context.action_logs == [REASON]
    assert running.controllerd.requests.count("POST /drain") == 3
    assert STOP in running.systemd.calls


def test_service_that_is_stopping_is_not_started_but_a_stop_waits_for_it(running: Machine):
    running.systemd.running = False
    running.controllerd.drain_state = {"reason": REASON, "is-stopping": True}

    workload.ensure_running(restart=False)
    workload.stop()

    assert running.systemd.calls == [STOP]


@pytest.mark.parametrize(
    ("peers", "promise"), [(0, "will first wait"), (1, "may interrupt a job run"), (2, "will first wait")]
)
def test_pre_refresh_check_names_the_scheduled_runs_in_progress(running: Machine, peers: int, promise: str):
    export = {"name": "export", "model": "prod", "schedule": "@daily UTC", "state": "running", "holder": "0"}
    running.controllerd.jobs = [export, export | {"state": "scheduled"}, export | {"schedule": "always"}]
    bag = UnitBag(code="c", serves_with="c")
    running.units(*range(peers + 1))
    given = state(relation(FOUNDED, bag, **{f"unit{n + 1}": bag for n in range(peers)}))

    running.run(running.context.on.action("pre-refresh-check"), given)

    assert running.context.action_results["runs-in-progress"] == f"job export of model prod on {APP}/0"
    assert promise in running.context.action_results["result"]


def test_the_runs_in_progress_are_unknown_without_a_response(machine: Machine):
    assert runs.describe_in_progress({}).startswith("unknown: ")
