"""Records the events that `health_verdict` checks: each member's health, and the commits of a patient writer."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from clusters import offline
from clusters.loopback import Cluster
from dbaccessor import errors
from demo import history

_POLL_SECONDS = 0.5
_WRITE = "CREATE TABLE IF NOT EXISTS beat (id INTEGER PRIMARY KEY, n); REPLACE INTO beat VALUES (0, random())"


@contextlib.contextmanager
def recording(cluster: Cluster, count: int, watched_members: Iterable[int], folder: Path) -> Iterator[None]:
    """Add events to the history in `folder` while the block runs. Each member has a thread, because it may hang."""
    stopped = threading.Event()

    def watch(n: int) -> None:
        while not stopped.wait(_POLL_SECONDS):
            section = {}
            with contextlib.suppress(ValueError):  # The response was an error, or was cut short.
                section = cluster.status(n).get("cluster") or {}
            facts = {key: section.get(key) for key in ("health", "stall", "leader")}
            out.write(history.line("health", member=n, at=time.monotonic(), **facts))

    async def write() -> None:
        # The other clients compete for one write lock and give up early, so they can fail while commits are only slow.
        with contextlib.closing(offline.database(cluster, range(count), "beat")) as database:
            while not stopped.is_set():
                with contextlib.suppress(errors.DbAccessorError):
                    await database.executescript(_WRITE, deadline_seconds=30)
                    out.write(history.line("beat", at=time.monotonic()))
                await asyncio.sleep(_POLL_SECONDS)

    with (folder / "health.jsonl").open("ab", buffering=0) as out, ThreadPoolExecutor(count + 1) as pool:
        threads = [pool.submit(asyncio.run, write()), *(pool.submit(watch, n) for n in watched_members)]
        try:
            yield
        finally:
            stopped.set()
        for thread in threads:
            thread.result()
