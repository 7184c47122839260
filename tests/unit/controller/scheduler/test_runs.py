"""Which slots run, and what the runs table records about them."""

import pytest

from controller.jobs.definition import Definition
from controller.scheduler import records, runs
from dbaccessor import errors
from fakes.scheduled_job import ScheduledJob

HOUR = 3600
HOURLY = Definition(every_seconds=HOUR)
RETRIED = Definition(every_seconds=HOUR, retries=3)


def skipped(job):
    return job.rows("slot / 3600, last_slot / 3600, reason", "outcome = 'skipped'")


def test_run_has_a_row_from_its_start_that_outlives_its_controller():
    job = ScheduledJob(HOURLY, 1)
    job.now = HOUR + 1
    job.start("007")
    assert job.rows("slot, attempt, controller, started, outcome") == [(HOUR, 1, "007", HOUR + 1, "running")]

    job.adopt()

    assert job.rows("outcome, reason") == [("interrupted", records.LOST)]
    assert job.run().slot == 2 * HOUR


def test_run_that_has_returned_is_not_retried_after_its_controller_is_lost():
    job = ScheduledJob(RETRIED, 1)
    job.now = HOUR + 1
    run = job.start()
    job.change(lambda record: record.note_return(run.id))

    job.adopt()

    assert job.rows("outcome, reason") == [("succeeded", records.describe_cut_off(records.LOST))]
    assert "cut off" in job.record.problem
    assert job.run().slot == 2 * HOUR
    assert job.record.problem is None


def test_run_that_was_cut_off_is_not_pushed_out_by_plain_successes():
    job = ScheduledJob(HOURLY, 1)
    job.run()
    job.now = 2 * HOUR + 1
    run = job.start()
    job.change(lambda record: record.note_return(run.id))
    job.adopt()

    for _ in range(runs.MAX_ROWS + 2):
        job.run()

    assert job.rows("slot", "reason LIKE '%cut off%'") == [(2 * HOUR,)]


@pytest.mark.parametrize(
    ("output", "stored"),
    [("007", "007"), ("café\n\0\x1b[2J\udcff\n", "café\n\\x00\\x1b[2J\\udcff"), ("a" + "b" * 4096, "b" * 4096)],
    ids=["number", "control characters", "long"],
)
def test_output_is_stored_as_short_printable_text(output, stored):
    job = ScheduledJob(HOURLY, 1)

    job.run(output=output)

    assert job.rows("output") == [(stored,)]


def test_each_series_of_skipped_slots_is_one_row_with_its_reason():
    job = ScheduledJob(HOURLY, 1)
    job.run(seconds=3 * HOUR)
    job.run()
    job.now = 9000 * HOUR
    job.run()
    job.pause()
    job.now += 2 * HOUR
    job.resume()
    job.now += HOUR
    job.epoch = "2"
    job.adopt()
    job.now += HOUR
    job.install(None)

    assert skipped(job) == [
        (2, 3, runs.BUSY),
        (5, 8999, runs.LATE),
        (9001, 9002, runs.PAUSED),
        (9003, 9003, runs.RESTORED),
        (9004, 9004, runs.RESCHEDULED),
    ]


def test_requested_run_is_not_blamed_for_slots_that_passed_before_it_started():
    job = ScheduledJob(HOURLY, 1)
    job.request()
    job.now = 2 * HOUR + 5
    job.run(seconds=1)
    job.run()

    assert skipped(job) == [(1, 1, runs.LATE)]


def test_routine_rows_do_not_push_out_the_first_failure_or_an_outage():
    job = ScheduledJob(HOURLY, 1)
    job.now = 5 * HOUR
    for outcome in ["failed"] * 200 + ["succeeded"] * 200:
        job.run(outcome, seconds=2 * HOUR)

    rows = job.rows("slot / 3600, outcome")
    assert rows[:2] == [(1, "skipped"), (5, "failed")]
    assert len(rows) == 3 * (runs.MAX_ROWS + 1)


def test_retries_back_off_across_failovers_and_then_end():
    job = ScheduledJob(RETRIED, 1)
    for outcome in ("failed", "interrupted", "failed", "failed", "failed", "succeeded", "succeeded"):
        job.run(outcome)
        job.adopt()
        assert job.start() is None

    found = job.rows("slot / 3600, attempt, started - slot")
    assert found == [(1, 1, 0), (1, 2, 10), (1, 3, 30), (1, 4, 70), (2, 1, 0), (2, 2, 10), (3, 1, 0)]


def test_retry_does_not_wait_for_a_clock_that_was_set_back():
    job = ScheduledJob(RETRIED, 1)
    job.run("failed")

    job.now -= 1000

    assert job.start().attempt == 2


@pytest.mark.parametrize("event", ["pause", "restore", "fewer retries", "success by hand"])
def test_retry_is_cancelled(event):
    job = ScheduledJob(RETRIED, 1)
    job.run("failed")

    match event:
        case "pause":
            job.pause()
            job.resume()
        case "restore":
            job.request(HOUR)
            job.epoch = "2"
            job.adopt()
        case "fewer retries":
            job.install(HOURLY)
        case "success by hand":
            job.request(HOUR)
            job.run()

    assert job.run().slot == 2 * HOUR


