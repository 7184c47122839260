"""A scheduled job with a compiled dependency and a secret, through faults, restarts, upgrades and a restore.

The job's records are its lines in the units' journals, which a restore does not undo. All units share one clock.
"""

import hashlib
import itertools
import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import job_package
import pytest
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU

pytestmark = pytest.mark.long

FIRST = f"{APP}/0"
TOKENS = ("first-t0ken-of-census", "second-t0ken-of-census")
STOP_TIMEOUT_SECONDS = 40


def journal(app: Deployment, unit: str, *which: str) -> str:
    return app.on(unit, "journalctl", "--no-pager", "--lines", "1000000", *which)


def runs(app: Deployment) -> list[dict]:
    """Return what each run has logged, with the times of its first and last lines, sorted by start time."""
    runs_by_id: dict[str, dict] = {}
    for unit in app.units():
        for line in map(json.loads, re.findall(r'\{"id".*\}', journal(app, unit, "-t", "ha-controller-job"))):
            runs_by_id.setdefault(line["id"], {"start": line["time"]}).update(line)
    return sorted(runs_by_id.values(), key=lambda run: run["start"])


def next_run(app: Deployment, since: float, **wanted: str) -> dict:
    def matching_runs() -> list[dict]:
        return [run for run in runs(app) if run["start"] > since and "uid" in run and wanted.items() <= run.items()]

    return until(f"a run with {wanted}", matching_runs)[-1]


def listed(app: Deployment) -> dict[str, str]:
    return json.loads(app.action(FIRST, "list-jobs")["json"])[0]


def signal_controllerd(app: Deployment, run: dict, name: str) -> float:
    """Send a signal to the controllerd process on this run's unit. Return the time just before sending it."""
    now = time.time()
    app.on(unit_of(run), "systemctl", "kill", "--kill-whom=main", f"--signal={name}", "ha-controller")
    return now


def install(app: Deployment, file: Path) -> float:
    now = time.time()
    app.action(FIRST, "install-workers", file=app.copy(file, FIRST, "/home/ubuntu"))
    return now


def unit_of(run: dict) -> str:
    return f"{APP}/{run['controller']}"


def finish(app: Deployment, run: dict) -> None:
    """Tell a run to end, and wait for its last write."""
    app.on(unit_of(run), "touch", f"/run/finish-{run['id']}")
    query = ("hactl", "sql", "--namespace", "job-census", "SELECT id FROM runs WHERE id LIKE 'finished%'")
    until("the run's last write", lambda: run["id"] in app.try_on(FIRST, *query).stdout)


def finish_during_restart(app: Deployment, run: dict) -> None:
    """Restart the run's controllerd, and let the run outlast systemd's stop timeout."""
    unit = unit_of(run)
    with ThreadPoolExecutor() as pool:
        timeout_at = time.time() + STOP_TIMEOUT_SECONDS + 5
        restart = pool.submit(app.on, unit, "systemctl", "restart", "ha-controller")
        until("the reason in the status", lambda: "shutdown is waiting for job census" in app.message(unit))
        until("a line after the stop timeout", lambda: runs(app)[-1]["time"] > timeout_at)
        app.on(unit, "systemctl", "daemon-reload")  # It resets the stop timeout.
        assert not restart.done()
        finish(app, run)
        restart.result()
    assert ON_LOCALJUJU or f"finished {run['id']}" in journal(app, unit, "--priority=warning", "JOB=census")
    app.settle(3)


def finish_during_rolling_restart(app: Deployment, run: dict) -> None:
    """Change a setting and an option that restarts all units. Neither interrupts the run. Later runs are short."""
    unit = unit_of(run)
    before = app.started_at()
    assert app.action(FIRST, "pre-refresh-check")["runs-in-progress"] == f"job census on {unit}"
    app.juju.config(APP, {"job-settings": "census: {seconds: 0.5}", "lease-seconds": 6})
    until("the reason in the status", lambda: "restart pending: waiting for job census" in app.message(unit))
    finish(app, run)
    app.wait_for_restarts(before)


