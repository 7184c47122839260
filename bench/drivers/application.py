"""What an application does, on three members and on PostgreSQL with two standbys, in turn and round after round.

This process is a web worker on a follower's machine, and asks PostgreSQL at its primary. The second setting has TLS on
both, and another process that commits up to 100 times a second.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import psycopg

import dbaccessor
from bench.cluster import BenchError
from bench.drivers import postgres
from bench.numbers import ratio
from dbaccessor import authority, dbapi
from dbaccessor.member.reporting import statussocket
from dbaccessor.tls import certfiles

SETTINGS: Final = ("in clear", "under TLS beside a writer")
READS: Final = ("linearizable point read", "Django page, one proof", "10,000 rows")
WORK: Final = (*READS, "executemany", "16 writers")
LOCAL, REMOTE, THEIRS = "local reads", "reads on the leader", "psycopg"

_WRITERS: Final = 16
_START_SECONDS: Final = 120
_UP_TO: Final = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {}) INSERT INTO"
_SCHEMA: Final = (
    "CREATE TABLE author (id INTEGER PRIMARY KEY, name TEXT, visits INTEGER)",
    "CREATE TABLE post (id INTEGER PRIMARY KEY, author_id INTEGER, title TEXT, body TEXT)",
    "CREATE TABLE remark (id INTEGER PRIMARY KEY, post_id INTEGER, text TEXT, score DOUBLE PRECISION, flags INTEGER)",
    "CREATE INDEX remark_post ON remark (post_id)",
    "CREATE TABLE reading (sensor INTEGER, unit TEXT, value DOUBLE PRECISION)",
    f"{_UP_TO.format(200)} author SELECT i, 'author ' || i, 0 FROM n",
    f"{_UP_TO.format(1000)} post SELECT i, i / 6 + 1, 'post ' || i, '{'word ' * 40}' FROM n",
    f"{_UP_TO.format(10_000)} remark SELECT i, (i + 9) / 10, 'this is the text of remark ' || i, i / 3.0, i FROM n",
    "ANALYZE",
)
_READINGS: Final = [(n, f"unit number {n}", n / 7) for n in range(500)]
_WRITER: Final = """
import importlib, json, select, sys
db = importlib.import_module(sys.argv[1]).connect(**json.loads(sys.argv[2]))
print(flush=True)
while not select.select([sys.stdin], [], [], 0.01)[0]:
    db.execute("UPDATE author SET visits = visits + 1 WHERE id = 200")
