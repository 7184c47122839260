"""One job with the scheduler's real transactions, on SQLite. The test acts as the worker, the process and the clock."""

from __future__ import annotations

import itertools

from controller.jobs.definition import Definition
from controller.scheduler import commands, health, runs, store
from controller.scheduler.records import Ended, JobId, Record, RunRequest, Started
from fakes import sqlite_database

JOB = JobId("census")


class ScheduledJob:
    """`now` is the wall clock. With `repeats`, each transaction runs twice, as it does after an unknown outcome."""

    def __init__(self, definition: Definition, now: float) -> None:
        self.database = sqlite_database.SqliteDatabase(*sqlite_database.CONTROLLER)
        self.now = now
        self.epoch = "1"
        self.repeats = True
        self.definition = None
        self._ids = map(str, itertools.count())
        self.install(definition)

    def install(self, definition: Definition | None) -> None:
        self._write(
            lambda tx: commands.reschedule(
                tx, JOB.name, old=self.definition, new=definition, epoch=self.epoch, now=self.now
            )
        )
        self.definition = definition

    def adopt(self) -> None:
        self.change(lambda record: record.adopt(self.definition, self.epoch, self.now))

    def start(self, controller: str = "0") -> Started | None:
        run = Started(next(self._ids), controller, "digest", self.now)
        self.change(lambda record: record.start(self.definition, run))
        return self.record.running

    def end(self, outcome: str, output: str = "") -> None:
        ended = Ended(self.record.running, outcome, self.now, "" if outcome == "succeeded" else "boom")
        self.change(lambda record: record.end(self.definition, ended), output)

    def run(self, outcome: str = "succeeded", seconds: float = 0, output: str = "") -> Started | None:
        """Advance the clock until a run is due, and simulate that run."""
        self.now = max(self.now, self.record.due_at(self.definition, self.now))
        if (started := self.start()) is not None:
            self.now += seconds
            self.end(outcome, output)
        return started

    def pause(self) -> None:
        self.change(Record.pause)

    def resume(self) -> None:
        self._write(lambda tx: commands.resume(tx, JOB, self.definition, self.now))

    def request(self, slot: float | None = None, *, force: bool = False) -> str:
        request = RunRequest(next(self._ids), self.epoch, slot)
        return self._write(
            lambda tx: commands.request_run(tx, JOB, self.definition, request, now=self.now, force=force)
        )

    def change(self, change, output: str = "") -> None:
        self._write(lambda tx: runs.change_record(tx, JOB, self.definition, change, output=output))

    def problem(self) -> str | None:
        return health.problem(self.definition, self.record, self.now)

    def rows(self, columns: str, condition: str = "true") -> list[tuple]:
        sql = f"SELECT {columns} FROM controller_job_run WHERE {condition} ORDER BY number"
        return self.database.sqlite.execute(sql).fetchall()

    def _write(self, change):
        for _ in range(1 + self.repeats):
            result = _complete(self.database.run(change))
        self.record = _complete(store.records_of(self.database, JOB.name))[JOB]
        return result


def _complete(coroutine):
    """Run a coroutine that never suspends. With an event loop, a simulated year of runs would be too slow."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return done.value
    raise AssertionError("the transaction waits for something")