def test_a_job_has_one_process_at_a_time_and_no_slot_twice(deployment: Deployment, tmp_path: Path):
    app, juju = deployment, deployment.juju
    # A run lasts long enough that a process that should have been killed would overlap with the next run.
    app.deploy(3, config={"job-settings": "census: {seconds: 600}"})
    secret = juju.add_secret("jobs", {"census-token": TOKENS[0]})
    juju.grant_secret(secret, APP)
    juju.config(APP, {"job-secrets": secret})
    before = app.started_at()
    run = next_run(app, install(app, job_package.census(app.charm, tmp_path, "1")))
    assert app.started_at() == before
    assert re.fullmatch(r"/var/lib/ha-controller-jobs/.*\.so", run["compiled"])
    assert ON_LOCALJUJU or run["tmp"] == 512

    run = next_run(app, signal_controllerd(app, run, "KILL"))
    app.settle(3)
    frozen = runs(app)[-1]
    assert next_run(app, signal_controllerd(app, frozen, "STOP"))["controller"] != frozen["controller"]
    signal_controllerd(app, frozen, "CONT")
    app.settle(3)

    run = runs(app)[-1]
    finish_during_restart(app, run)
    finish_during_rolling_restart(app, next_run(app, run["start"]))

    juju.update_secret(secret, {"census-token": f"{TOKENS[1]}\n"})
    next_run(app, 0, token=hashlib.sha256(TOKENS[1].encode()).hexdigest())
    next_run(app, install(app, job_package.census(app.charm, tmp_path, "2")), version="2")
    app.stop_writing()
    app.action(FIRST, "create-backup")
    (backup,) = json.loads(app.action(FIRST, "list-backups")["json"])
    install(app, job_package.census(app.charm, tmp_path, "3", is_broken=True))
    until("the error in the list", lambda: "the cloud refuses" in listed(app)["last-error"])
    until("the job in the status", lambda: "census" in "".join(map(app.message, (APP, *app.units()))))
    outputs = [juju.cli("status"), app.hactl(FIRST, "history"), str(listed(app)), app.hactl(FIRST, "engine")]

    app.action(FIRST, "restore-backup", file=backup["file"], apply=FIRST)
    restored = next_run(app, runs(app)[-1]["start"], version="2")
    juju.add_unit(APP)
    app.settle(4)
    app.action(FIRST, "move-job", name="census", to=f"{APP}/3")
    next_run(app, 0, controller="3")
    assert "paused" in app.action(FIRST, "pause-job", name="census")["jobs"]

    all_runs = runs(app)
    assert [pair for pair in itertools.pairwise(all_runs) if pair[0]["time"] >= pair[1]["start"]] == []
    slots = [run["slot"] for run in all_runs]
    assert slots == sorted(set(slots))
    assert {run["version"] for run in all_runs if run["start"] >= restored["start"]} == {"2"}
    assert all(run["uid"] and not run["readable"] for run in all_runs if "uid" in run)

    slot = json.loads(app.action(f"{APP}/1", "list-job-runs", name="census", outcome="succeeded")["json"])[0]["slot"]
    repeated = app.action(FIRST, "run-job", name="census", slot=slot, force=True, wait=True)
    recorded = app.action(f"{APP}/2", "list-job-runs", name="census")
    assert repeated["runs"].startswith(f"{slot}: succeeded; attempt: 2; unit: {APP}/")
    assert recorded["runs"].startswith(repeated["runs"])
    assert "with ***" in recorded["output"]
    outputs.append(recorded["json"])
    for unit in app.units():
        outputs += [journal(app, unit, "-t", "ha-controller-job"), journal(app, unit, "-u", "ha-controller")]
    outputs += [app.hactl(FIRST, "history"), juju.cli("debug-log", "--replay", "--no-tail")]
    assert not [line for text in outputs for line in text.splitlines() if "t0ken" in line]


def test_a_run_finishes_before_its_unit_is_removed(deployment: Deployment, tmp_path: Path):
    app = deployment
    app.deploy(2, config={"job-settings": "census: {seconds: 600}"})
    app.stop_writing()
    installed = install(app, job_package.census(app.charm, tmp_path, "1"))
    app.hactl(FIRST, "job-config", "census", f"token={TOKENS[0]}")
    run = next_run(app, installed)
    leaving = unit_of(run)
    (staying,) = set(app.units()) - {leaving}

    app.juju.remove_unit(leaving)
    until(
        "the reason in the status",
        lambda: "will leave the cluster after waiting for job census" in app.message(leaving),
    )
    app.on(leaving, "touch", f"/run/finish-{run['id']}")
    app.settle(1)

    next_run(app, run["start"])
    recorded = json.loads(app.action(staying, "list-job-runs", name="census")["json"])
    app.action(staying, "pause-job", name="census")  # The end of the model would wait for the second run.
    assert [row["outcome"] for row in recorded if row["attempt"]] == ["running", "succeeded"]


def test_a_jobs_database_is_restored_from_a_backup_and_from_the_history(deployment: Deployment, tmp_path: Path):
    app = deployment
    app.deploy(1)
    app.stop_writing()
    install(app, job_package.census(app.charm, tmp_path, "1"))
    app.hactl(FIRST, "job-config", "census", f"token={TOKENS[0]}")
    app.action(FIRST, "pause-job", name="census")
    query = ("--namespace", "job-census", "SELECT count(*) FROM runs")

    def count_rows() -> int:
        return json.loads(app.on(FIRST, "hactl", "sql", "--format=json", *query))["rows"][0][0]

    def add_row() -> int:
        app.action(FIRST, "run-job", name="census", wait=True)
        return count_rows()

    def restore(**source: str) -> dict[str, str]:
        return app.action(FIRST, "restore-database", database="job-census", confirm="job-census", **source)

    def times_with(rows: int) -> list[str]:
        return re.findall(rf"(\S+) +{rows}$", app.try_on(FIRST, "hactl", "timeline", *query).stdout, re.MULTILINE)

    rows_in_backup = add_row()
    backup = app.action(FIRST, "create-backup")["file"]
    rows_in_history = add_row()
    at = until("the history has the row", lambda: times_with(rows_in_history))[-1]
    latest_rows = add_row()

    previous = restore(file=backup)["previous"]
    assert count_rows() == rows_in_backup
    restore(at=at)
    assert count_rows() == rows_in_history
    action, *words = restore(file=Path(previous).name)["next"].split()[3:]
    assert (count_rows(), listed(app)["state"]) == (latest_rows, "paused")

    app.action(FIRST, action, **dict(word.split("=") for word in words))
    until("the job continues", lambda: count_rows() > latest_rows)
    restore(file=backup)
    assert (count_rows(), listed(app)["state"]) == (rows_in_backup, "paused")
