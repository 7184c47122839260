"""The `juju` program: its arguments, its requests to the daemon and its exit status. These tests start no run."""

import io
import json
from pathlib import Path

import pytest

from localjuju.client import ClientError
from localjuju.juju_command import options
from localjuju.juju_command.__main__ import main
from localjuju.storages import POOLS

UNIT = {"machine": "0", "workload-status": {"current": "active"}}
TASK = {"id": "7", "unit": "app/0", "status": "completed", "results": {"return-code": 0}, "log": [], "log-times": []}


class FakeModels:
    """A controller with two models. It records their requests, and responds from `answers`."""

    def __init__(self):
        self.asked = []
        self.answers = {}

    def __call__(self):
        return self

    def client(self, name):
        if name not in ("controller", "test"):
            raise ClientError(f"model {name} not found")
        self.name = name
        return self

    def status(self):
        return {"applications": {"app": {"units": {"app/0": UNIT, "app/1": UNIT}}}}

    def call(self, verb, *, deadline_seconds=30, **params):
        self.asked.append((verb, params))
        answer = self.answers.get(verb, {})
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.fixture
def juju(monkeypatch, capsys):
    models = FakeModels()
    monkeypatch.setattr(options, "Models", models)
    monkeypatch.delenv("JUJU_MODEL", raising=False)
    monkeypatch.delenv("JUJU_DATA", raising=False)

    def run(line, stdin=""):
        monkeypatch.setattr("sys.stdin", io.StringIO(stdin))
        code = main(line.split())
        said = capsys.readouterr()
        return code, said.out, said.err

    run.models = models
    return run


@pytest.mark.parametrize(
    ("answer", "removed"), [("y\n", True), ("yes\n", True), ("n\n", False), ("\n", False), ("", False)]
)
def test_remove_unit_prompts_and_defaults_to_no(juju, answer, removed):
    code, out, err = juju("remove-unit app/0", stdin=answer)

    assert "will remove unit app/0" in out
    assert "Continue [y/N]?" in out
    assert (code, [verb for verb, _ in juju.models.asked]) == ((0, ["remove-unit"]) if removed else (1, []))
    assert removed or "unit removal: aborted" in err


def test_storage_options_reach_the_daemon(juju):
    assert juju("add-unit app --attach-storage data/0,logs/1")[0] == 0
    assert juju("attach-storage app/0 data/2")[0] == 0
    assert juju("refresh app --path . --storage data=lxd,10G")[0] == 0

    attached = {"app": "app", "units": 1, "attach_storage": ["data/0", "logs/1"], "extra_address": []}
    refreshed = {"app": "app", "path": str(Path.cwd()), "storage": {"data": "lxd,10G"}}
    assert juju.models.asked == [
        ("add-unit", attached),
        ("attach-storage", {"unit": "app/0", "ids": ["data/2"]}),
        ("refresh", refreshed),
    ]


def test_storage_pools_lists_all_pools(juju):
    assert juju("storage-pools")[1].split() == ["Name", "Provider", "Attributes", "lxd", "lxd", "rootfs", "rootfs"]
    assert json.loads(juju("storage-pools --format json")[1]).keys() == set(POOLS)


def test_integrate_and_remove_relation_reach_the_daemon(juju):
    ends = {"first": "blog:db", "second": "mysql"}

    assert juju("integrate blog:db mysql")[0] == juju("remove-relation blog:db mysql")[0] == 0
    assert juju.models.asked == [("integrate", ends), ("remove-relation", ends)]


