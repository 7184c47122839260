import datetime

import pytest

from controller.jobs import schedule
from controller.jobs.definition import Definition


def at(text):
    return datetime.datetime.fromisoformat(f"{text}Z").timestamp()


def test_only_the_latest_missed_slot_is_due():
    nightly, frequent = Definition(cron="30 3 * * *"), Definition(every_seconds=60)

    assert schedule.due_slot(nightly, at("2030-01-01T03:30"), at("2030-01-05T12:00")) == at("2030-01-05T03:30")
    assert schedule.due_slot(nightly, at("2030-01-01T03:30"), at("2030-01-02T03:29:59")) is None
    assert schedule.due_slot(nightly, at("2030-01-01T03:30"), at("2030-01-02T03:30")) == at("2030-01-02T03:30")
    assert [schedule.due_slot(frequent, 60, now) for now in (119.9, 120, 500)] == [None, 120, 480]


@pytest.mark.parametrize("day", ["2030-03-30", "2030-10-26"], ids=["clocks go forward", "clocks go back"])
@pytest.mark.parametrize(("cron", "count"), [("30 2 * * *", 3), ("*/30 * * * *", 144)])
def test_each_slot_is_due_once_when_the_clocks_change(day, cron, count):
    definition, slots = Definition(cron=cron, timezone="Europe/Berlin"), []
    cursor = start = at(f"{day}T00:00")

    for now in range(int(start), int(start) + 3 * 86400 + 1, 600):
        if (slot := schedule.due_slot(definition, cursor, now)) is not None:
            slots.append(cursor := slot)
            assert now - slot < 600

    assert len(slots) == len(set(slots)) == count


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"cron": "every night"}, "no cron expression"),
        ({"cron": "0 0 30 2 *"}, "no cron expression|never due"),
        ({"cron": "@daily", "timezone": "Berlin"}, "no time zone"),
    ],
)
def test_wrong_schedule_is_refused(arguments, reason):
    with pytest.raises(ValueError, match=reason):
        schedule.check(Definition(**arguments), 0)


def test_slot_that_is_overdue_in_a_repeated_hour_is_the_latest():
    chatham, berlin = (
        Definition(cron="15 */2 * * *", timezone="Pacific/Chatham"),
        Definition(cron="30 2 * * *", timezone="Europe/Berlin"),
    )

    assert 0 <= 1806765200 - schedule.due_slot(chatham, 1806000000, 1806765200) < 3 * 3600
    assert schedule.due_slot(berlin, at("2030-10-20T00:00"), at("2030-10-27T01:10")) == at("2030-10-27T00:30")
