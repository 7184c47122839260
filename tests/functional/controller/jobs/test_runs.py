"""Job runs on real controllers: rows, retries and repeats, including on the data of release 0.4.0."""

import datetime
import gzip
import json
from pathlib import Path

import pytest

from controller.unit import charm_settings
from message_facts import has_facts
from samples import job_files, state_directories

BACKUP = Path(__file__).parents[3] / "golden" / "released-data" / "format-4" / "backup.tar.gz"
SLOT = "2020-01-01T00:00:00Z"


def runs(cluster, name, outcome="", on=0):
    """Return the job's runs, the oldest first."""
    answer = cluster.request(on, "POST", "/jobs/runs", 25, {"name": name, "outcome": outcome, "limit": 500})[1]
    return answer.get("runs", [])[::-1]


def test_failed_slot_is_repeated_by_hand_while_the_job_is_paused(single):
    program = """
        @job(cron="@yearly", secrets=["token"])
        def export(run):
            print("sending", run.slot.year, "with", run.settings["token"])
            if run.attempt == 1:
                raise ConnectionError("503")
    """
    year = datetime.datetime.now(datetime.UTC).year
    installed = single.install("export", "1", program)
    single.ask("job-config", "export", "token=not-a-real-token")

    failed = single.hactl("run-job", "export", "--slot", SLOT, "--wait")
    single.ask("pause-job", "export")
    (repeated,) = single.ask("run-job", "export", "--slot", "2020-01-01 01:00+01:00", "--wait")["runs"]
    shown = single.hactl("job-runs", "export", "--output").stdout

    assert installed["next-runs"] == {"export": [f"{year + n}-01-01T00:00:00Z" for n in (1, 2, 3)]}
    assert failed.returncode == 1
    assert all(fact in failed.stderr for fact in ("export", "controller 0", "ConnectionError: 503"))
    assert (repeated["slot"], repeated["attempt"], repeated["outcome"]) == (SLOT, 2, "succeeded")
    assert shown.count("sending 2020 with ***") == 2
    assert "not-a-real-token" not in str(single.rows("controller", "SELECT * FROM controller_job_run"))
    assert "has already succeeded" in single.hactl("run-job", "export", "--slot", SLOT).stderr
    assert "has no time zone" in single.hactl("run-job", "export", "--slot", "2020-01-01 00:00").stderr
    assert "invalid slot 'yesterday'" in single.hactl("run-job", "export", "--slot", "yesterday").stderr
    single.wait(lambda: single.job("export")["state"] == "paused", "it stays paused")


@pytest.mark.long
def test_run_that_has_returned_succeeds_although_its_controller_is_killed_while_a_thread_lingers(cluster):
    program = """
        @job(cron="@yearly", retries=3, retry_delay=1)
        def mail(run):
            threading.Thread(target=time.sleep, args=(600,)).start()
    """
    cluster.ready(1).install("mail", "1", program)
    cluster.ask("run-job", "mail", "--slot", SLOT)
    returned = "SELECT 1 FROM controller_job WHERE state ->> '$.running.has_returned'"
    cluster.wait(lambda: cluster.rows("controller", returned), "the return is recorded", 60)

    cluster.kill(0)
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")

    cluster.until("mail", "last-success")
    assert [(run["outcome"], "cut off" in run["reason"]) for run in runs(cluster, "mail")] == [("succeeded", True)]


def test_run_that_is_cut_off_at_its_timeout_is_reported_and_not_repeated(single):
    program = """
        @job(cron="@yearly", timeout=3)
        def letters(run):
            threading.Thread(target=time.sleep, args=(600,)).start()
    """
    single.install("letters", "1", program)

    done = single.hactl("run-job", "letters", "--slot", SLOT, "--wait")

    assert done.returncode == 1
    assert has_facts(done.stderr, "letters", "cut off", "timeout of 3 s")
    assert single.job("letters")["is-failing"]
    assert "--force" in single.hactl("run-job", "letters", "--slot", SLOT).stderr
    single.ask("pause-job", "letters")
    assert not single.job("letters")["is-failing"]


@pytest.mark.long
def test_wait_for_a_run_names_the_missing_setting(single):
    program = """
        @job(cron="@yearly", secrets=["token"])
        def upload(run):
            pass
    """
    single.install("upload", "1", program)

    waited = single.hactl("run-job", "upload", "--wait", "--timeout", 1)

    assert has_facts(waited.stderr, "job upload", "is waiting", "token is not set")


