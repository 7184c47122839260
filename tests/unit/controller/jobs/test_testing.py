import datetime
import re
import threading

import pytest

from contracts import job_database
from controller.jobs import job
from controller.jobs.testing import Harness


@pytest.mark.parametrize("checks", [job_database.blocking, job_database.awaiting])
def test_the_database_behaves_as_on_a_controller(checks):
    with Harness(checks) as harness:
        harness.run()

        assert harness.db.execute("SELECT count(*) FROM parent").scalar()


def test_forgotten_commit_fails_the_run():
    with Harness(job_database.forgetful) as harness, pytest.raises(RuntimeError, match="without calling commit"):
        harness.run()


def test_forgotten_await_fails_the_run(recwarn):
    with Harness(job_database.hasty) as harness, pytest.raises(RuntimeError, match="execute without `await`"):
        harness.run()

    assert recwarn.pop(RuntimeWarning).filename == job_database.__file__


def test_run_has_settings_a_slot_and_the_previous_outcome():
    seen = []
    note = job(every=60, per_model=True, settings={"page_size": 1})(seen.append)

    with Harness(note, {"page-size": 5}) as harness:
        harness.run()
        harness.run(model="shop")

    assert [(run.previous, run.model, run.slot.second) for run in seen] == [
        (None, "controller", 0),
        ("succeeded", "shop", 0),
    ]
    assert seen[0].settings == {"page_size": 5}


def test_slot_is_the_next_one_or_the_given_one_or_absent():
    seen = []
    given = datetime.datetime.fromisoformat("2026-05-04T05:00")

    with Harness(job(every=60)(seen.append)) as harness:
        harness.run(slot=None)
        harness.run(slot=given, attempt=2)
        harness.run(has_slot=False)

    assert seen[0].slot.second == 0
    assert [(run.slot, run.attempt) for run in seen[1:]] == [(given, 2), (None, 1)]


@pytest.mark.parametrize(("cron", "zone"), [("30 2 * * * *", "UTC"), ("*/90 * * * *", "UTC"), ("0 3 * * *", "EST")])
def test_ambiguous_schedule_runs_with_a_warning(cron, zone, caplog):
    seen = []

    with Harness(job(cron=cron, timezone=zone)(seen.append)) as harness:
        harness.run()

    assert len(seen) == 1
    assert "will be rejected" in caplog.text


@pytest.mark.parametrize("cron", ["H 3 * * *", "@reboot", "30 2 * * * 2030"])
def test_schedule_that_cannot_work_is_refused(cron):
    with pytest.raises(ValueError, match="random time|no meaning|6 fields"):
        Harness(job(cron=cron)(lambda: None))


def test_patches_run_once_on_a_file_and_all_or_none(tmp_path):
    def tables(*schema):
        with Harness(job(schema=schema)(lambda: None), database=tmp_path / "job.db") as harness:
            return [name for (name,) in harness.db.execute("SELECT name FROM sqlite_schema WHERE length(name) = 1")]

    first = "CREATE TABLE a (n)"
    assert tables(first) == ["a"]
    with pytest.raises(ValueError, match="0003-patch.sql: no such table"):
        tables(first, "CREATE TABLE b (n)", "DROP TABLE c")
    with pytest.raises(ValueError, match="0001-patch.sql has changed"):
        tables("CREATE TABLE a (m)")
    assert tables(first) == ["a"]


def test_a_thread_that_the_job_leaves_behind_is_named_in_a_warning(caplog):
    is_over = threading.Event()

    @job(cron="@daily")
    def mails(run):
        threading.Thread(target=is_over.wait, args=(60,), name="sender").start()

    with Harness(mails) as harness:
        harness.run()
    is_over.set()

    assert "sender" in caplog.text


def test_a_job_can_define_regexp():
    @job(cron="@daily")
    def search(run):
        run.db.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)))
        results.append(run.db.execute("SELECT 1").scalar())

    results = []
    with Harness(search) as harness:
        harness.run()

    assert results == [1]