def test_remove_unit_does_not_ask_with_no_prompt(juju):
    assert juju("remove-unit --no-prompt app/0 app/1 --force --no-wait")[0] == 0

    how = {"force": True, "no_wait": True, "destroy_storage": False}
    assert juju.models.asked == [("remove-unit", {"units": ["app/0", "app/1"], **how})]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("frobnicate", "does not support `juju frobnicate`"),
        ("status --frobnicate", "--frobnicate"),
        ("remove-unit --no-prompt app", "invalid unit name"),
        ("remove-unit --no-prompt app/0 --no-wait", "--no-wait without --force"),
        ("deploy ./app --to 3", "does not support juju deploy --to"),
        ("config app =red", "key=value"),
        ("exec hostname", "must specify a target"),
        ("run app/0", "no action specified"),
        ("run --wait soon app/0 act", "invalid duration"),
        ("scp app/0:x", "at least two arguments required"),
    ],
)
def test_usage_error_exits_with_2_and_changes_nothing(juju, line, reason):
    code, _, err = juju(line)

    assert (code, juju.models.asked) == (2, [])
    assert err.startswith("ERROR ") and reason in err


def test_deploy_refuses_a_charmhub_name(juju):
    code, _, err = juju("deploy postgresql")

    assert code == 1
    assert '"./postgresql"' in err


@pytest.mark.parametrize(
    ("reference", "environment", "chosen"),
    [
        ("", "", "controller"),
        ("test", "", "test"),
        ("localjuju:admin/test", "controller", "test"),
        ("", "localjuju:test", "test"),
        ("elsewhere:test", "", None),
        ("nowhere", "", None),
    ],
)
def test_model_option_and_juju_model_choose_the_model(juju, monkeypatch, reference, environment, chosen):
    monkeypatch.setenv("JUJU_MODEL", environment)

    code, _, err = juju(f"status --model={reference} --format json")

    assert (code, "not found" in err) == ((0, False) if chosen else (1, True))
    assert chosen is None or juju.models.name == chosen


def test_switch_stores_the_current_model_in_models_yaml(juju, monkeypatch, tmp_path):
    (tmp_path / "models.yaml").write_text("controllers: {localjuju: {models: {x: {uuid: u}}}}\n")
    monkeypatch.setenv("JUJU_DATA", str(tmp_path))

    assert juju("switch test") == (0, "localjuju:admin/test\n", "")
    assert "current-model: admin/test" in (tmp_path / "models.yaml").read_text()
    assert "uuid: u" in (tmp_path / "models.yaml").read_text()
    juju("status --format json")
    assert juju.models.name == "test"


@pytest.mark.parametrize(
    ("changes", "code", "said"),
    [
        ({}, 0, ""),
        ({"status": "failed", "message": "as always"}, 0, ""),  # The charm called action-fail and exited with 0.
        ({"results": {"return-code": 3}}, 1, 'the following task failed:\n - id "7" with return code 3'),
        ({"status": "running"}, 1, "timed out waiting for results from: unit app/0"),
    ],
)
def test_run_fails_only_on_return_code_or_timeout(juju, changes, code, said):
    juju.models.answers["run"] = {"app/0": TASK | changes}

    ended, out, err = juju("run --format json app/0 act deep.er=1 text=yes")

    assert (ended, said in err) == (code, True)
    assert changes.get("status") == "running" or json.loads(out)["app/0"]["id"] == "7"
    assert juju.models.asked[0][1]["params"] == {"deep": {"er": 1}, "text": True}, "Juju reads them as YAML"


def test_run_of_an_unscheduled_action_exits_with_0(juju):
    juju.models.answers["run"] = ClientError('action "nope" not defined')

    code, out, err = juju("run --format json app/0 nope")

    assert (code, out) == (0, "")
    assert "failed to schedule any tasks:" in err and "not defined" in err


def test_exec_quotes_a_command_of_several_words(juju):
    juju.models.answers["exec"] = {"app/0": TASK}

    juju("exec --unit app/0 --wait 1m30s -- ls -l $HOME")

    assert juju.models.asked == [("exec", {"unit": "app/0", "command": "ls -l '$HOME'", "wait_seconds": 90})]


@pytest.mark.parametrize(("seconds", "text"), [(600, "10m"), (3600, "1h"), (90, "90s"), (0.5, "0.5s"), (0, "0s")])
def test_duration_round_trips(seconds, text):
    assert options.as_duration(seconds) == text
    assert options.duration(text) == seconds
