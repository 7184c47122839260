"""Defines the SQL functions that Django's queries call, for the node in this process. This does not need Django.

Every member must compute the same results, because an index or a generated column may store them. A controller also
lets related applications call the functions, and Django's own have no bounds on memory. These are therefore
reimplementations, and tests/unit/dbaccessor/frameworks/test_django_functions.py compares them with Django's. SQLite has
SIGN and the other mathematical functions itself.
"""

from __future__ import annotations

import math
import operator
import random
import secrets
import time
import uuid
from collections.abc import Callable
from functools import partial

from dbaccessor.dqlite.udf_bindings import Functions
from dbaccessor.frameworks import regexp
from dbaccessor.frameworks.functions import aggregates, dates, texts


def define(functions: Functions) -> None:
    regexp.define(functions)
    deterministic = partial(functions.create_function, deterministic=True)

    deterministic("django_date_extract", 2, dates.extract, constants=(0,))
    deterministic("django_datetime_extract", 4, dates.extract, constants=(0, 2, 3))
    deterministic("django_time_extract", 2, dates.extract_from_time, constants=(0,))
    deterministic("django_date_trunc", 4, dates.truncate_to_date, constants=(0, 2, 3))
    deterministic("django_datetime_trunc", 4, dates.truncate, constants=(0, 2, 3))
    deterministic("django_time_trunc", 4, dates.truncate_to_time, constants=(0, 2, 3))
    deterministic("django_datetime_cast_date", 3, dates.to_date, constants=(1, 2))
    deterministic("django_datetime_cast_time", 3, dates.to_time, constants=(1, 2))
    deterministic("django_time_diff", 2, dates.subtract_times)
    deterministic("django_timestamp_diff", 2, dates.subtract_moments)
    deterministic("django_format_dtdelta", 3, dates.combine, constants=(0,))

    deterministic("LPAD", 3, _unless_null(texts.pad_left), expands=True)
    deterministic("RPAD", 3, _unless_null(texts.pad_right), expands=True)
    deterministic("REPEAT", 2, _unless_null(texts.repeat), expands=True)
    deterministic("REVERSE", 1, _unless_null(texts.reverse))
    for algorithm in ("md5", "sha1", "sha224", "sha256", "sha384", "sha512"):
        deterministic(algorithm.upper(), 1, _unless_null(partial(texts.digest, algorithm)))

    deterministic("BITXOR", 2, _unless_null(operator.xor))
    deterministic("COT", 1, _unless_null(_cotangent))
    functions.create_function("RAND", 0, random.random)
    functions.create_function("UUIDV4", 0, _new_uuid4)
    functions.create_function("UUIDV7", 0, _new_uuid7)

    functions.create_aggregate("VAR_POP", 1, partial(aggregates.Variance, of_sample=False))
    functions.create_aggregate("VAR_SAMP", 1, partial(aggregates.Variance, of_sample=True))
    functions.create_aggregate("STDDEV_POP", 1, partial(aggregates.StandardDeviation, of_sample=False))
    functions.create_aggregate("STDDEV_SAMP", 1, partial(aggregates.StandardDeviation, of_sample=True))
    functions.create_aggregate("BIT_AND", 1, partial(aggregates.Bitwise, operator.and_))
    functions.create_aggregate("BIT_OR", 1, partial(aggregates.Bitwise, operator.or_))
    functions.create_aggregate("BIT_XOR", 1, partial(aggregates.Bitwise, operator.xor))
    functions.create_aggregate("ANY_VALUE", 1, aggregates.FirstValue)


def _unless_null(compute: Callable[..., object]) -> Callable[..., object]:
    """Wrap `compute` so that it returns NULL if any argument is NULL."""
    return lambda *arguments: None if None in arguments else compute(*arguments)


def _cotangent(angle: float) -> float:
    return 1 / math.tan(angle)


def _new_uuid4() -> str:
    return uuid.uuid4().hex


def _new_uuid7() -> str:
    """Return a UUID that sorts by time. Its 12 bits after the version are a fraction of the millisecond (RFC 9562)."""
    milliseconds, nanoseconds = divmod(time.time_ns(), 1_000_000)
    fraction = nanoseconds * 4096 // 1_000_000
    variant_and_random = 0b10 << 62 | secrets.randbits(62)
    return f"{milliseconds:012x}7{fraction:03x}{variant_and_random:016x}"
