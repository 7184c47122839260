"""A seeded year of a nightly and an hourly job, on the scheduler's real rules and SQL.

The test works out the slots from the calendar, without the scheduler. It copies each row as it appears, because the
table keeps only the latest.
"""

import collections
import contextlib
import datetime
import functools
import random
import zoneinfo

import pytest
from msgspec.structs import replace

from controller.jobs.definition import Definition
from controller.scheduler import health, runs
from controller.unit.planned_stop import REFRESH_SECONDS
from dbaccessor import errors
from fakes.scheduled_job import ScheduledJob

HOUR = 3600
DAY = 24 * HOUR
BEGIN = int(datetime.datetime(2027, 1, 1, tzinfo=datetime.UTC).timestamp())
END = BEGIN + 365 * DAY
ZONE = "Europe/Berlin"
# In Berlin, 02:00 is missing on one night of the year, and comes twice on another.
SCHEDULES = {"nightly": ("0 2 * * *", "0 5 * * *"), "hourly": ("0 * * * *", "30 * * * *")}


@functools.cache
def calendar(cron):
    minute, hour, *_ = cron.split()
    if hour == "*":
        return range(BEGIN + int(minute) * 60, END + 60 * DAY, HOUR)
    first = datetime.datetime(2027, 1, 1, int(hour), tzinfo=zoneinfo.ZoneInfo(ZONE))
    return [(first + datetime.timedelta(days=days)).timestamp() for days in range(425)]


