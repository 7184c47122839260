"""The manual's example worker is installed, killed with its controller, upgraded, broken, and run on a new unit."""

import itertools
import json
from pathlib import Path

import charm_files
import jubilant
import pytest
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU

from dbaccessor import __version__
from samples import releases, wheel_files

pytestmark = pytest.mark.long

FIRST = f"{APP}/0"
BEFORE_SANDBOXES = "20f16146"
NEEDS_ROOT = "open('/etc/census', 'w').close()"
# Each run prints all versions that have run the job.
TALLY = """
from controller import __version__
from controller.jobs import job

@job(every=2, schema="CREATE TABLE runs (version TEXT)")
def tally(run):
    run.db.execute("INSERT INTO runs VALUES (?)", (__version__,))
    print("tally of", *[row[0] for row in run.db.execute("SELECT DISTINCT version FROM runs ORDER BY 1")])
"""


def install(app: Deployment, wheel: Path) -> dict:
    return app.action(FIRST, "install-workers", file=app.copy(wheel, FIRST))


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
    assert install(app, wheel_files.census(tmp_path, at_import=NEEDS_ROOT))["installed"] == "census 1"

    holder, token = next_row(app)
    app.on(f"{APP}/{holder}", "systemctl", "kill", "--signal", "KILL", "ha-controller")
    until("another holder", lambda: next_row(app)[1] != token)
    app.settle(3)

    assert install(app, wheel_files.census(tmp_path, "2"))["installed"] == "census 2"
    with pytest.raises(jubilant.TaskError, match="rolled back from census 3: .* no cloud"):
        install(app, wheel_files.census(tmp_path, "3", at_start="raise OSError('no cloud')"))
    app.wait(
        "one unit says why", lambda units: sum("no cloud" in u.workload_status.message for u in units.values()) == 1
    )

    app.juju.add_unit(APP)
    app.settle(4)
    until("the new unit", lambda: app.action(FIRST, "list-workers")["controllers"].count("up to date") == 4)
    before = app.started_at()
    app.juju.refresh(APP, path=charm_files.newer(app.charm, tmp_path))
    app.wait_for_restarts(before)

    next_row(app)
    assert all("census:manifolds  in use" in app.hactl(unit, "engine") for unit in app.units())
    tenures = [tuple(map(int, token.split("."))) for (_, token), _ in itertools.groupby(census(app))]
    assert len(tenures) > 4 and tenures == sorted(set(tenures)), "a holder has written after its successor"
    assert app.action(FIRST, "remove-workers", names="census")["installed"] == "nothing"
    app.check_rows()


def wait_for_sandboxes(app: Deployment, units: int, *, are_on: bool) -> None:
    """Wait until all units report the expected sandbox state. With a real systemd, also check the mounts."""
    app.wait(
        f"{units} units that are {'confined' if are_on else 'unconfined'}",
        lambda statuses: sum(("unconfined" in u.workload_status.message) != are_on for u in statuses.values()) == units,
    )
    app.settle(units)
    read_mounts = "cat /proc/$(systemctl show ha-controller -p MainPID --value)/mounts"
    for unit in () if ON_LOCALJUJU else app.units():
        root_options = [line.split()[3] for line in app.on(unit, "sh", "-c", read_mounts).splitlines() if " / " in line]
        assert root_options[-1].startswith("ro") == are_on


def test_a_manifold_keeps_root_after_a_refresh_a_restore_and_on_a_new_unit(deployment: Deployment, tmp_path: Path):
    app = deployment
    app.deploy(3, charm_files.released(app.charm, tmp_path, BEFORE_SANDBOXES))
    releases.extract(releases.COMMITS["0.4.0"], tmp_path, "docs/how-to")  # That page's program also runs on 0.3.0.
    page_file = tmp_path / "docs/how-to/write-a-manifold.md"
    # The two versions have no import path for `Model` in common.
    page_file.write_text(page_file.read_text().replace("from controller.models.model import Model", "Model = object"))
    install(
        app,
        wheel_files.census(tmp_path, at_import=NEEDS_ROOT, at_start=NEEDS_ROOT, page_file=page_file),
    )

    app.refresh_with_full_stop()
    wait_for_sandboxes(app, 3, are_on=False)
    next_row(app)
    app.check_rows()

    app.stop_writing()
    app.action(FIRST, "create-backup")
    app.action(FIRST, "remove-workers", names="census")
    wait_for_sandboxes(app, 3, are_on=True)

    (backup,) = json.loads(app.action(FIRST, "list-backups")["json"])
    app.action(FIRST, "restore-backup", file=backup["file"], apply=FIRST)
    app.juju.add_unit(APP)
    wait_for_sandboxes(app, 4, are_on=False)
    next_row(app)
    assert all("census:manifolds  in use" in app.hactl(unit, "engine") for unit in app.units())


def wait_for_job_line(app: Deployment, line: str) -> None:
    journal = ("journalctl", "--no-pager", "--lines", "100", "-t", "ha-controller-job")
    until(line, lambda: any(line in app.on(unit, *journal) for unit in app.units()))


def test_a_released_job_and_manifold_keep_running_after_a_refresh(deployment: Deployment, tmp_path: Path):
    app, version = deployment, releases.PREVIOUS
    app.deploy(3, charm_files.released(app.charm, tmp_path, releases.COMMITS[version]))
    job = {"tally.py": TALLY, "tally-1.dist-info/entry_points.txt": "[ha_controller.jobs]\ntally = tally:tally\n"}
    install(app, wheel_files.census(tmp_path, page_file=wheel_files.RELEASED_PAGE))
    install(app, wheel_files.wheel(tmp_path, "tally", "1", job))
    wait_for_job_line(app, f"tally of {version}")
    next_row(app)
    rows_before = census(app)
    started_at = app.started_at()

    app.juju.refresh(APP, path=app.charm)
    app.wait_for_restarts(started_at)

    wait_for_job_line(app, f"tally of {version} {__version__}")
    next_row(app)
    assert census(app)[: len(rows_before)] == rows_before
    assert all("census:manifolds  in use" in app.hactl(unit, "engine") for unit in app.units())
    app.check_rows()
