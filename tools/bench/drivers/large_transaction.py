"""Times one large transaction, and the longest wait that it causes for a writer in another database."""

from __future__ import annotations

import statistics
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from bench.drivers import workloads
from bench.drivers.worker import OURS, THEIRS, Target
from bench.numbers import paired_ratio

DATABASES: Final = (workloads.BLOG, "narrow")
_MIB: Final = 32
_THROUGHPUT: Final = "throughput, MiB/s"
_WAIT: Final = "longest wait of another writer, ms"
# The rows are too short for PostgreSQL to compress them. Four fill a 4 KiB page.
_INSERT: Final = (
    f"WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {_MIB * 1024})"
    f" INSERT INTO bulk (id, body) SELECT i, i || '{'word ' * 198}' FROM n"
)
_WRITER_PAUSE_SECONDS: Final = 0.005
# The other writer continues this long after the commit, while the followers apply it.
_AFTERMATH_SECONDS: Final = 1.5


def name(quantity: str, driver: str) -> str:
    return f"{workloads.LARGE_TRANSACTION}, {driver}, {quantity}"


def measure(note: Callable[[str, float], None], targets: Sequence[Target], rounds: int) -> None:
    """Pass each result to `note`. `workloads.fill` must have prepared `DATABASES`."""
    for number in range(rounds):
        for target in reversed(targets) if number % 2 else targets:
            with target.connect(DATABASES[0]) as db, target.connect(DATABASES[1]) as other_db:
                db.execute("CREATE TABLE bulk (id INTEGER PRIMARY KEY, body TEXT)")
                seconds, wait_seconds = _insert_with_concurrent_writer(db, other_db)
                db.execute("DROP TABLE bulk")
                time.sleep(_AFTERMATH_SECONDS)
            note(name(_THROUGHPUT, target.driver), round(_MIB / seconds, 1))
            note(name(_WAIT, target.driver), round(1000 * wait_seconds, 1))


def _insert_with_concurrent_writer(db: Any, other_db: Any) -> tuple[float, float]:
    """Return the duration of the large transaction, and that of the other writer's slowest commit."""
    stop = threading.Event()

    def write() -> float:
        longest_seconds = 0.0
        while not stop.wait(_WRITER_PAUSE_SECONDS):
            longest_seconds = max(longest_seconds, _time(other_db, "UPDATE item SET owner = -owner WHERE id = 1"))
        return longest_seconds

    other_db.execute("UPDATE item SET owner = -owner WHERE id = 1")  # Connect before the measurement.
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            seconds = _time(db, _INSERT)
            time.sleep(_AFTERMATH_SECONDS)
        finally:
            stop.set()
        return seconds, writer.result()


def _time(db: Any, sql: str) -> float:
    start_time = time.perf_counter()
    db.execute(sql)
    return time.perf_counter() - start_time


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    return {
        name(quantity, f"{OURS} / {THEIRS}"): paired_ratio(ours, theirs)
        for quantity in (_THROUGHPUT, _WAIT)
        if (ours := values.get(name(quantity, OURS))) and (theirs := values.get(name(quantity, THEIRS)))
    }


def markdown(values: Mapping[str, Sequence[float]]) -> Iterator[str]:
    """Yield the lines of the table, if it was measured."""
    if name(_WAIT, OURS) not in values:
        return
    yield f"| {workloads.LARGE_TRANSACTION} | {OURS} | {THEIRS} | relative to {THEIRS} | range |"
    yield "|---|---|---|---|---|"
    for quantity in _THROUGHPUT, _WAIT:
        series = (values.get(name(quantity, driver)) for driver in (OURS, THEIRS))
        cells = [f"{statistics.median(samples):,.0f}" if samples else "" for samples in series]
        ratio = ratios(values).get(name(quantity, f"{OURS} / {THEIRS}"))
        cells += [f"{ratio['median']:.2f}", f"{ratio['min']:.2f} to {ratio['max']:.2f}"] if ratio else ["", ""]
        yield f"| {quantity} | {' | '.join(cells)} |"
    yield ""
