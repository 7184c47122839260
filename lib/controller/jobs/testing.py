"""Runs a job in this process, without a controller: for pytest, and for `hactl try-job`."""

from __future__ import annotations

import asyncio
import datetime
import inspect
import logging
import os
import tempfile
import threading
import time
from collections.abc import Awaitable, Mapping
from pathlib import Path

from controller.jobs import schedule, sqlite_channel
from controller.jobs.connection import JobConnection, JobSession
from controller.jobs.decorator import Job
from controller.jobs.definition import hyphenated
from controller.jobs.run import Outcome, Run
from controller.jobs.sqlite_channel import SqliteChannel

log = logging.getLogger(__name__)

_THREADS_LEFT = (
    "the job returned while its threads were still running (%s). A unit waits for them, but in this test they "
    "lose their database: wait for them in the job, for example by using their pool in a `with` block"
)


class Harness:
    """A job with a database that has its schema. `db` is a connection to it. Use the harness in a `with` block.

    The database is a file of sqlite3, by default a temporary one. There is no limit on time or memory. Raises
    ValueError for a wrong setting, schedule or patch.
    """

    def __init__(
        self, job: Job, settings: Mapping[str, object] | None = None, database: str | os.PathLike[str] | None = None
    ) -> None:
        if not isinstance(job, Job):
            raise TypeError(f"{job!r} is not a job: decorate it with @job")
        definition = job.definition
        try:
            schedule.check(definition, time.time())
        except schedule.Ambiguous as error:
            # An earlier release may have installed this job, so its tests must still pass. That is also why this is
            # logged: a Python warning would fail them under `-W error`.
            log.warning("this schedule will be rejected when the job is first installed: %s", error)
        self._job = job
        texts = {definition.key_for(key): str(value) for key, value in (settings or {}).items()}
        self._settings = definition.resolve(texts)
        self._previous: Outcome | None = None
        self._channels: list[SqliteChannel] = []
        self._folder = tempfile.TemporaryDirectory(prefix="job-")
        self._file = Path(database) if database else Path(self._folder.name) / "job.db"
        try:
            sqlite_channel.apply_patches(self._file, definition.patches)
        except BaseException:
            self._folder.cleanup()
            raise
        self.db = JobConnection(JobSession(SqliteChannel(self._file)), autocommit=True)

    def __enter__(self) -> Harness:
        return self

    def __exit__(self, *_: object) -> None:
        self.db.close()
        self._folder.cleanup()

    def run(
        self,
        *,
        slot: datetime.datetime | None = None,
        previous: Outcome | None = None,
        model: str = "controller",
        attempt: int = 1,
        has_slot: bool = True,
    ) -> None:
        """Call the function once, and raise what it raises.

        By default, the slot is the next of the schedule. With `has_slot=False`, there is none, as after a plain
        `run-job`.
        """
        definition = self._job.definition
        if slot is None and has_slot and definition.is_scheduled:
            slot = datetime.datetime.fromtimestamp(schedule.next_slot(definition, time.time()), datetime.UTC)
        run = Run(
            name=hyphenated(getattr(self._job, "__name__", "job")),
            settings=dict(self._settings),
            open_session=self._open_session,
            slot=slot,
            attempt=attempt,
            previous=previous or self._previous,
            controller="0",
            model=model if definition.per_model else None,
        )
        self._previous = "failed"  # This stays if the function raises.
        earlier_threads = set(threading.enumerate())
        try:
            with run.checking_writes():
                result = self._job.call(run)
                if inspect.isawaitable(result):
                    asyncio.run(_as_coroutine(result))
        finally:
            while self._channels:
                self._channels.pop().close()
        self._previous = "succeeded"
        if names := sorted(thread.name for thread in set(threading.enumerate()) - earlier_threads if not thread.daemon):
            log.warning(_THREADS_LEFT, ", ".join(names))

    def _open_session(self) -> JobSession:
        channel = SqliteChannel(self._file)
        self._channels.append(channel)
        return JobSession(channel)


async def _as_coroutine(result: Awaitable[object]) -> None:
    """Wrap an awaitable for `asyncio.run`, which accepts only coroutines."""
    await result
