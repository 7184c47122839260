import pytest

from controller.jobs.definition import Definition
from controller.scheduler import health
from controller.scheduler.records import Record
from fakes.scheduled_job import JOB, ScheduledJob

MINUTELY = Definition(every_seconds=60)


@pytest.mark.parametrize(
    ("durations", "is_healthy"),
    [([150] * 5, False), ([600, 1] * 4, False), ([70] * 20, True), ([9999, 1], True), ([150] * 9 + [1] * 6, True)],
)
def test_job_that_skips_most_slots_is_not_healthy(durations, is_healthy):
    job = ScheduledJob(MINUTELY, 1)

    for seconds in durations:
        job.run(seconds=seconds)

    assert job.problem() is None if is_healthy else "skips most of its slots" in job.problem()


def test_clock_that_is_set_back_is_reported_if_it_holds_back_a_slot():
    assert "skips all slots up to 1970-01-01T00:30:00Z" in health.problem(MINUTELY, Record(cursor=1800), 100)
    assert health.problem(MINUTELY, Record(cursor=1800), 1795) is None
    assert health.problem(Definition(cron="@daily"), Record(cursor=1800), 100) is None


def test_job_is_overdue_while_its_holder_leaves_it_due():
    overdue = health.OverdueJobs()
    found = []

    for cursor, monotonic in ((60, 0), (60, 59), (60, 61), (120, 62)):
        overdue.observe({JOB: (MINUTELY, Record(cursor=cursor))}, 9000, monotonic)
        found.append(JOB in overdue.jobs)

    assert found == [False, False, True, False]
