"""The `localjuju` program: its commands and options, and how it differs from `juju`. These tests start no run."""

import json
import os
from pathlib import Path

import pytest
import yaml

from localjuju import as_juju, cli, home
from localjuju.client import Client, ClientError
from localjuju.juju_command import options

HERE = str(Path.cwd())
TASK = {"id": "7", "status": "completed", "results": {"said": "hi"}, "log": ["working"], "log-times": [0]}
NO_EXTRAS = {"attach_storage": [], "extra_address": []}


class FakeRun:
    """Records the requests of all clients, and responds from `answers`."""

    def __init__(self, capsys):
        self.asked = []
        self.is_running = True
        self.answers = {
            "deploy": {"application": "app", "units": ["app/0"]},
            "add-unit": {"units": ["app/1"]},
            "add-address": {"interface": "eth1", "address": "10.9.0.1/24", "space": "alpha"},
            "kill": {"killed": ["a.service"]},
            "debug-log": {"lines": [], "last": 0},
            "run": {"app/0": TASK},
            "cloud-log": [{"event": "start"}],
            "model-config": {"hook-timeout": 300.0},
            "config": {"settings": {"colour": {"value": "red"}}},
            "show-unit": {"app/0": {"leader": True}},
        }
        self._capsys = capsys

    def call(self, verb, *, deadline_seconds=30, **params):
        self.asked.append((verb, params))
        answer = self.answers.get(verb, {})
        if isinstance(answer, Exception):
            raise answer
        return answer

    def type(self, line):
        return cli.main(line.split()), *self._capsys.readouterr()


@pytest.fixture
def run(monkeypatch, capsys, tmp_path):
    fake = FakeRun(capsys)
    monkeypatch.setenv("LOCALJUJU_HOME", str(tmp_path))
    monkeypatch.setenv("JUJU_MODEL", "elsewhere:ignored")
    monkeypatch.setattr(home.Home, "is_locked", lambda _: fake.is_running)
    monkeypatch.setattr(Client, "call", fake.call)
    monkeypatch.setattr(Client, "status", lambda _: {"applications": {"app": {"units": {"app/0": {}}}}})
    monkeypatch.setattr(Client, "bootstrap", lambda _, **params: fake.call("bootstrap", **params))
    monkeypatch.setattr(Client, "on_unit", lambda _, unit, argv: [unit, *argv])
    monkeypatch.setattr(Client, "inside", lambda _, argv: argv)
    monkeypatch.setattr(options, "replace_process", lambda argv: fake.call("execvp", argv=argv))
    return fake


@pytest.mark.parametrize(
    ("line", "verb", "params"),
    [
        (
            "bootstrap --die-with 7 --update-status-interval 1.5 --lease-seconds 2 --keep-logs d --preload a,b",
            "bootstrap",
            {"die_with": 7, "update_status_interval": 1.5, "lease_seconds": 2, "keep_logs": Path("d")}
            | {"preload": ["a", "b"], "cloud": "", "juju_version": "3.6"},
        ),
        (
            "bootstrap --cloud lxd --juju-version 4.0",
            "bootstrap",
            {"die_with": 0, "update_status_interval": 60, "lease_seconds": 3, "keep_logs": None}
            | {"preload": [], "cloud": "lxd", "juju_version": "4.0"},
        ),
        (
            "deploy charm app -n 2 --bind db=x --config a=b --extra-address 10.9.0.0/24 --storage d=lxd,1G",
            "deploy",
            {"path": f"{HERE}/charm", "name": "app", "units": 2, "bind": {"db": "x"}, "config": {"a": "b"}}
            | {"extra_address": ["10.9.0.0/24"], "storage": {"d": "lxd,1G"}, "attach_storage": []},
        ),
        ("refresh app --path charm", "refresh", {"app": "app", "path": f"{HERE}/charm", "storage": {}}),
        ("add-unit app --num-units 2", "add-unit", {"app": "app", "units": 2, **NO_EXTRAS}),
        (
            "remove-unit --force app/leader --no-wait --destroy-storage",
            "remove-unit",
            {"units": ["app/leader"], "force": True, "no_wait": True, "destroy_storage": True},
        ),
        (
            "remove-application app --force --no-wait",
            "remove-application",
            {"app": "app", "force": True, "no_wait": True, "destroy_storage": False},
        ),
        ("bind app x db=y --force", "bind", {"app": "app", "bindings": {"": "x", "db": "y"}, "force": True}),
        ("config app a=b --reset c,d", "config", {"app": "app", "changes": {"a": "b"}, "reset": ["c", "d"]}),
        ("model-config hook-timeout=1", "model-config", {"changes": {"hook-timeout": "1"}, "reset": []}),
        (
            "run app/0 act a=007 --wait 1.5",
            "run",
            {"unit": "app/0", "action": "act", "params": {"a": "007"}, "typed": False, "wait_seconds": 1.5},
        ),
        ("debug-log --include a-b/0 -n 5", "debug-log", {"since": 0, "unit": "a-b/0", "level": "DEBUG", "limit": 5}),
        ("exec --unit app/0 -- ls -l -- x", "execvp", {"argv": ["app/0", "ls", "-l", "--", "x"]}),
        ("exec -u app/0 ls -u --help", "execvp", {"argv": ["app/0", "ls", "-u", "--help"]}),
        ("shell -- ip -m link", "execvp", {"argv": ["env", "-C", HERE, "ip", "-m", "link"]}),
        ("resolve app/0 --no-retry", "resolve", {"unit": "app/0", "retry": False}),
        ("add-space db 10.9.0.0/24", "add-space", {"name": "db", "cidr": "10.9.0.0/24"}),
        ("add-address app/0 10.9.0.0/24", "add-address", {"unit": "app/0", "cidr": "10.9.0.0/24"}),
        ("cut app/0 --from outside --one-way", "cut", {"units": ["app/0"], "other": "outside", "one_way": True}),
        ("heal", "heal", {"units": []}),
        ("cloud log", "cloud-log", {}),
        *(
            (f"{verb} app/0", verb, {"unit": "app/0"})
            for verb in ("update-status", "kill", "pause", "resume", "reboot")
        ),
        *((verb, verb, {}) for verb in ("restart-all", "stop-juju", "start-juju")),
    ],
)
def test_command_sends_its_options_without_prompting(run, line, verb, params):
    assert run.type(line)[0] == 0
    assert run.asked == [(verb, params)]


