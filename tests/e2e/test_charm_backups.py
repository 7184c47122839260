"""Backups of a real unit: on schedule, then restored by name into the same cluster and into a new deployment."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from clusters import charm_run
from controller.unit import unix_http
from localjuju.client import Client

FOLDER = "ha-controller-backups"


def run(client: Client, unit: str, action: str, **params: str) -> dict[str, Any]:
    done = client.call("run", unit=unit, action=action, params=params, wait_seconds=100, deadline_seconds=110)[unit]
    assert done["status"] == "completed", done
    results: dict[str, Any] = done["results"]
    return results


def sql(client: Client, unit: str, *words: str) -> str:
    done = charm_run.hactl(client, unit, "sql", *words)
    assert done.returncode == 0, done.stderr
    return "".join(done.stdout.split())


@pytest.mark.long
@pytest.mark.timeout(400)
def test_scheduled_backup_restores_into_same_and_new_cluster(client: Client):
    units = [f"controller/{n}" for n in range(3)]
    config = {"backup-schedule": "hourly"}
    client.call("deploy", path=str(charm_run.ROOT), name="controller", units=3, config=config)
    client.call("deploy", path=str(charm_run.ROOT), name="second", units=1)
    client.wait(lambda status: charm_run.has_voters(status, 3), 120, "three voters")
    client.wait_settled(180)
    sql(client, units[0], "--write", "--yes", "CREATE TABLE story (n INTEGER PRIMARY KEY)")
    sql(client, units[0], "--write", "--yes", "INSERT INTO story VALUES (1)")

    # The timers start it on all units at once.
    with ThreadPoolExecutor() as pool:
        started = pool.map(lambda unit: client.exec(unit, ["systemctl", "start", "ha-controller-backup"], 100), units)
        assert [done.returncode for done in started] == [0, 0, 0]
    client.wait_settled(180)
    (line,) = {run(client, unit, "list-backups")["backups"] for unit in units}
    name, _, _, maker = line.split()
    assert name.endswith("-scheduled.tar")
    client.call("update-status", unit=maker)
    client.wait_settled(180)
    assert "; last backup 20" in client.units("controller")[maker]["workload-status"]["message"]

    sql(client, maker, "--write", "--yes", "INSERT INTO story VALUES (2)")
    run(client, maker, "restore-backup", file=name, apply=maker)
    client.wait(lambda status: charm_run.has_voters(status, 3), 120, "three voters")
    for unit in units:
        assert '"rows":[[1]]' in sql(client, unit, "--format", "json", "SELECT n FROM story")

    old, new = (charm_run.state_dir(client, unit).parent / FOLDER for unit in (maker, "second/0"))
    new.mkdir(mode=0o700, exist_ok=True)
    shutil.copy(old / name, new)
    run(client, "second/0", "restore-backup", **{"file": name, "new-cluster": "true", "apply": "second/0"})
    assert '"rows":[[1]]' in sql(client, "second/0", "--format", "json", "SELECT n FROM story")


@pytest.mark.timeout(300)
def test_backups_survive_a_replacement_and_end_a_total_loss(client: Client, tmp_path):
    def folder(number: int):
        return charm_run.state_dir(client, f"controller/{number}").parent / FOLDER

    def application(status) -> dict[str, str]:
        return status["applications"]["controller"]["application-status"]

    client.call("deploy", path=str(charm_run.ROOT), name="controller", units=2)
    client.wait(lambda status: charm_run.has_voters(status, 2), 120, "two voters")
    sql(client, "controller/0", "--write", "--yes", "CREATE TABLE story AS SELECT 1 AS n")
    name = run(client, "controller/0", "create-backup")["file"].rpartition("/")[2]
    (folder(0) / "mine.tar").write_bytes(b"named by the operator")
    shutil.copy(folder(0) / name, tmp_path)

    client.call("remove-unit", units=["controller/0"])
    client.wait(lambda status: charm_run.has_voters(status, 1), 120, "one voter")
    assert {name, "controller-0-mine.tar"} <= set(run(client, "controller/1", "list-backups")["backups"].split())
    control_socket = charm_run.state_dir(client, "controller/1") / unix_http.CONTROL
    assert b"\nha_controller_backup_last_timestamp_seconds " in unix_http.request(control_socket, "GET", "/metrics")[1]
    assert (folder(1) / name).read_bytes() == (tmp_path / name).read_bytes()
    assert (folder(1) / "controller-0-mine.tar").read_bytes() == b"named by the operator"

    client.call("remove-unit", units=["controller/1"], force=True, no_wait=True)
    client.wait(lambda status: not status["applications"]["controller"].get("units"), 60, "no unit")
    client.call("add-unit", app="controller")
    lost = client.wait(lambda status: "backup, or juju" in application(status).get("message", ""), 120, "the loss")
    assert application(lost)["current"] == "blocked"
    cluster = run(client, "controller/2", "get-cluster")
    assert (cluster["health"], cluster["problem"][:9]) == ("degraded", "data lost")
    assert charm_run.hactl(client, "controller/2", "status").returncode == 3
    control_socket = charm_run.state_dir(client, "controller/2") / unix_http.CONTROL
    assert b"ha_controller_db_data_lost 1.0" in unix_http.request(control_socket, "GET", "/metrics")[1]

    # A backup of the empty cluster doesn't bring the data back.
    empty = run(client, "controller/2", "create-backup")["file"]
    run(client, "controller/2", "restore-backup", file=empty, apply="controller/2")
    assert run(client, "controller/2", "get-cluster")["health"] == "degraded"

    shutil.copy(tmp_path / name, folder(2))
    run(client, "controller/2", "restore-backup", **{"file": name, "new-cluster": "true", "apply": "controller/2"})
    client.wait(lambda status: charm_run.has_voters(status, 1), 120, "an active unit")
    assert '"rows":[[1]]' in sql(client, "controller/2", "--format", "json", "SELECT n FROM story")
    assert charm_run.hactl(client, "controller/2", "status").returncode == 0
    client.wait(lambda status: "resume-copy" in str(status), 60, "the status says that the copy is paused")
    run(client, "controller/2", "resume-copy")
    client.wait(lambda status: "resume-copy" not in str(status), 60, "the copy is resumed")
