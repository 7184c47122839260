"""What the charm does for jobs: their settings, secrets and proxy, and their actions."""

import dataclasses
import json
import stat

import msgspec
import pytest
from ops import testing

import paths
import workload
from controller.scheduler.listing import RunStatus
from controller.unit import charm_settings
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, relation, state
from jobs import settings
from message_facts import has_facts, with_facts
from samples import wheel_files

PROXY = "http://proxy.invalid:3128"
TOKEN = "s3cr3t-of-census"


def configured(text: str = "", secret: testing.Secret | None = None, *, is_granted: bool = True) -> testing.State:
    config = {"job-settings": text} | ({"job-secrets": secret.id} if secret else {})
    before = state(relation(), "10.0.0.4/24", config=config)
    return dataclasses.replace(before, secrets={secret} if secret and is_granted else set())


def test_values_stay_as_they_were_typed():
    text = 'census: {on: no, mode: 010, version: 1.10, at: 03:30, none: null, empty: , face: "\\ud83d\\ude00"}\nidle:'

    typed = {"on": "no", "mode": "010", "version": "1.10", "at": "03:30", "none": "null", "empty": "", "face": "😀"}
    assert settings.parse(text) == {"census": typed, "idle": {}}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("census: {url: hidden", "is not valid YAML on line 1"),
        ("census.url=hidden", "its value is not a mapping"),
        ("census: [hidden]", "job census is not a mapping"),
        ("census: {urls: [hidden]}", with_facts("urls", "census", "list", "quotes")),
        ("census: &a {url: *a}", "nested too deeply"),
        pytest.param("census: {url: hidden}" + " " * (1 << 20), "longer than 1 MiB", id="long"),
        pytest.param(
            f"a: &a {{url: {'hidden' * 1000}}}" + "".join(f"\nb{n}: *a" for n in range(500)), "aliases", id="aliases"
        ),
        ("census: {url: hidden, url: b}", "job census contains url twice"),
        ('census: {url: "hidden\\ud83d"}', with_facts("url", "census", "escape")),
    ],
)
def test_bad_settings_are_refused_without_their_values(text: str, problem: str):
    with pytest.raises(settings.Invalid, match=problem) as refused:
        settings.parse(text)

    assert "hidden" not in str(refused.value)


def test_secret_in_utf8_is_unchanged():
    assert settings.secret_text("census-token", "äöword") == "äöword"


@pytest.mark.parametrize(
    ("text", "encoding"), [("äöword", "cp1252"), (TOKEN, "utf-16"), (TOKEN, "utf-16-le"), (TOKEN, "utf-16-be")]
)
def test_secret_in_another_encoding_is_refused(text: str, encoding: str):
    with pytest.raises(settings.Invalid, match=with_facts("census-token", "save its file as UTF-8")):
        settings.secret_text("census-token", text.encode(encoding).decode(errors="replace"))


def test_the_proxy_comes_from_the_new_keys_of_the_model_or_else_from_the_old_ones():
    old = {"HTTP_PROXY": "old", "NO_PROXY": "a", "JUJU_CHARM_NO_PROXY": "b", "JUJU_CHARM_HTTP_PROXY": ""}

    assert settings.proxy(old) == {"http_proxy": "old", "HTTP_PROXY": "old", "no_proxy": "a", "NO_PROXY": "a"}
    new = settings.proxy(old | {"JUJU_CHARM_HTTPS_PROXY": PROXY})
    assert new == {"https_proxy": PROXY, "HTTPS_PROXY": PROXY, "no_proxy": "b", "NO_PROXY": "b"}
    assert settings.proxy({"JUJU_CHARM_NO_PROXY": "localhost"}) == {}


