"""An application's database survives a refresh from 0.5.0, both kinds of restore, a hand-over and a drop."""

import json
import re
from pathlib import Path

import charm_files
import pytest
from deployment import APP, Deployment, until

from samples import releases

pytestmark = pytest.mark.long

LEADER = f"{APP}/leader"


def test_an_application_with_the_released_library_keeps_database_and_credential(deployment: Deployment, tmp_path: Path):
    juju = deployment.juju
    released = charm_files.released(deployment.charm, tmp_path, releases.COMMITS["0.5.0"])
    deployment.deploy(3, released)
    juju.deploy(charm_files.notebook(released, tmp_path), "notes")
    relate(deployment, "notes", "app-notes")
    assert add_note(deployment, "notes", "before") == "before"
    credential = read_credential(deployment)

    # The members will refuse the old client, but the old charm library must keep working.
    notebook = charm_files.notebook(deployment.charm, tmp_path, library_from=released)
    juju.refresh("notes", path=notebook)
    deployment.refresh_with_full_stop()

    until("the leader has recorded the request", lambda: listed(deployment)["app-notes"]["request"] == "notes")
    assert read_credential(deployment) == credential
    assert add_note(deployment, "notes", "after") == "before after"
    assert listed(deployment)["app-notes"]["used-by"] == ["notes"]

    restored = restore_after_a_mistake(deployment)
    rename(deployment, notebook, restored)
    deployment.action(LEADER, "drop-database", database="app-notes", confirm="app-notes")
    assert list(listed(deployment)) == [restored]
    deployment.settle(3)
    deployment.check_rows()


def test_an_application_waits_while_a_full_restore_has_removed_its_database(deployment: Deployment, tmp_path: Path):
    juju, unit = deployment.juju, f"{APP}/0"
    juju.deploy(deployment.charm, APP)
    juju.deploy(charm_files.notebook(deployment.charm, tmp_path), "notes")
    deployment.settle(1)
    older = deployment.action(unit, "create-backup")["file"]
    relate(deployment, "notes", "app-notes")
    add_note(deployment, "notes", "saved")
    newer = deployment.action(unit, "create-backup")["file"]

    deployment.action(unit, "restore-backup", file=older, partial=True, apply=unit)

    until("the status names the database", lambda: "app-notes is missing" in deployment.message(unit))
    until("the application waits", lambda: not juju.status().apps["notes"].is_active)
    assert [row["state"] for row in listed(deployment).values()] == ["missing"]

    deployment.action(unit, "restore-backup", file=newer, apply=unit)

    wait_for(deployment, "notes", "app-notes")
    assert add_note(deployment, "notes", "later") == "saved later"


def restore_after_a_mistake(deployment: Deployment) -> str:
    unit = max(deployment.units())
    backup = deployment.action(unit, "create-backup")["file"]
    add_note(deployment, "notes", "mistake")

    restored = deployment.action(unit, "restore-database", file=backup, database="app-notes")["database"]
    deployment.action(LEADER, "hand-over-database", database=restored, application="notes")

    wait_for(deployment, "notes", restored)
    assert add_note(deployment, "notes", "restored") == "before after restored"
    return restored


def test_a_database_is_copied_as_it_was_before_a_mistake(deployment: Deployment, tmp_path: Path):
    unit = f"{APP}/0"
    deployment.juju.deploy(deployment.charm, APP)
    deployment.juju.deploy(charm_files.notebook(deployment.charm, tmp_path), "notes")
    deployment.settle(1)
    relate(deployment, "notes", "app-notes")
    add_note(deployment, "notes", "saved")

    def times_with_one_note() -> list[str]:
        timeline = deployment.on(unit, "hactl", "timeline", "--namespace", "app-notes", "SELECT count(*) FROM note")
        return re.findall(r"(\S+) +1$", timeline, re.MULTILINE)

    until("the history has the note", times_with_one_note)
    at = times_with_one_note()[-1]
    add_note(deployment, "notes", "mistake")
    copy = deployment.action(unit, "restore-database", at=at, database="app-notes")["database"]
    deployment.action(LEADER, "hand-over-database", database=copy, application="notes")

    wait_for(deployment, "notes", copy)
    assert add_note(deployment, "notes", "later") == "saved later"


def rename(deployment: Deployment, notebook: Path, database: str) -> None:
    juju = deployment.juju
    juju.remove_relation("notes", f"{APP}:controller")
    until("the database is unused", lambda: not listed(deployment)[database]["in-use"])
    juju.deploy(notebook, "diary")
    juju.integrate("diary", f"{APP}:controller")
    # The released library sends no charm name, so the application may own any unused database of its model.
    until("the application waits", lambda: "diary may be the owner" in deployment.message(deployment.leader_unit()))

    deployment.action(LEADER, "hand-over-database", database=database, application="diary")

    wait_for(deployment, "diary", database)
    assert add_note(deployment, "diary", "renamed") == "before after restored renamed"


def relate(deployment: Deployment, application: str, database: str) -> None:
    deployment.juju.integrate(application, f"{APP}:controller")
    wait_for(deployment, application, database)


def wait_for(deployment: Deployment, application: str, database: str) -> None:
    def has_database(_: object) -> bool:
        units = deployment.juju.status().apps[application].units.values()
        return [unit.workload_status.message for unit in units] == [database]

    deployment.wait(f"{application} has {database}", has_database)
    deployment.settle(len(deployment.units()))  # Each controller writes the grant in a hook of its own.


def add_note(deployment: Deployment, application: str, text: str) -> str:
    return deployment.action(f"{application}/0", "add-note", text=text)["notes"]


def read_credential(deployment: Deployment) -> str:
    return deployment.on("notes/0", "sha256sum", "/var/lib/notebook/cert.pem", "/var/lib/notebook/key.pem")


def listed(deployment: Deployment) -> dict[str, dict]:
    return {row["name"]: row for row in json.loads(deployment.action(LEADER, "list-databases")["json"])}