"""


def name(setting: str, work: str, driver: str) -> str:
    return f"{work} {setting}, {driver}, per s"


def ratio_name(setting: str, work: str, driver: str) -> str:
    return f"{work} {setting}, {driver} / {THEIRS}"


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    return {
        ratio_name(setting, work, driver): ratio(ours, theirs)
        for setting in SETTINGS
        for work in WORK
        for driver in (LOCAL, REMOTE)
        if (ours := values.get(name(setting, work, driver))) and (theirs := values.get(name(setting, work, THEIRS)))
    }


def measure(note: Callable[[str, float], None], folder: Path, rounds: int, seconds: float) -> None:
    """Pass each result to `note`. Raises BenchError."""
    for setting, is_hard in zip(SETTINGS, (False, True), strict=True):
        (home := folder / f"application-{is_hard:d}").mkdir()
        with contextlib.ExitStack() as stack:
            try:
                follower = stack.enter_context(_members(home, tls=is_hard))
                drivers = {
                    LOCAL: _Driver(stack, dbaccessor, {"directory": str(follower), "local_reads": True}),
                    REMOTE: _Driver(stack, dbaccessor, {"directory": str(follower), "local_reads": False}),
                }
                if postgres.available() is None:
                    url = stack.enter_context(
                        postgres.running(home, follower / certfiles.DIRECTORY if is_hard else None)
                    )
                    drivers[THEIRS] = _Driver(stack, psycopg, {"conninfo": url})
                for word in drivers.keys() - {REMOTE}:
                    drivers[word].fill()
                for _ in range(rounds):
                    for word, driver in drivers.items():
                        with driver.beside_a_writer() if is_hard else contextlib.nullcontext():
                            for work in READS if word == REMOTE else WORK:
                                driver.rate(work, seconds / 4)  # This warms up.
                                note(name(setting, work, word), round(driver.rate(work, seconds), 1))
            except dbapi.Error as error:
                raise BenchError(f"a driver failed: {error}") from error


class _Driver:
    def __init__(self, stack: contextlib.ExitStack, module: Any, arguments: dict[str, Any]) -> None:
        from bench.drivers import pages  # This sets Django up.

        self._module, self._arguments = module, {**arguments, "autocommit": True}
        self._all = [
            stack.enter_context(contextlib.closing(module.connect(**self._arguments))) for _ in range(_WRITERS)
        ]
        if module is dbaccessor:
            self._all[0].named_rows = False  # psycopg returns plain tuples too.
        self._mark = "%s" if module is psycopg else "?"
        self._show_page = stack.enter_context(pages.showing(arguments))

    def fill(self) -> None:
        for statement in _SCHEMA:
            self._all[0].execute(statement)

    @contextlib.contextmanager
    def beside_a_writer(self) -> Iterator[None]:
        line = [sys.executable, "-c", _WRITER, self._module.__name__, json.dumps(self._arguments)]
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
            assert writer.stdout is not None
            if not writer.stdout.readline():
                raise BenchError("the writer beside the readers has failed")
            yield

    def rate(self, work: str, seconds: float) -> float:
        db, mark = self._all[0], self._mark
        read = f"SELECT name, visits FROM author WHERE id = {mark}"
        update = f"UPDATE author SET visits = visits + 1 WHERE id = {mark}"

        def insert_many() -> None:
            with db.transaction():
                db.cursor().executemany(f"INSERT INTO reading VALUES ({mark}, {mark}, {mark})", _READINGS)

        calls: dict[str, list[Callable[[], object]]] = {
            READS[0]: [lambda: db.execute(read, (random.randrange(1, 200),)).fetchone()],
            READS[1]: [self._show_page],
            READS[2]: [lambda: db.execute("SELECT * FROM remark").fetchall()],
            "executemany": [insert_many],
            "16 writers": [functools.partial(each.execute, update, (1 + 12 * n,)) for n, each in enumerate(self._all)],
        }
        began, (own, *others) = time.perf_counter(), calls[work]
        with ThreadPoolExecutor(_WRITERS) as threads:
            counts = [threads.submit(_repeat, call, began + seconds) for call in others]
            count = _repeat(own, began + seconds) + sum(each.result() for each in counts)
        return count * (len(_READINGS) if work == "executemany" else 1) / (time.perf_counter() - began)


def _repeat(call: Callable[[], object], until: float) -> int:
    count = 0
    while not count or time.perf_counter() < until:
        call()
        count += 1
    return count


@contextlib.contextmanager
def _members(folder: Path, *, tls: bool) -> Iterator[Path]:
    """Yield the directory of a follower whose reads are local."""
    addresses = [f"127.91.{os.getpid() % 250}.{n}" for n in (1, 2, 3)]
    options = ["--members", ",".join(addresses), "--local-reads", "true", "--log-level", "error"]
    if tls:
        authority.found(folder / "secret")
        options += ["--secret", str(folder / "secret" / authority.FILE_NAME)]
    with contextlib.ExitStack() as stack:
        for address in addresses:
            line = [sys.executable, "-m", "dbaccessor", "serve", str(folder / address), "--address", address, *options]
            stack.callback(stack.enter_context(subprocess.Popen(line)).kill)
        stack.callback(dbaccessor.close_all)
        deadline = time.monotonic() + _START_SECONDS
        while not (followers := [a for a in addresses if _is_a_ready_follower(folder / a)])[1:]:
            if time.monotonic() > deadline:
                raise BenchError(f"reads are not local after {_START_SECONDS} s")
            time.sleep(0.2)
        yield folder / followers[0]


def _is_a_ready_follower(directory: Path) -> bool:
    with contextlib.suppress(OSError, ValueError):
        status = json.loads(statussocket.ask(directory))
        return status["local-reads"]["on"] and not any(m["here"] and m["leader"] for m in status["cluster"]["members"])
    return False