def test_the_values_are_written_before_controllerd_starts(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("JUJU_CHARM_HTTPS_PROXY", PROXY)

    machine.run(machine.context.on.install(), configured("census: {limit: 5}", testing.Secret({"census-token": TOKEN})))

    found = charm_settings.read(machine.state_dir)
    assert (found.settings, found.secrets) == ({"census": {"limit": "5"}}, {"census-token": TOKEN})
    assert found.proxy["https_proxy"] == PROXY
    assert stat.S_IMODE((machine.state_dir / charm_settings.FILE_NAME).stat().st_mode) == 0o600
    assert not machine.systemd.running


def test_a_changed_secret_is_written_immediately_and_nowhere_else(machine: Machine):
    secret = testing.Secret({"census-token": "old"}, latest_content={"census-token": TOKEN})

    after = machine.run(machine.context.on.secret_changed(secret), configured(secret=secret))

    assert [name for name, text in machine.content().items() if TOKEN in text] == ["state/job-settings.json"]
    assert TOKEN not in repr((machine.context.juju_log, after.unit_status, after.relations))


def test_bad_options_block_the_unit_and_keep_the_previous_values(machine: Machine):
    secret, changed = testing.Secret({"census-token": TOKEN}), machine.context.on.config_changed()
    machine.run(changed, configured("census: {limit: 5}", secret))
    before = charm_settings.read(machine.state_dir)

    status = machine.run(changed, configured("census: 6", secret, is_granted=False)).unit_status

    assert status.name == "blocked"
    assert "option job-settings: job census is not a mapping" in status.message
    assert f"juju grant-secret {secret.id} {APP}" in status.message
    assert has_facts(status.message, "old secrets", f"juju config {APP} --reset job-secrets")
    assert charm_settings.read(machine.state_dir) == before


def test_resetting_the_options_removes_their_values(machine: Machine):
    changed = machine.context.on.config_changed()
    machine.run(changed, configured("census: {limit: 5}", testing.Secret({"census-token": TOKEN})))

    machine.run(changed, configured())

    assert charm_settings.read(machine.state_dir) == charm_settings.CharmSettings()


def test_a_damaged_settings_file_is_written_again(machine: Machine):
    (machine.state_dir / charm_settings.FILE_NAME).write_text("{")

    machine.run(machine.context.on.config_changed(), configured("census: {mode: full}"))

    assert charm_settings.read(machine.state_dir).settings == {"census": {"mode": "full"}}


def test_a_removed_unit_leaves_no_secret(machine: Machine):
    machine.run(machine.context.on.install(), configured(secret=testing.Secret({"census-token": TOKEN})))

    workload.remove()

    assert not [name for name, text in machine.content().items() if TOKEN in text]


# Actions. tests/integration/test_jobs.py runs them with the real hactl.

CENSUS = {
    **dict.fromkeys(("model", "reason", "running-since", "last-failure", "last-error", "next-run"), ""),
    "name": "census",
    "schedule": "every 5 s",
    "state": "running",
    "holder": "7",
    "last-success": "noon",
}


def act(machine: Machine, action: str, jobs: list[dict], key: str = "jobs", **params: object) -> list[str]:
    """Run an action while a refresh is pending, with a hactl that lists `jobs`. Return hactl's arguments."""
    answer, asked = machine.root / "answer", machine.root / "asked"
    answer.write_text(json.dumps({key: jobs, "installed": [], "controllers": {}, "rejected": None}))
    paths.HACTL.parent.mkdir(exist_ok=True)
    paths.HACTL.write_text(f'#!/bin/sh\necho "$@" >{asked}\ncat {answer}\n')
    paths.HACTL.chmod(0o755)
    (machine.state_dir / workload.RESTART_DUE).touch()
    app = dataclasses.replace(FOUNDED, units={"0": f"{APP}/0", "7": f"{APP}/1"})
    machine.run(machine.context.on.action(action, params=params), state(relation(app, OWN), "10.0.0.4/24"))
    return asked.read_text().split()


@pytest.mark.parametrize(
    ("action", "params", "words"),
    [
        ("list-jobs", {}, "jobs --format json --"),
        ("pause-job", {"name": "census"}, "pause-job --format json -- census"),
        ("resume-job", {"name": "--help"}, "resume-job --format json -- --help"),
        ("run-job", {"name": "census", "model": "prod"}, "run-job --model=prod --format json -- census"),
        ("move-job", {"name": "census", "to": f"{APP}/1"}, "move-job --to=7 --format json -- census"),
    ],
)
def test_actions_call_hactl_and_show_unit_names(machine: Machine, action: str, params: dict[str, str], words: str):
    assert act(machine, action, [CENSUS], **params) == words.split()

    line = f"census (every 5 s): running; holder: {APP}/1; last success: noon"
    assert machine.context.action_results["jobs"] == line


@pytest.mark.parametrize(
    ("action", "params", "words"),
    [
        ("list-job-runs", {"outcome": "failed"}, "job-runs --outcome=failed --limit=20"),
        ("run-job", {"slot": "3:00", "wait": True, "force": True}, "run-job --slot=3:00 --force --wait --timeout=600"),
    ],
)
def test_runs_are_shown_with_their_unit_and_output(machine: Machine, action: str, params: dict, words: str):
    runs = [
        RunStatus("census", "", "skipped", "4:00", "6:00", reason="paused"),
        RunStatus("census", "", "succeeded", "3:00", ended="3:01", attempt=2, controller="7", output="007"),
    ]

    asked = act(machine, action, msgspec.to_builtins(runs), "runs", name="census", **params)

    assert asked == f"{words} --format json -- census".split()
    assert machine.context.action_results["output"] == "007"
    assert machine.context.action_results["runs"].splitlines() == [
        "4:00 to 6:00: skipped; reason: paused",
        f"3:00: succeeded; attempt: 2; unit: {APP}/1; ended: 3:01",
    ]


def test_move_job_to_an_unknown_unit_names_the_units(machine: Machine):
    with pytest.raises(testing.ActionFailed, match=f"{APP}/7 is not a unit .* one of {APP}/0, {APP}/1"):
        act(machine, "move-job", [], name="census", to=f"{APP}/7")


def test_many_failing_jobs_fit_into_the_results(machine: Machine):
    act(machine, "list-jobs", [CENSUS | {"model": f"m{n}", "last-error": "x" * 500} for n in range(1000)])

    found = machine.context.action_results
    assert len(json.loads(found["json"])) + int(found["not-shown"]) == 1000
    assert max(map(len, found.values())) < 128 * 1024


def test_during_a_refresh_only_packages_with_jobs_are_installed_and_removed(machine: Machine):
    points = {"tally-1.dist-info/entry_points.txt": "[ha_controller.jobs]\ntally = tally:tally\n"}
    with_jobs, with_manifolds = wheel_files.wheel(machine.root, "tally", "1", points), wheel_files.census(machine.root)
    census = {"name": "census", "version": "1", "sha256": "00", "size": 1}
    machine.controllerd.rollout = {"installed": {"wheels": [census]}}

    with machine.controllerd:
        assert act(machine, "install-workers", [], file=str(with_jobs))[0] == "install-workers"
        assert act(machine, "remove-workers", [], names="tally")[0] == "remove-workers"
        with pytest.raises(testing.ActionFailed, match="a refresh is pending"):
            act(machine, "install-workers", [], file=str(with_manifolds))
        with pytest.raises(testing.ActionFailed, match="a refresh is pending"):
            act(machine, "remove-workers", [], names="tally Census")


@pytest.mark.parametrize(
    ("file", "reason"), [("census.whl", "absolute path"), (__file__, "not a wheel")], ids=["path", "text"]
)
def test_install_workers_refuses_a_bad_file(machine: Machine, file: str, reason: str):
    with pytest.raises(testing.ActionFailed, match=reason):
        act(machine, "install-workers", [], file=file)


@pytest.mark.parametrize(
    ("action", "script", "reason"),
    [("list-jobs", "echo 'hactl: no quorum' >&2; exit 4", "no quorum"), ("list-workers", "echo {", "cannot parse")],
)
def test_an_action_fails_with_the_reason_if_hactl_fails(machine: Machine, action: str, script: str, reason: str):
    paths.HACTL.parent.mkdir()
    paths.HACTL.write_text(f"#!/bin/sh\n{script}\n")
    paths.HACTL.chmod(0o755)

    with pytest.raises(testing.ActionFailed, match=reason):
        machine.run(machine.context.on.action(action), state(None))
