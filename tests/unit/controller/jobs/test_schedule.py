import datetime
import importlib.resources
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from controller.jobs import job, schedule
from controller.jobs.definition import Definition


def at(text):
    return datetime.datetime.fromisoformat(f"{text}Z").timestamp()


@pytest.mark.parametrize(("zone", "expected"), [("America/Vancouver", "10:30"), ("Site/Office", "11:30")])
def test_machine_rules_apply_only_to_a_zone_that_tzdata_lacks(tmp_path, zone, expected):
    # Vancouver had the same rules as Los Angeles until 2026.
    old_rules = importlib.resources.files("tzdata") / "zoneinfo/America/Los_Angeles"
    (tmp_path / zone).parent.mkdir()
    (tmp_path / zone).write_bytes(old_rules.read_bytes())
    program = f"""
from controller.jobs import definition, schedule
print(schedule.next_slot(definition.Definition(cron="30 3 * * *", timezone={zone!r}), {at("2027-01-10T00:00")}))
"""

    slot = subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"PYTHONTZPATH": str(tmp_path)})

    assert float(slot) == at(f"2027-01-10T{expected}")


@pytest.mark.parametrize("day", ["2030-03-30", "2030-10-26"], ids=["clocks go forward", "clocks go back"])
@pytest.mark.parametrize(
    "cron", ["30 2,3 * * *", "0 2,4 * * *", "0 1-3 * * *", "*/30 2 * * *", "0 */2 * * *", "@hourly"]
)
def test_no_slot_counts_as_postponed_while_the_rules_are_unchanged(day, cron):
    definition = Definition(cron=cron, timezone="Europe/Berlin")
    slot = at(f"{day}T00:00")

    for _ in range(48):
        slot = schedule.next_slot(definition, slot)
        assert schedule.postponed_slot(definition, slot) == slot


def test_only_the_latest_missed_slot_is_due():
    nightly, frequent = Definition(cron="30 3 * * *"), Definition(every_seconds=60)

    assert schedule.due_slot(nightly, at("2030-01-01T03:30"), at("2030-01-05T12:00")) == at("2030-01-05T03:30")
    assert schedule.due_slot(nightly, at("2030-01-01T03:30"), at("2030-01-02T03:29:59")) is None
    assert schedule.due_slot(nightly, at("2030-01-01T03:30"), at("2030-01-02T03:30")) == at("2030-01-02T03:30")
    assert [schedule.due_slot(frequent, 60, now) for now in (119.9, 120, 500)] == [None, 120, 480]


@pytest.mark.parametrize("day", ["2030-03-30", "2030-10-26"], ids=["clocks go forward", "clocks go back"])
@pytest.mark.parametrize(("cron", "count"), [("30 2 * * *", 3), ("30 2 ? * FRI-MON", 3), ("*/30 * * * *", 144)])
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
        ({"cron": "every night"}, "not a five-field cron expression"),
        ({"cron": "0 0 30 2 *"}, "not a cron expression|never due"),
        ({"cron": "@daily", "timezone": "New York"}, "not a valid time zone.*'America/New_York'"),
        ({"cron": "@daily", "timezone": "GMT+2"}, "'Europe/Berlin'; an offset or abbreviation"),
        ({"cron": "@daily", "timezone": "est"}, "no daylight saving time"),
        ({"cron": "TZ=Asia/Tokyo @daily", "timezone": "Europe/Berlin"}, "remove one"),
        ({"cron": "30 2 * * * *"}, r"6 fields.*second.*'2 \* \* \* \*'.*year.*'30 2 \* \* \*' \(At 02:30"),
        ({"cron": "0 30 2 ? * 2 2030"}, "7 fields.*1 is Monday here"),
        ({"cron": "*/10 * * * * *"}, "seconds.*`every`"),
        ({"cron": "0 3 * * * /usr/bin/export"}, "five-field"),
        ({"cron": ""}, "five-field"),
        ({"cron": ["@daily"]}, "a single string"),
        ({"cron": "*/90 * * * *"}, r"timedelta\(minutes=90\)"),
        ({"cron": "0 0/36 * * *"}, r"timedelta\(hours=36\)"),
        ({"cron": "0 0 * * MON/14"}, r"timedelta\(days=14\)"),
        ({"cron": "0 24-2 * * *"}, "bad hour"),
        ({"cron": "H 3 * * *"}, "random time"),
        ({"cron": "@reboot"}, "omit `cron`"),
        ({"cron": "0 0 * * *" + " " * 100_000}, "longer than 2000"),
        ({"cron": "@nightly"}, "one of @hourly"),
        ({"cron": "@every 5"}, "units s, m, h or d"),
        ({"cron": "@every 500ms"}, "whole number of seconds"),
        ({"cron": "@every 1 month"}, "units s, m, h or d"),
        ({"cron": "@every 24h", "timezone": "Europe/Berlin"}, "ignores the time zone"),
    ],
)
def test_invalid_schedule_is_refused(arguments, reason):
    with pytest.raises(ValueError, match=reason):
        schedule.check(Definition(**arguments), 0)