def test_as_juju_passes_its_options_and_returns_the_exit_status(run, monkeypatch):
    monkeypatch.setattr(as_juju, "run", lambda command, _, *rest: run.asked.append((command, *rest)) or 5)

    assert run.type("as-juju --juju-version 4.0 --preload a,b --cloud lxd -- pytest --cloud x")[0] == 5
    assert run.asked == [(["pytest", "--cloud", "x"], ["a", "b"], "lxd", "4.0")]


def test_home_option_overrides_the_environment(run, tmp_path):
    run.is_running = False

    assert f"starting it in {tmp_path}/other\n" in run.type(f"--home {tmp_path}/other deploy .")[2]
    assert [verb for verb, _ in run.asked] == ["bootstrap", "deploy"]


def test_switch_leaves_the_files_of_a_real_juju_alone(run, monkeypatch, tmp_path):
    monkeypatch.setenv("JUJU_DATA", str(tmp_path))

    assert run.type("switch controller")[0] == 0
    assert os.listdir(tmp_path) == []


@pytest.mark.parametrize(
    ("line", "key"), [("model-config", "hook-timeout"), ("config app", "settings"), ("show-unit app/0", "app/0")]
)
def test_text_format_is_yaml_where_there_is_no_table(run, line, key):
    shape = json.loads(run.type(f"{line} --format json")[1])

    assert shape[key] == run.answers[line.split()[0]][key]
    assert [yaml.safe_load(run.type(f"{line} {form}")[1]) for form in ("", "--format text", "--format yaml")] == [
        shape
    ] * 3


def test_run_prints_the_log_and_the_results(run):
    assert run.type("run app/0 act") == run.type("run app/0 act --format text") == (0, "working\nsaid: hi\n", "")
    assert json.loads(run.type("run app/0 act --format json")[1]) == {"app/0": TASK}


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        ({"app/0": TASK | {"status": "failed", "message": "no"}}, "ERROR Action id 7 failed: no\n"),
        (ClientError("not defined"), "ERROR not defined\n"),
    ],
)
def test_failed_or_refused_action_exits_with_1(run, answer, error):
    run.answers["run"] = answer

    assert run.type("run app/0 act")[::2] == (1, error)


@pytest.mark.parametrize(
    "line", ["frobnicate", "add-unit app -n 0", "config app a b", "exec --unit app/0 --", "cloud x", "kill", "resolve"]
)
def test_wrong_usage_exits_with_2(run, line):
    assert (run.type(line)[0], run.asked) == (2, [])


def test_help_describes_every_command(run):
    lines = [line.split() for line in run.type("--help")[1].splitlines() if line.startswith("  ")]

    assert len(lines) > 60 and all(len(words) > 2 for words in lines)
    for name, *_ in lines:
        with pytest.raises(SystemExit, match="0"):
            run.type(f"{name} --help")
