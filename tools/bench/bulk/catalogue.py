"""Lists the bulk workloads with their sizes and targets, and runs their trials in a worker process."""

from __future__ import annotations

import contextlib
import pkgutil
import tempfile
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final, NamedTuple

from bench.bulk.trial import DATABASE, Trial
from bench.drivers.worker import FILE, THEIRS, Target


class Workload(NamedTuple):
    """One row of the tables.

    `function` is in this package, and is called with a `Trial` and `arguments`. It is imported on first use, because
    Django's settings are global.

    `max_ratio` limits our time divided by the baseline's. With added latency, it is `max_delayed_ratio`.
    """

    function: str
    usual_size: int
    unit: str = "rows"
    max_ratio: float | None = 2
    max_delayed_ratio: float | None = 1
    baseline: str = THEIRS
    arguments: tuple[str, ...] = ()
    is_async: bool = False
    needs_member: bool = False


_THROUGH_BOTH_INTERFACES: Final = {
    "executemany INSERT": Workload("statements:insert", 3000),
    "executemany UPDATE": Workload("statements:update", 3000),
    "executemany DELETE": Workload("statements:delete", 3000),
    "script": Workload("statements:run_script", 1000, "INSERTs"),
    "streaming": Workload("statements:stream", 20_000),
    "write BLOBs": Workload("statements:write_blobs", 1, "× 2 MiB"),
    "read BLOBs": Workload("statements:read_blobs", 1, "× 2 MiB"),
    "ORM flush": Workload("alchemy:flush", 300, "objects"),
    "reflection": Workload("alchemy:reflect", 10, "tables", max_ratio=None, max_delayed_ratio=None),
}
_MONTH_FILTER: Final = Workload("filters:by_month", 10_000, max_ratio=1.5, max_delayed_ratio=None, baseline=FILE)
WORKLOADS: Final = {
    **{
        f"{label}, {interface}": work._replace(is_async=interface == "asyncio")
        for label, work in _THROUGH_BOTH_INTERFACES.items()
        for interface in ("DB-API", "asyncio")
    },
    "load a dump": Workload("commands:load_dump", 2000, max_delayed_ratio=0.1, needs_member=True),
    "import a file": Workload("commands:import_file", 30_000, max_delayed_ratio=2, needs_member=True),
    "Django month filter, UTC": _MONTH_FILTER._replace(arguments=("UTC",)),
    "Django month filter, Paris": _MONTH_FILTER._replace(arguments=("Europe/Paris",)),
    "Django regex filter": _MONTH_FILTER._replace(function="filters:by_regex"),
}


def serve(target: Target, pipe: Connection) -> None:
    """Respond to each workload and scale from `pipe` with the seconds of one trial, or with an error message."""
    with contextlib.suppress(EOFError):
        while True:
            work, scale = pipe.recv()
            try:
                pipe.send(_run_trial(work, target, scale))
            except Exception as error:  # noqa: BLE001
                pipe.send(repr(error))


def _run_trial(work: Workload, target: Target, scale: int) -> float:
    with target.connect(DATABASE) as db, tempfile.TemporaryDirectory(prefix="ha-controller-bench-") as folder:
        trial = Trial(target, db, Path(folder), work.usual_size * scale, work.is_async)
        trial.drop_tables()
        pkgutil.resolve_name(f"{__package__}.{work.function}")(trial, *work.arguments)
    return trial.seconds
