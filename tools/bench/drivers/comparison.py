"""Times a single caller through each of our interfaces, psycopg and bare libdqlite, alternating over many rounds.

Local reads are disabled in our drivers, so that every statement goes through the leader's proxy. Bare libdqlite is
driven by the DB-API's protocol code. It has no TLS, and its reads neither consult a voter nor refresh the schema.
SQLAlchemy runs text statements with the AUTOCOMMIT isolation level.
"""

from __future__ import annotations

import contextlib
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from bench.drivers import bare_nodes, callers, network, servers
from bench.numbers import paired_ratio

WORK = ("reads", "commits")
DRIVERS = ("async API", "DB-API", "SQLAlchemy", "psycopg", "SQLAlchemy+psycopg", "bare libdqlite")
PAIRS = (("DB-API", "psycopg"), ("DB-API", "bare libdqlite"), ("SQLAlchemy", "SQLAlchemy+psycopg"))


def name(work: str, driver: str) -> str:
    return f"{work} of one caller, {driver}, per s"


def measure(note: Callable[[str, float], None], folder: Path, rounds: int, seconds: float) -> dict[str, str]:
    """Pass each result to `note`. Return what was skipped, with the reason. Raises BenchError."""
    with contextlib.ExitStack() as stack:
        use = stack.enter_context
        running = use(servers.running(folder, use(network.loopback()), ["bench"]))
        arguments = {"directory": str(running.follower), "local_reads": False}
        callers_by_driver = {
            "DB-API": use(callers.db_api(arguments)),
            "async API": use(callers.async_api(arguments)),
            "SQLAlchemy": use(callers.alchemy("dbaccessor:///bench", **arguments)),
            "bare libdqlite": callers.bare(use(bare_nodes.running(folder))),
        }
        if running.url is not None:
            callers_by_driver["psycopg"] = use(callers.postgres(running.url))
            callers_by_driver["SQLAlchemy+psycopg"] = use(callers.alchemy(running.url.replace(":", "+psycopg:", 1)))
        for _ in range(rounds):
            for driver, caller in callers_by_driver.items():
                for work, rate in zip(WORK, caller, strict=True):
                    rate(seconds / 4)  # Warm up.
                    note(name(work, driver), round(rate(seconds), 1))
    return running.skipped


def markdown(values: Mapping[str, Sequence[float]]) -> Iterator[str]:
    """Yield the lines of the table of the drivers, if it was measured."""
    if not (drivers := [driver for driver in DRIVERS if all(name(work, driver) in values for work in WORK)]):
        return
    yield "| driver | reads/s | commits/s |"
    yield "|---|---|---|"
    for driver in drivers:
        rates = " | ".join(f"{statistics.median(values[name(work, driver)]):,.0f}" for work in WORK)
        yield f"| {driver} | {rates} |"
    yield ""


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    return {
        f"{work}, {ours} / {theirs}": paired_ratio(values[name(work, ours)], values[name(work, theirs)])
        for work in WORK
        for ours, theirs in PAIRS
        if name(work, ours) in values and name(work, theirs) in values
    }