class Year:
    """Simulates one job's holders, its processes and its operator. `time` is the true time."""

    def __init__(self, crons, retries, seed):
        self.dice = random.Random(seed)
        self.crons = crons
        self.retries = retries
        self.time = BEGIN
        self.offset = 0
        self.holder = "0"
        self.job = ScheduledJob(Definition(cron=crons[0], timezone=ZONE, retries=retries), BEGIN)
        self.job.database.sqlite.executescript(
            "CREATE TABLE seen AS SELECT * FROM controller_job_run;"
            "CREATE TRIGGER copy AFTER INSERT ON controller_job_run WHEN new.outcome != 'running'"
            " BEGIN INSERT INTO seen SELECT * FROM controller_job_run WHERE number = new.number; END;"
            "CREATE TRIGGER correct AFTER UPDATE OF last_slot ON controller_job_run BEGIN UPDATE seen"
            " SET last_slot = new.last_slot WHERE number = new.number AND last_slot = old.last_slot; END"
        )
        self.installed_at = BEGIN
        self.ends_at = 0
        self.expected = set()
        self.started = []
        self.successes = collections.Counter()
        self.failed_slot = None

    def play(self):
        events = [self.failover, self.outage, self.refresh, self.reschedule, self.reinstall, self.step_clock]
        events += [self.pause, self.repeat_by_hand, self.rebuild, self.lose_new_fields]
        while self.time < END:
            for event in self.dice.sample(events, len(events)):
                self.job.repeats = False
                self.work(self.dice.uniform(0, 2 * DAY))
                if self.dice.random() < 0.5:
                    self.work(DAY, until_start=True)
                self.job.repeats = True
                event()
        self.finish()
        self.install(None)

    def wait(self, seconds):
        self.time += max(0, seconds)
        self.job.now = self.time + self.offset

    def work(self, seconds, *, until_start=False):
        job = self.job
        end = self.time + seconds
        while True:
            is_running = job.record.running is not None
            delay = self.ends_at - self.time if is_running else job.record.due_at(job.definition, job.now) - job.now
            if self.time + delay >= end:
                return self.wait(end - self.time)
            self.wait(delay + 0.01)
            if is_running:
                self.finish()
            elif (run := job.start(self.holder)) is not None:
                assert run.request or run.attempt > 1 or run.slot > self.installed_at
                self.started.append(run)
                self.ends_at = self.time + (3 * HOUR if self.dice.random() < 0.02 else 60)
                if until_start:
                    return None

    def finish(self):
        if (run := self.job.record.running) is not None:
            self.wait(self.ends_at - self.time)
            if self.dice.random() < 0.1:
                self.failed_slot = run.slot
                self.job.end("failed")
            else:
                self.successes[run.slot] += 1
                self.job.end("succeeded")

    def install(self, cron):
        if (old := self.job.definition) is not None:
            self.expected |= {slot for slot in calendar(old.cron) if self.installed_at < slot <= self.time}
        self.installed_at = self.time
        self.job.install(cron and Definition(cron=cron, timezone=ZONE, retries=self.retries))

    def failover(self):
        self.holder = self.dice.choice("012")
        self.wait(6)
        self.job.adopt()

    def outage(self):
        self.wait(self.dice.uniform(0, 2 * DAY))
        self.failover()

    def refresh(self):
        """Each controller restarts in turn. The holder lets its run finish until the deadline, and the job moves."""
        for controller, successor in ("01", "12", "20"):
            if controller == self.holder:
                if self.job.record.running is not None and self.ends_at > self.time + REFRESH_SECONDS:
                    self.wait(REFRESH_SECONDS)
                    self.job.end("interrupted")
                self.finish()
                self.holder = successor
                self.job.adopt()
            self.work(self.dice.uniform(10, HOUR))

    def lose_new_fields(self):
        """A controller of 0.4.0 writes the record, and so forgets a retry and a request."""
        self.job.change(lambda record: replace(record, retry=None, request=None, gaps=()))

    def rebuild(self):
        self.job.epoch += "+"
        self.outage()

    def reschedule(self):
        self.install(next(cron for cron in self.crons if cron != self.job.definition.cron))

    def reinstall(self):
        self.install(None)
        self.wait(self.dice.uniform(0, DAY))
        self.install(self.dice.choice(self.crons))
        self.failover()

    def pause(self):
        self.job.pause()
        if self.job.record.running is not None:
            self.job.end("interrupted")
        self.wait(self.dice.uniform(0, DAY))
        self.job.resume()

    def repeat_by_hand(self):
        """The operator asks for any earlier slot, and for the last failed one, but never with --force."""
        earlier = self.dice.choice(self.started).slot if self.started else None
        for slot in filter(None, (earlier, self.failed_slot)):
            with contextlib.suppress(errors.Refused):
                self.job.request(slot)

    def step_clock(self):
        """The clock is wrong for a few hours. The operator acts only on what the status reports."""
        for offset in (self.dice.choice([-1, 1]) * self.dice.choice([90, HOUR / 2, 5 * HOUR, 9 * DAY]), 0):
            self.offset = offset
            self.wait(0)
            job = self.job
            slots = calendar(job.definition.cron)
            if any(job.now + health.MAX_SKEW_SECONDS < slot <= job.record.cursor for slot in slots):
                assert "skips all slots" in job.problem()
            if not offset and "pause and resume" in (job.problem() or ""):
                job.pause()
                job.resume()
                # A skip under the wrong clock is no reason for a slot that is still to come.
                job.database.sqlite.execute("DELETE FROM seen WHERE outcome = 'skipped' AND slot > ?", (job.now,))
            self.work(3 * HOUR)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 8))])
@pytest.mark.parametrize("kind", SCHEDULES)
def test_every_slot_of_a_year_has_run_or_has_a_reason_and_none_succeeds_twice(kind, seed):
    retries = 2 if (kind == "nightly") == (seed % 2 == 0) else 0
    year = Year(SCHEDULES[kind], retries, seed)

    year.play()

    seen = year.job.database.sqlite.execute
    ran = {run.slot for run in year.started}
    gaps = seen("SELECT slot, last_slot, reason FROM seen WHERE outcome = 'skipped'").fetchall()
    recorded = seen("SELECT slot, attempt, controller FROM seen WHERE outcome != 'skipped'").fetchall()
    unasked = collections.Counter(run.slot for run in year.started if not run.request)
    assert [slot for slot in year.expected - ran if not any(first <= slot <= last for first, last, _ in gaps)] == []
    assert recorded == [(run.slot, run.attempt, run.controller) for run in year.started]
    assert max(year.successes.values()) == 1
    assert min(retries, 1) < max(unasked.values()) <= retries + 1
    assert ran <= {slot for cron in SCHEDULES[kind] for slot in calendar(cron)}
    assert len(ran & year.expected) > 0.7 * len(year.expected)
    assert {reason for _, _, reason in gaps} >= {runs.LATE, runs.PAUSED, runs.RESTORED}
    assert len(year.job.rows("number")) <= 8 * runs.MAX_ROWS
