"""Backups of a real unit: on schedule, then restored by name into the same cluster and into a new deployment."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from clusters import charm_run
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
    found = {unit: run(client, unit, "list-backups").get("backups", "") for unit in units}
    ((maker, line),) = ((unit, lines) for unit, lines in found.items() if lines)
    name = line.split()[0]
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
