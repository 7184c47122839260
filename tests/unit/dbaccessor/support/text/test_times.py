"""Parsing a time that a user has typed."""

import time

import pytest

from dbaccessor.support.text import times

NOON = 1_799_409_600  # 2027-01-08 12:00 UTC


@pytest.fixture(autouse=True)
def central_europe():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    "text",
    ["2027-01-08 13:00", "2027-01-08t12:00:00z", " 2027-01-08 12:00:00 UTC\n", "'2027-01-08T07:00:00.000-05:00'"],
)
def test_a_time_without_a_zone_is_local(text):
    assert times.parse(text) == NOON


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *((text, "not a date with a time") for text in ("", "13:00", "2027-01-08", "08/01/2027 13:00", "yesterday")),
        ("0001-01-01 00:00", "not a date with a time"),
        ("2026-10-25 02:30", "ambiguous"),
        ("2027-03-28 02:30", "ambiguous"),
    ],
)
def test_an_incomplete_or_ambiguous_time_is_refused(text, cause):
    with pytest.raises(times.BadTime, match=cause):
        times.parse(text)


def test_a_zone_can_be_required():
    with pytest.raises(times.BadTime, match="no time zone"):
        times.parse("2027-01-08 13:00", needs_zone=True)