def test_slot_that_is_overdue_in_a_repeated_hour_is_the_latest():
    chatham, berlin = (
        Definition(cron="15 */2 * * *", timezone="Pacific/Chatham"),
        Definition(cron="30 2 * * *", timezone="Europe/Berlin"),
    )

    assert 0 <= 1806765200 - schedule.due_slot(chatham, 1806000000, 1806765200) < 3 * 3600
    assert schedule.due_slot(berlin, at("2030-10-20T00:00"), at("2030-10-27T01:10")) == at("2030-10-27T00:30")


@pytest.mark.parametrize(
    ("cron", "zone", "stored"),
    [
        ("0 3 * * SAT-SUN", "utc", "0 3 * * SAT,SUN UTC"),
        ("0 3 * * 5-1", "Z", "0 3 * * FRI,SAT,SUN,MON UTC"),
        ("0 3 * * 7-1", "UTC", "0 3 * * SUN,MON UTC"),
        ("0 22-4/2 * nov-February *", "UTC", "0 22,0,2,4 * NOV,DEC,JAN,FEB * UTC"),
        ("0 3 ? * Monday-Thurs", " america/new york", "0 3 * * Mon-Thu America/New_York"),
        ("0, 30\t3 1 * ?  # monthly", "UTC", "0,30 3 1 * * UTC"),
        ("CRON_TZ=Europe/Berlin @Daily", "UTC", "@daily Europe/Berlin"),
        ("@every 5m", "utc", "every 300 s"),
        ("@every 1h30m", "UTC", "every 5400 s"),
        ("@every 1.1 hours", "UTC", "every 3960 s"),
        ("*/60  */24 L * thu#2", "UTC", "*/60  */24 L * thu#2 UTC"),
    ],
)
def test_common_spellings_are_stored_in_a_form_that_every_release_reads(cron, zone, stored):
    definition = Definition(cron=cron, timezone=zone)

    schedule.check(definition, 0)

    assert schedule.normalized(definition).schedule == stored


@pytest.mark.parametrize(
    ("cron", "zone", "slot"),
    [("30 2 * * * *", "UTC", "00:02:30"), ("*/90 * * * *", "UTC", "01:00"), ("0 3 * * *", "EST", "08:00")],
)
def test_ambiguous_schedule_that_is_installed_imports_and_keeps_its_meaning(cron, zone, slot):
    definition = job(cron=cron, timezone=zone)(lambda: None).definition

    assert schedule.normalized(definition) == definition
    assert schedule.next_slot(definition, at("2030-01-01T00:00")) == at(f"2030-01-01T{slot}")


def test_the_manual_says_which_expressions_are_refused():
    page = (Path(__file__).parents[4] / "docs/reference/schedules.md").read_text()
    cells = [re.findall(r"^\| (`[^|]*)", section, re.MULTILINE) for section in page.split("\n## ")[1:3]]
    accepted, refused = ("".join(column).split("`")[1::2] for column in cells)

    assert accepted
    assert refused
    for cron in accepted:
        schedule.check(Definition(cron=cron), 0)
    for cron in refused:
        with pytest.raises(ValueError, match=re.escape(cron)):
            schedule.check(Definition(cron=cron), 0)
