"""The restore-database action for a job's database."""

import dataclasses
import json
from pathlib import Path

import pytest
from ops import testing

import hactl_process
import paths
from controller.unit import job_databases
from fakes.charm_machine import FOUNDED, OWN, SECRET, relation, state
from message_facts import has_facts

CONFIRMED = {"database": "job-census", "confirm": "job-census"}


class Unit:
    """A unit whose controllerd records each restore, and then sends `response`."""

    def __init__(self, machine):
        self._machine = machine
        self.requests = []
        self.response = 200, {"job": "census", "model": "", "made": "2027-01-08T13:30:05Z"}
        self.has_old_content = True

    def handle(self, body):
        self.requests.append(request := json.loads(body))
        assert Path(request["file"]).exists()
        if self.has_old_content:
            paths.BACKUPS.mkdir(exist_ok=True)
            Path(request["old_copy"]).touch()
        return self.response[0], "application/json", json.dumps(self.response[1]).encode()

    def run(self, action="restore-database", **params):
        follower = dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24"), secrets={SECRET})
        self._machine.run(self._machine.context.on.action(action, params=params), follower)
        return dict(self._machine.context.action_results)

    def refusal(self, **params):
        with pytest.raises(testing.ActionFailed) as failed:
            self.run(**params)
        return failed.value.message


@pytest.fixture
def unit(machine, monkeypatch):
    unit = Unit(machine)
    routes = {**machine.controllerd.databases.routes(), ("POST", "/jobs/restore"): unit.handle}
    monkeypatch.setattr(machine.controllerd.databases, "routes", lambda: routes)
    machine.controllerd.serve()
    with machine.controllerd:
        yield unit


@pytest.mark.parametrize("confirm", ["", "job-other"])
def test_nothing_is_replaced_without_confirmation(unit, confirm):
    refusal = unit.refusal(database="job-census", file=__file__, confirm=confirm)

    assert has_facts(refusal, "pauses", "replaces", "confirm=job-census")
    assert unit.requests == []


def test_results_name_the_old_content_which_can_be_restored_by_name(unit):
    results = unit.run(file=__file__, **CONFIRMED)

    previous = Path(results["previous"])
    assert has_facts(results["done"], "job-census", "2027-01-08T13:30:05Z", "paused")
    assert results["next"].endswith("/0 resume-job name=census\n")
    assert job_databases.is_old_copy(previous, "job-census")
    assert unit.run(file=previous.name, **CONFIRMED)["previous"] != str(previous)
    assert unit.requests[-1]["file"] == str(previous)


def test_next_command_resumes_only_the_restored_model_and_an_empty_database_has_no_old_content(unit):
    unit.response[1]["model"] = "shop"
    unit.has_old_content = False

    results = unit.run(file=__file__, **CONFIRMED)

    assert results["next"].endswith(" resume-job name=census model=shop\n")
    assert "previous" not in results


def test_time_is_read_from_the_data_history(unit, monkeypatch):
    commands = []

    def run_hactl(words, files, _log):
        commands.append(words)
        Path(files[0]).touch()

    monkeypatch.setattr(hactl_process, "run", run_hactl)

    unit.run(at="2027-01-08T14:30:05+01:00", **CONFIRMED)

    assert commands == [["backup", "--namespace=job-census", "--at=2027-01-08T14:30:05+01:00"]]
    assert not Path(unit.requests[0]["file"]).exists()


@pytest.mark.parametrize("has_old_content", [True, False])
def test_failure_names_the_old_content_only_if_it_was_saved(unit, has_old_content):
    unit.response = 409, {"error": "Indefinite", "reason": "the leader was lost"}
    unit.has_old_content = has_old_content

    refusal = unit.refusal(file=__file__, **CONFIRMED)

    assert "the leader was lost" in refusal
    assert (unit.requests[0]["old_copy"] in refusal) == has_old_content
