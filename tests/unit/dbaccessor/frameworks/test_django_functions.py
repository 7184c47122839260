"""Our SQL functions for Django give the same results as the installed Django's."""

import contextlib
import itertools
import random
import sqlite3
import tracemalloc
import types
import uuid

import pytest
from django.db.backends.sqlite3 import _functions

from dbaccessor import errors
from dbaccessor.frameworks import django_functions
from dbaccessor.frameworks.functions import aggregates, texts

DATES = ("2024-02-29", "2021-01-03", "2024-12-30", "0987-10-01", "2026-7-4")
MOMENTS = (
    "2026-03-29 00:59:59.999999",  # Berlin's summer time begins a moment later.
    "2026-03-29 01:00:00",
    "2026-10-25 00:30:00.5",
    "2026-10-25 02:30:00",
    "2020-12-31 23:30:01.000001",
    "2026-06-15 12:00:00.1234567+02:00",
    "2026-06-15 12:00:00-05",
    "0002-01-01 00:00:00",
    "2026-06-15 12:00:00.123+02",
)
TIMES = ("00:00:00", "23:59:59.999999", "7:08:09.25")
OTHERS = (None, "", "soon", "2026-02-30", "2026-06-15T12:00:00", "25:00:00", 20260615, 1.5, b"2026-06-15")
OTHERS += ("2026-06-15 24:00:00", "2026-06-15 23:59:60", "2026-02-30 00:00:00", "2026-W25-1", "0000-01-01")
VALUES = (*DATES, *MOMENTS, *TIMES, *OTHERS)
ZONES = (None, "UTC", "Europe/Berlin", "Asia/Kathmandu", "America/Port-au-Prince", "Etc/GMT+3", "Etc/GMT-10")
ZONES += ("UTC+03:00", "UTC-09:30", "+3:00", "-11")
STORED_ZONES = (None, "UTC", "Europe/Berlin")
UNITS = ("year", "quarter", "month", "week", "day", "hour", "minute", "second")
PARTS = (*UNITS, "iso_year", "week_day", "iso_week_day", "microsecond")
TERMS = (*DATES[:2], *MOMENTS[:3], None, "soon", 0, -1, 86_400_000_001, 2**55 + 1, 2.5)
TEXTS = (None, "", "a", "añ😀z", b"ab")
NUMBERS = (None, -3, 0, 1, 2, 7, 0.5)
ARGUMENTS = {
    "django_date_extract": (PARTS, VALUES),
    "django_datetime_extract": (PARTS, VALUES, ZONES, STORED_ZONES),
    "django_time_extract": (PARTS, VALUES),
    "django_date_trunc": (UNITS, VALUES, ZONES, STORED_ZONES),
    "django_datetime_trunc": (UNITS, VALUES, ZONES, STORED_ZONES),
    "django_time_trunc": (UNITS, VALUES, ZONES, STORED_ZONES),
    "django_datetime_cast_date": (VALUES, ZONES, STORED_ZONES),
    "django_datetime_cast_time": (VALUES, ZONES, STORED_ZONES),
    "django_time_diff": (VALUES, VALUES),
    "django_timestamp_diff": (VALUES, VALUES),
    "django_format_dtdelta": (("+", " - ", None), TERMS, TERMS),
    "LPAD": (TEXTS, NUMBERS, TEXTS),
    "RPAD": (TEXTS, NUMBERS, TEXTS),
    "REPEAT": (TEXTS, NUMBERS),
    "BITXOR": (NUMBERS, NUMBERS),
    "COT": (NUMBERS,),
    "SIGN": (NUMBERS,),
    "regexp": ((None, "^a", "(?i)Ñ", "7"), (*TEXTS, 7)),
    **dict.fromkeys(("REVERSE", "MD5", "SHA1", "SHA224", "SHA256", "SHA384", "SHA512"), (TEXTS,)),
}


@pytest.fixture
def ours():
    def create_function(name, count, fn, *, deterministic=False, expands=False, constants=()):
        db.create_function(name, count, fn, deterministic=deterministic)

    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        functions = types.SimpleNamespace(create_function=create_function, create_aggregate=db.create_aggregate)
        django_functions.define(functions)
        yield db


@pytest.fixture
def djangos():
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        _functions.register(db)
        yield db