def test_slot_that_has_succeeded_is_repeated_only_with_force():
    job = ScheduledJob(RETRIED, 1)
    job.run()
    job.run()

    with pytest.raises(errors.Refused, match="has already succeeded: add --force"):
        job.request(HOUR)
    job.request(HOUR, force=True)
    job.run("failed")
    job.run()

    assert job.rows("slot / 3600, attempt") == [(1, 1), (2, 1), (1, 2), (3, 1)]


def test_slot_whose_row_is_deleted_is_repeated_only_with_force():
    job = ScheduledJob(HOURLY, 1)
    job.now = 4 * HOUR
    for outcome in ["failed"] + ["succeeded"] * (runs.MAX_ROWS + 2):
        job.run(outcome)

    with pytest.raises(errors.Refused, match="may already have succeeded"):
        job.request(6 * HOUR)
    for hour, force in ((2, False), (4, False), (6, True)):  # Skipped, failed, and forgotten.
        job.request(hour * HOUR, force=force)
        assert job.run().slot == hour * HOUR


def test_failure_that_outlives_the_row_of_its_successful_retry_permits_no_repeat():
    job = ScheduledJob(RETRIED, 1)
    for outcome in ["failed"] + ["failed", "succeeded"] * (runs.MAX_ROWS + 1):
        job.run(outcome)

    assert job.rows("outcome", f"slot = {HOUR}") == [("failed",)]
    with pytest.raises(errors.Refused, match="may already have succeeded"):
        job.request(HOUR)


@pytest.mark.parametrize(
    ("hours", "reason"),
    [
        (3, "in the future"),
        (0.5, "not a slot .* 1970-01-01T01:00:00Z"),
        (2, "running now"),
        (1, "already been requested"),
    ],
)
def test_invalid_request_is_refused(hours, reason):
    job = ScheduledJob(HOURLY, 1)
    job.now = 2 * HOUR
    job.start()
    job.request()

    with pytest.raises(errors.Refused, match=reason):
        job.request(hours * HOUR)


def test_equal_requests_share_one_run():
    job = ScheduledJob(HOURLY, 1)

    assert job.request() == job.request() == job.run().request


def test_paused_job_runs_by_hand_until_it_is_paused_again():
    job = ScheduledJob(HOURLY, 1)
    job.pause()
    job.now = 5 * HOUR
    job.request(3 * HOUR)

    assert job.start().slot == 3 * HOUR
    assert job.record.needs_holder
    job.pause()
    assert not job.record.needs_holder
    job.end("interrupted")
    job.resume()
    assert skipped(job) == [(1, 2, runs.PAUSED), (4, 5, runs.PAUSED)]


@pytest.mark.parametrize(("is_removed", "hour"), [(False, 5), (True, 20)])
def test_new_schedule_begins_now(is_removed, hour):
    job = ScheduledJob(Definition(cron="0 20 * * *"), 1)
    job.run()
    if is_removed:
        job.install(None)

    job.now = (25 + hour) * HOUR
    job.install(Definition(cron=f"0 {hour} * * *"))

    assert job.run().slot == (48 + hour) * HOUR
    assert skipped(job) == []


def test_new_version_with_the_same_schedule_keeps_the_slot_that_is_due():
    job = ScheduledJob(HOURLY, 1)
    job.now = HOUR + 1

    job.install(RETRIED)

    assert job.run().slot == HOUR


def test_clock_that_was_ahead_is_reported_and_its_slot_does_not_run_again():
    job = ScheduledJob(HOURLY, 1)
    job.now = 200 * HOUR
    job.run()
    job.now = 2
    assert "pause and resume it" in job.problem()

    job.pause()
    job.resume()

    assert [run.slot / HOUR for _ in range(201) if (run := job.run())] == [*range(1, 200), 201]
    assert skipped(job) == [(200, 200, runs.RAN_EARLY)]


@pytest.mark.parametrize("refresh_hour", [24, 25, 26, 27, 28, 29, 40])
@pytest.mark.parametrize("new_zone", ["Etc/GMT-2", "Etc/GMT", "Etc/GMT+1"], ids=["earlier", "later", "two hours later"])
def test_daily_job_runs_once_on_the_day_when_its_time_zone_rules_change(new_zone, refresh_hour):
    job = ScheduledJob(Definition(cron="30 3 * * *", timezone="Etc/GMT-1"), 1)

    for hour in range(1, 72):
        job.now = hour * HOUR
        if job.start():
            job.end("succeeded")
        if hour == refresh_hour:
            # Without `install`, another zone has the same effect as new rules for the same zone.
            job.definition = Definition(cron="30 3 * * *", timezone=new_zone)
            job.adopt()

    assert job.rows("CAST(slot / 86400 AS INT), outcome") == [(day, "succeeded") for day in range(3)]


def test_new_rules_that_move_slots_earlier_do_not_skip_the_next_one():
    job = ScheduledJob(Definition(cron="0 3,6 * * *", timezone="Etc/GMT"), 1)
    assert job.run().slot == 3 * HOUR

    job.definition = Definition(cron="0 3,6 * * *", timezone="Etc/GMT-2")
    job.adopt()

    assert job.run().slot == 4 * HOUR


def test_job_that_its_author_moves_by_an_hour_runs_at_the_new_time():
    job = ScheduledJob(Definition(cron="30 3 * * *", timezone="Europe/Berlin"), 1)
    old_slot = job.run().slot

    job.install(Definition(cron="30 4 * * *", timezone="Europe/Berlin"))

    assert job.run().slot == old_slot + HOUR
