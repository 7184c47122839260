"""Actions, options, relations and a refresh, as the manual describes them. The tests share three units."""

import json
from pathlib import Path

import charm_files
import jubilant
import pytest
from deployment import APP, WAIT_SECONDS, Deployment, until
from machines import ON_LOCALJUJU

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _no_row_is_lost(three_units: Deployment):
    yield
    three_units.settle(3)
    three_units.check_rows()


def test_a_user_is_added_disabled_enabled_and_removed(three_units: Deployment):
    disabled_flags = []
    for action in ("add-user", "disable-user", "enable-user", "remove-user"):
        three_units.action(f"{APP}/1", action, user="ann")
        users = json.loads(three_units.action(f"{APP}/2", "list-users")["json"])
        disabled_flags.append([user["state"] == "disabled" for user in users if user["name"] == "ann"])

    assert disabled_flags == [[False], [True], [False], []]
    assert three_units.on(f"{APP}/1", "cat", three_units.action(f"{APP}/1", "get-client-config")["file"])


def test_hactl_runs_through_juju_exec(three_units: Deployment):
    assert "may lose 1" in three_units.juju.exec("hactl status", unit=f"{APP}/0").stdout
    assert three_units.juju.exec("hactl --help", unit=f"{APP}/0").stdout.startswith("Usage: hactl ")


def test_expose_opens_only_the_api(three_units: Deployment):
    three_units.juju.cli("expose", APP)

    app = three_units.juju.status().apps[APP]
    assert app.exposed
    assert [unit.open_ports for unit in app.units.values()] == [["17070/tcp"]] * 3


def test_a_switchover_shows_in_the_status(three_units: Deployment):
    old = f"{APP}/{three_units.action(f'{APP}/0', 'get-cluster')['leader']}"

    three_units.action(old, "switchover")

    def another_leads(units) -> bool:
        leaders = [name for name, unit in units.items() if unit.workload_status.message.startswith("leader")]
        return len(leaders) == 1 and leaders != [old]

    three_units.wait("one other leader", another_leads)


def test_an_option_restarts_every_unit(three_units: Deployment):
    before = three_units.started_at()

    three_units.juju.config(APP, {"log-level": "warning"})

    three_units.wait_for_restarts(before)


def test_rotate_certificates_replaces_the_certificate_of_every_unit(three_units: Deployment):
    def certificates() -> set[str]:
        return {three_units.on(unit, "cat", "/var/lib/ha-controller/tls/cert.pem") for unit in three_units.units()}

    before = certificates()

    three_units.action(f"{APP}/leader", "rotate-certificates")

    until("three new certificates", lambda: len(certificates() - before) == 3)


def test_a_restore_brings_back_the_rows_of_the_backup_and_no_later_one(three_units: Deployment):
    unit = f"{APP}/0"
    three_units.stop_writing()
    three_units.action(unit, "create-backup")
    (backup,) = json.loads(three_units.action(unit, "list-backups")["json"])
    three_units.hactl(unit, "sql", "--write", "--yes", "INSERT INTO acknowledged VALUES ('later')")

    three_units.action(unit, "restore-backup", file=backup["file"], apply=unit)

    three_units.settle(3)
    three_units.resume_writing()
    assert "later" not in three_units.rows(unit)


def counts_models(juju: jubilant.Juju, unit: str) -> bool:
    try:
        return juju.run(unit, "count-models", wait=WAIT_SECONDS).results["models"] == "1"
    except (jubilant.TaskError, jubilant.CLIError, ValueError):  # The unit has no login, or no charm yet.
        return False


def test_a_related_application_logs_in_and_loses_its_user_with_the_relation(three_units: Deployment, tmp_path: Path):
    juju = three_units.juju
    juju.deploy(charm_files.model_count(three_units.charm, tmp_path), "near")

    juju.integrate("near", f"{APP}:controller")
    until("a login", lambda: counts_models(juju, "near/0"))
    juju.remove_relation("near", APP)

    until("the user is gone", lambda: "near-" not in three_units.hactl(f"{APP}/0", "users"))
    juju.remove_application("near")


@pytest.mark.skipif(ON_LOCALJUJU, reason="localjuju has no cross-model relations")
def test_an_application_of_another_model_logs_in(three_units: Deployment, other_model: jubilant.Juju, tmp_path: Path):
    model = three_units.juju.show_model().short_name
    other_model.deploy(charm_files.model_count(three_units.charm, tmp_path), "far")

    three_units.juju.cli("offer", f"{model}.{APP}:controller", "ha", include_model=False)
    other_model.integrate("far", f"{model}.ha")

    until("a login", lambda: counts_models(other_model, "far/0"))


def test_a_refresh_pauses_after_the_first_unit_and_resumes(three_units: Deployment, tmp_path: Path):
    before = three_units.started_at()
    three_units.action(f"{APP}/leader", "pre-refresh-check")
    three_units.juju.config(APP, {"pause-after-unit-refresh": "first"})
    three_units.settle(3)

    three_units.juju.refresh(APP, path=charm_files.newer(three_units.charm, tmp_path))
    until("a pause", lambda: "paused" in three_units.message(f"{APP}/1"))
    assert {unit for unit, _ in three_units.started_at() - before} == {f"{APP}/0"}
    three_units.action(f"{APP}/1", "resume-refresh")

    three_units.wait_for_restarts(before)