def call(db, name, *arguments):
    (result,) = db.execute(f"SELECT {name}({', '.join('?' * len(arguments))})", arguments).fetchone()
    return result


def aggregate(db, name, values):
    rows = ", ".join(["(?)"] * len(values))
    return db.execute(f"SELECT {name}(column1) FROM (VALUES {rows})", values).fetchone()[0]


def test_every_function_of_django_exists_and_is_deterministic_if_djangos_is(ours, djangos):
    query = "SELECT name, narg, flags & 0x800 FROM pragma_function_list"

    assert set(djangos.execute(query)) <= set(ours.execute(query))


@pytest.mark.parametrize("name", ARGUMENTS)
def test_function_returns_the_same_results_as_djangos(ours, djangos, name):
    compared = 0
    for arguments in itertools.product(*ARGUMENTS[name]):
        try:
            expected = call(djangos, name, *arguments)
        except sqlite3.OperationalError:
            continue
        is_mixed = {str, bytes} <= set(map(type, arguments)) and name.endswith("PAD")
        if not is_mixed:  # Django fails for most of these.
            assert repr(call(ours, name, *arguments)) == repr(expected), arguments
            compared += expected is not None

    assert compared >= 3


@pytest.mark.parametrize(("sign", "factor"), [("*", 3), ("*", 0.25), ("/", 3), ("/", None)])
def test_a_duration_is_scaled_as_django_scales_it(ours, djangos, sign, factor):
    arguments = "django_format_dtdelta", sign, 1_000_000, factor

    assert call(ours, *arguments) == call(djangos, *arguments)


@pytest.mark.parametrize("name", ["VAR_POP", "VAR_SAMP", "STDDEV_POP", "STDDEV_SAMP"])
def test_a_variance_is_as_exact_as_djangos_and_skips_null(ours, djangos, name):
    chance = random.Random(name)
    for offset in (0, 1e15, 2**62):
        values = [offset + chance.choice((chance.randrange(99), chance.random())) for _ in range(50)]

        assert aggregate(ours, name, [None, *values]) == pytest.approx(aggregate(djangos, name, values), rel=1e-15)

    assert aggregate(ours, name, [5, None]) == (0 if name.endswith("POP") else None)


@pytest.mark.parametrize(("name", "expected"), [("BIT_AND", 4), ("BIT_OR", 15), ("BIT_XOR", 15), ("ANY_VALUE", 12)])
def test_the_aggregates_of_django_6(ours, name, expected):
    assert aggregate(ours, name, [12, None, 6, 5]) == expected
    assert aggregate(ours, name, [None]) is None


def test_uuids_are_new_and_those_of_version_7_sort_by_time(ours):
    made = {version: [call(ours, f"UUIDV{version}") for _ in range(100)] for version in (4, 7)}

    for version, uuids in made.items():
        assert len(set(uuids)) == 100
        assert {(uuid.UUID(text).version, uuid.UUID(text).variant) for text in uuids} == {(version, uuid.RFC_4122)}
    assert made[7] == sorted(made[7])


@pytest.mark.parametrize(
    "arguments",
    [
        ("django_format_dtdelta", "*", "text", 3),
        ("django_date_extract", "__doc__", "2026-01-01"),
        ("django_datetime_cast_date", "2026-01-01 00:00:00", "../UTC", "UTC"),
        ("django_datetime_cast_date", "2026-01-01 00:00:00", "Europe/Atlantis", "UTC"),
    ],
)
def test_argument_that_django_never_passes_is_an_error(ours, arguments):
    with pytest.raises(sqlite3.OperationalError):
        call(ours, *arguments)


def test_a_padding_takes_only_the_memory_of_its_result():
    tracemalloc.start()
    try:
        assert texts.pad_left("a", 10_000, "bc" * 5000) == ("bc" * 5000)[:9999] + "a"
        with pytest.raises(errors.Refused):
            texts.pad_right("a", 1 << 40, "b")
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


def test_a_variance_keeps_no_rows():
    variance = aggregates.Variance(of_sample=False)
    tracemalloc.start()
    try:
        for value in range(20_000):
            variance.step(value / 3)
        assert tracemalloc.get_traced_memory()[1] < 10_000
    finally:
        tracemalloc.stop()
