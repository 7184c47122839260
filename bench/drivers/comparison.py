"""Measures all drivers in turn, round after round, because the machine's speed changes over time.

One caller in this process uses TCP on loopback, without TLS. Our drivers reach three members through the leader's
proxy, and every read is linearizable. Bare libdqlite gets the wire code of DB-API, and its reads ask no voter.
PostgreSQL has two standbys and `synchronous_standby_names = 'ANY 1 (*)'`, and its reads ask no standby. It is the
installed one, or else the distribution's, unpacked. SQLAlchemy runs text statements with the isolation level
AUTOCOMMIT.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import dbaccessor
from bench.cluster import BenchError, Cluster
from bench.drivers import barenodes, callers, postgres
from bench.numbers import ratio
from dbaccessor import dbapi, errors

WORK = ("reads", "commits")
DRIVERS = ("async API", "DB-API", "SQLAlchemy", "psycopg", "SQLAlchemy+psycopg", "bare libdqlite")
PAIRS = (("DB-API", "psycopg"), ("DB-API", "bare libdqlite"), ("SQLAlchemy", "SQLAlchemy+psycopg"))
_WARM_UP_SECONDS = 0.3


def name(work: str, driver: str) -> str:
    return f"{work} of one caller, {driver}, per s"


def measure(
    note: Callable[[str, float], None], cluster: Cluster, folder: Path, rounds: int, seconds: float
) -> dict[str, str]:
    """Pass each result to `note`. Return what was left out, with the reason."""
    problem, members = postgres.available(), cluster.addresses
    with contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        use = stack.enter_context
        try:
            found = {
                "DB-API": use(callers.db_api(members)),
                "async API": use(callers.async_api(members)),
                "SQLAlchemy": use(callers.alchemy("dbaccessor:///bench", members=members)),
                "bare libdqlite": callers.bare(use(barenodes.running(folder))),
            }
            if problem is None:
                url = use(postgres.running(folder))
                found["psycopg"] = use(callers.postgres(url))
                found["SQLAlchemy+psycopg"] = use(callers.alchemy(url.replace(":", "+psycopg:", 1)))
            for _ in range(rounds):
                for driver, caller in found.items():
                    for work, rate in zip(WORK, caller, strict=True):
                        rate(_WARM_UP_SECONDS)
                        note(name(work, driver), round(rate(seconds)))
        except (dbapi.Error, errors.DbAccessorError) as error:
            raise BenchError(f"a driver failed: {error}") from error
    return {} if problem is None else {"PostgreSQL": problem}


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    return {
        f"{work}, {ours} / {theirs}": ratio(values[name(work, ours)], values[name(work, theirs)])
        for work in WORK
        for ours, theirs in PAIRS
        if name(work, ours) in values and name(work, theirs) in values
    }
