"""The worker of the manual on units: installed, killed with its controller, upgraded, broken, and on a new unit."""

import base64
import itertools
import json
from pathlib import Path

import charmfiles
import jubilant
import pytest
from deployment import APP, Deployment, until

import wheelfiles

pytestmark = pytest.mark.long

FIRST = f"{APP}/0"


def install(app: Deployment, wheel: Path) -> dict:
    content, there = base64.b64encode(wheel.read_bytes()).decode(), f"/var/lib/{wheel.name}"
    app.on(FIRST, "sh", "-c", f"echo {content} | base64 -d > {there}")
    return app.action(FIRST, "install-workers", file=there)


def ask(app: Deployment, *words: str) -> dict:
    return json.loads(until("an answer", lambda: app.try_on(FIRST, "hactl", *words, "--format", "json").stdout))


def census(app: Deployment) -> list[list[str]]:
    database = f"model-{ask(app, 'models')['models'][0]['uuid']}"
    rows = "SELECT holder, token FROM census ORDER BY number"
    return ask(app, "sql", "--namespace", database, "--limit", "100000", rows)["rows"]


def next_row(app: Deployment) -> list[str]:
    before = len(census(app))
    return until("another row", lambda: census(app)[before:])[-1]


def test_workers_are_installed_upgraded_rolled_back_and_kept_by_a_refresh(deployment: Deployment, tmp_path: Path):
    app = deployment
    app.deploy(3)
    assert install(app, wheelfiles.census(tmp_path))["installed"] == "census 1"

    holder, token = next_row(app)
    app.on(f"{APP}/{holder}", "systemctl", "kill", "--signal", "KILL", "ha-controller")
    until("another holder", lambda: next_row(app)[1] != token)
    app.settle(3)

    assert install(app, wheelfiles.census(tmp_path, "2"))["installed"] == "census 2"
    with pytest.raises(jubilant.TaskError, match="went back from census 3: .* no cloud"):
        install(app, wheelfiles.census(tmp_path, "3", at_start="raise OSError('no cloud')"))
    app.wait(
        "one unit says why", lambda units: sum("no cloud" in u.workload_status.message for u in units.values()) == 1
    )

    app.juju.add_unit(APP)
    app.settle(4)
    until("the new unit", lambda: app.action(FIRST, "list-workers")["controllers"].count("up to date") == 4)
    before = app.started_at()
    app.juju.refresh(APP, path=charmfiles.newer(app.charm, tmp_path))
    app.wait_for_restarts(before)

    next_row(app)
    assert all("census:manifolds  in use" in app.hactl(unit, "engine") for unit in app.units())
    tenures = [tuple(map(int, token.split("."))) for (_, token), _ in itertools.groupby(census(app))]
    assert len(tenures) > 4 and tenures == sorted(set(tenures)), "a holder has written after its successor"
    assert app.action(FIRST, "remove-workers", names="census")["installed"] == "nothing"
    app.check_rows()