@pytest.mark.long
def test_run_outlasts_a_setting_a_version_and_a_move_and_is_retried_after_a_crash(cluster):
    program = """
        @job(every=2, retries=1, retry_delay=1, settings={{"word": "old"}})
        def slow(run):
            open({root!r} + "/started-" + run.controller, "a").close()
            print("version {version}", run.settings["word"])
            while not os.path.exists({root!r} + "/go-{version}"):
                time.sleep(0.1)
    """
    cluster.ready(3).install("slow", "1", program.format(root=str(cluster.root), version=1))
    cluster.wait(lambda: list(cluster.root.glob("started-*")), "the first run", 60)
    first = int(cluster.job("slow")["holder"])
    second = (first + 1) % 3

    cluster.ask("job-config", "slow", "word=new")
    cluster.install("slow", "2", program.format(root=str(cluster.root), version=2))
    impatient = cluster.hactl("run-job", "slow", "--wait", "--timeout", 1)
    cluster.request(0, "POST", "/jobs/move", 25, {"id": "move", "name": "slow", "to": str(second)})
    assert "has not started yet" in impatient.stderr
    assert "has had a run in progress since" in impatient.stderr
    assert "running since" in cluster.hactl("jobs").stdout
    assert "once the current run finishes" in cluster.job("slow", first)["reason"]
    (cluster.root / "go-2").touch()
    (cluster.root / "go-1").touch()
    cluster.wait(lambda: len(runs(cluster, "slow", "succeeded")) > 1, "the old run and the requested one", 60)
    old, new, *_ = runs(cluster, "slow", "succeeded")
    assert "version 1 old" in old["output"]
    assert "version 2 new" in new["output"]
    assert new["controller"] == str(second)

    (cluster.root / "go-2").unlink()
    (started := cluster.root / f"started-{second}").unlink()
    cluster.wait(started.exists, "a run that cannot end")
    cluster.kill(second)
    (cluster.root / "go-2").touch()

    def retried():
        return [run["slot"] for run in runs(cluster, "slow", "succeeded", first) if run["attempt"] == 2]

    cluster.wait(retried, "the retry", 60)
    assert retried() == [run["slot"] for run in runs(cluster, "slow", "interrupted", first)]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_jobs_of_format_4_keep_their_schedules_settings_and_pauses(cluster):
    cluster.configure([0])
    (backup := cluster.root / "backup.tar").write_bytes(gzip.decompress(BACKUP.read_bytes()))
    restored = cluster.hactl("restore", backup, "--into", cluster.state_dir(0), "--new-cluster")
    assert restored.returncode == 0, restored.stderr
    (cluster.state_dir(0) / charm_settings.FILE_NAME).write_text(json.dumps({"settings": {"tally": {"word": "café"}}}))

    cluster.start(0)
    cluster.wait(lambda: cluster.hactl("controller-config", "paused-copy=").returncode == 0, "the copy is resumed", 60)
    # The backup's manifold can no longer be imported, which must not stop its jobs.
    cluster.wait(lambda: "failed: plugin census" in cluster.hactl("workers").stdout, "it has tried the manifold", 120)
    cluster.wait(lambda: cluster.job("tally").get("holder"), "the job has a holder", 90)
    cluster.wait(lambda: any(run["ended"] for run in runs(cluster, "tally")), "the next slot", 90)
    assert cluster.job("tally")["reason"] == "", runs(cluster, "tally")[-1]["output"]

    old, *_, new = cluster.rows("job-tally", "SELECT * FROM tally")
    assert new[0] > old[0]
    assert new[2:] == old[2:] == ["café", 20, 17]
    assert [(job["model"], job["schedule"], job["state"]) for job in cluster.jobs("sweep")] == [
        ("controller", "30 3 * * * UTC", "scheduled"),
        ("prod", "30 3 * * * UTC", "paused"),
    ]
    assert [run["model"] for run in cluster.ask("run-job", "sweep", "--wait")["runs"]] == ["controller", "prod"]


@pytest.mark.long
def test_ambiguous_schedule_of_release_0_4_0_survives_a_refresh_and_a_new_version(cluster):
    """The sample has version 1 of this program, with a step of 3. `word` is set to "kept", and `idle` is paused."""
    program = """
        @job(cron="*/{step} * * * * *", settings=dict(word="unset"))
        def ticker(run):
            print("version {version}", run.settings["word"])

        @job(cron="*/90 * * * *", timezone="EST")
        def idle():
            pass
    """
    state_directories.unpack("format-4/ambiguous-schedule.tar.gz", cluster.state_dir(0))
    cluster.ready(1)
    earlier_runs = len(runs(cluster, "ticker"))
    cluster.wait(lambda: "version 1 kept" in str(runs(cluster, "ticker")[earlier_runs:]), "a new run", 60)

    cluster.install("ticker", "2", program.format(step=3, version=2))
    changed = job_files.wheel(cluster.root, "ticker", "3", program.format(step=5, version=3))

    assert "has 6 fields" in cluster.hactl("install-workers", changed).stderr
    cluster.wait(lambda: "version 2 kept" in str(runs(cluster, "ticker")), "a run of the new version", 60)
    assert cluster.job("idle")["state"] == "paused"
