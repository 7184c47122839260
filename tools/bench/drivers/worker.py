"""One process of the application: `python -m bench.drivers.worker DRIVER PLACE NUMBER`.

Each line of stdin has a workload and its seconds, in JSON. The answer is a line with the number of operations.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import json
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, NamedTuple

from bench.drivers.workloads import THREADS, Operations, Workload

OURS: Final = "dbaccessor"
THEIRS: Final = "psycopg"


class Target(NamedTuple):
    """`place` is a member's directory for our driver, and the primary's URL for psycopg."""

    driver: str
    place: str

    def arguments(self, database: str, *, on_leader: bool = False) -> dict[str, Any]:
        if self.driver == THEIRS:
            return {"conninfo": self.place, "dbname": database}
        return {"directory": self.place, "database": database, **({"local_reads": False} if on_leader else {})}

    def connect(self, database: str, *, on_leader: bool = False) -> contextlib.closing[Any]:
        module = importlib.import_module(self.driver)
        return contextlib.closing(module.connect(**self.arguments(database, on_leader=on_leader), autocommit=True))


def _serve(target: Target, number: int, stack: contextlib.ExitStack) -> None:
    @functools.cache
    def operations(database: str, on_leader: bool, thread: int) -> Operations:
        db = stack.enter_context(target.connect(database, on_leader=on_leader))
        return Operations(db, number * THREADS + thread)

    @functools.cache
    def calls(work: Workload) -> list[Callable[[], object]]:
        if work.operation == "show_page":
            from bench.drivers import pages  # This sets Django up.

            return [stack.enter_context(pages.showing(target.arguments(work.database)))]
        numbers = range(THREADS if work.is_parallel else 1)
        return [getattr(operations(work.database, work.on_leader, thread), work.operation) for thread in numbers]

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
        _serve(Target(sys.argv[1], sys.argv[2]), int(sys.argv[3]), opened)
