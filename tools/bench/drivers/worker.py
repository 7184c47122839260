"""One process of the application: `python -m bench.drivers.worker TARGET NUMBER`, with a `Target` in JSON.

Each line of stdin specifies a workload and its duration in seconds, in JSON. The response is a line with the number of
operations.
"""

from __future__ import annotations

import contextlib
import functools
import json
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, NamedTuple

import psycopg
import psycopg.rows

import dbaccessor
from bench.drivers import bursts
from bench.drivers.workloads import THREADS, Operations, Workload

OURS: Final = "dbaccessor"
THEIRS: Final = "psycopg"
FILE: Final = "sqlite3"


class _FileConnection(sqlite3.Connection):
    """A connection to a plain file, with a `transaction` method like that of the other two drivers."""

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        with self:
            self.execute("BEGIN IMMEDIATE")
            yield


class Target(NamedTuple):
    """The database that a worker connects to.

    `place` is the primary's URL for psycopg, and a directory for sqlite3.

    For our driver, it is a member's directory or the credentials directory.
    """

    driver: str
    place: str
    is_remote: bool = False

    def arguments(self, database: str) -> dict[str, Any]:
        """Return the arguments of the driver's `connect`."""
        if self.driver == THEIRS:
            return {"conninfo": self.place, "dbname": database}
        if self.is_remote:
            return {"tls": Path(self.place, database), "database": database}
        return {"directory": self.place, "database": database}

    def connect(self, database: str, *, on_leader: bool = False, named_rows: bool = False) -> contextlib.closing[Any]:
        """Return an autocommit connection. With every driver, rows are tuples, or named rows if `named_rows` is set."""
        if self.driver == FILE:
            file = sqlite3.connect(
                Path(self.place, f"{database}.sqlite"), isolation_level=None, factory=_FileConnection
            )
            file.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")
            file.row_factory = sqlite3.Row if named_rows else None
            return contextlib.closing(file)
        arguments = self.arguments(database)
        if self.driver == THEIRS:
            row_factory: Any = psycopg.rows.namedtuple_row if named_rows else psycopg.rows.tuple_row
            return contextlib.closing(psycopg.connect(**arguments, autocommit=True, row_factory=row_factory))
        if on_leader:
            arguments["local_reads"] = False
        db = dbaccessor.connect(**arguments, autocommit=True)
        db.named_rows = named_rows
        return contextlib.closing(db)


def _serve(target: Target, number: int, stack: contextlib.ExitStack) -> None:
    @functools.cache
    def operations(thread: int, database: str, *, on_leader: bool, named_rows: bool, concurrent: bool) -> Operations:
        db = stack.enter_context(target.connect(database, on_leader=on_leader, named_rows=named_rows))
        if target.driver == OURS:
            db.concurrent = concurrent
        return Operations(db, number * THREADS + thread)

    @functools.cache
    def calls(work: Workload) -> list[Callable[[], object]]:
        if work.operation == "show_page":
            from bench.drivers import pages  # This sets Django up.

            return [stack.enter_context(pages.showing(target.arguments(work.database)))]
        if work.operation == "burst":
            return [stack.enter_context(bursts.writing(target.arguments(work.database)))]
        options = {"on_leader": work.on_leader, "named_rows": work.named_rows, "concurrent": work.is_concurrent}
        callers = (operations(thread, work.database, **options) for thread in range(work.threads))
        return [getattr(caller, work.operation) for caller in callers]

    with ThreadPoolExecutor(THREADS) as threads:
        for line in sys.stdin:
            fields, seconds = json.loads(line)
            work = Workload(*fields)
            own, *others = calls(work)
            repeat = functools.partial(_repeat, time.monotonic() + seconds, work.pause_seconds)
            counts = threads.map(repeat, others)
            print(repeat(own) + sum(counts), flush=True)


def _repeat(until: float, pause_seconds: float, call: Callable[[], object]) -> int:
    count = 0
    while not count or time.monotonic() < until:
        call()
        count += 1
        if pause_seconds:
            time.sleep(pause_seconds)
    return count


if __name__ == "__main__":
    with contextlib.ExitStack() as opened:
        _serve(Target(*json.loads(sys.argv[1])), int(sys.argv[2]), opened)
