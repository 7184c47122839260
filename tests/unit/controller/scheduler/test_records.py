import random

import pytest
from msgspec.structs import replace

from controller.jobs.definition import Definition
from controller.scheduler import records
from controller.scheduler.records import Ended, JobId, Move, Record, Started
from dbaccessor.client.aio import namespaces

MINUTELY, ALWAYS = Definition(every_seconds=60), Definition()


def started(record, now, definition=MINUTELY):
    return record.start(definition, Started(f"run at {now}", "0", "digest", now))


def ended(record, outcome, definition=MINUTELY, move_to=None, after=1):
    error = "" if outcome == "succeeded" else "boom"
    return record.end(definition, Ended(record.running, outcome, record.running.time + after, error), move_to)


@pytest.mark.parametrize("seed", range(20))
def test_no_slot_starts_twice_under_failovers_restores_pauses_and_skewed_clocks(seed):
    dice, now, epoch, slots = random.Random(seed), 1e9, 1, []
    backup = record = Record().adopt(MINUTELY, "1", now)
    for _ in range(500):
        now += dice.choice([0, 1, 30, 200])
        seen = now - dice.choice([0, 0, 90])  # The holder's clock may be slow.
        match dice.choice(["start", "start", "start", "end", "end", "failover", "backup", "restore", "pause"]):
            case "start" if (new := started(record, seen)) != record:
                slots.append((record := new).running.slot)
            case "end" if record.running:
                record = ended(record, dice.choice(["succeeded", "failed"]))
            case "failover":
                record = record.adopt(MINUTELY, str(epoch), seen)
            case "backup":
                backup = record
            case "restore":
                record = backup.adopt(MINUTELY, str(epoch := epoch + 1), now)
            case "pause":
                record = replace(record, is_paused=True).resume(seen)

    assert len(slots) > 20 and slots == sorted(set(slots))


def test_next_holder_finds_an_interrupted_run_and_makes_up_for_the_latest_slot():
    record = started(Record(epoch="1"), 61).adopt(MINUTELY, "1", 250)

    assert record.last.outcome == "interrupted" and record.problem.startswith("was interrupted on controller 0")
    assert started(record, 250).running.slot == 240


def test_restore_does_not_revive_a_request():
    record = Record(epoch="1", is_requested=True).adopt(MINUTELY, "2", 70)

    assert record.due_at(MINUTELY, 70) == 120


def test_requested_run_takes_no_slot():
    record = started(Record(cursor=60, is_requested=True), 70)

    assert (record.running.slot, record.cursor, record.is_requested) == (None, 60, False)


@pytest.mark.parametrize("state", [{"is_paused": True}, {"move": Move("id", "1")}])
def test_paused_or_moving_job_does_not_start(state):
    assert started(Record(**state), 61).running is None


def test_failure_moves_the_job_and_shows_until_a_success():
    failed = ended(started(Record(), 61), "failed", move_to="1")

    assert (failed.move.to, failed.problem) == ("1", "failed on controller 0: boom")
    assert ended(started(replace(failed, move=None), 121), "succeeded").problem is None


def test_interruption_is_no_problem_for_a_job_that_always_runs():
    assert ended(started(Record(), 1, ALWAYS), "interrupted", ALWAYS).problem is None


def test_job_that_keeps_losing_its_lease_is_reported_and_delayed():
    record = started(Record(), 1, ALWAYS)

    assert record.note_success(20).adopt(ALWAYS, "", 30).problem is None
    assert "was interrupted" in record.adopt(ALWAYS, "", 5).problem
    assert record.adopt(ALWAYS, "", 5).restart_delay_seconds("digest") == 1


def test_job_that_fails_after_minutes_does_not_recover_before_its_next_failure():
    record = ended(started(Record(), 1, ALWAYS), "failed", ALWAYS, after=120)

    assert record.recovery_seconds > 120
    assert (record.restart_delay_seconds("digest"), record.restart_delay_seconds("mended")) == (1, 0)


def test_resume_repairs_only_a_cursor_set_by_a_wrong_clock():
    assert Record(is_paused=True, cursor=1e6).resume(100).cursor == 100
    assert Record(is_paused=True, cursor=120).resume(100).cursor == 120


def test_flapping_job_gets_few_events():
    record, told = Record(), []
    for second in range(1, 3000):
        run = started(record, second, every := Definition(every_seconds=1))
        record, text = records.with_event(run, ended(run, "failed" if second % 2 else "succeeded", every), second)
        told += [text] * bool(text)

    assert told == ["failed on controller 0: boom", "is working again"] * 3


def test_every_job_has_a_valid_database_name():
    namespaces.check_name(JobId("archive-wal").database)
    namespaces.check_name(JobId("a" * 40, "5f2b1a7e-0c1d-4e5f-8a9b-0123456789ab").database)
