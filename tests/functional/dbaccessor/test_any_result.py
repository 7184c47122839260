"""Generated cases give a plain file's result or an error, through every interface, on the replica and on the leader.

Each seed imports a file that Python's SQLite has written, and compares with that file on the engine's SQLite. The
default run uses one seed. The long test tries fresh seeds for HA_CONTROLLER_CONTENT_SECONDS, or repeats those in
HA_CONTROLLER_SEEDS.

A failed call may keep only the earlier rows of an `executemany`, the earlier statements of a script, and whatever the
file keeps. A watch must report each changed row or raise `ChangesMissed`. The counters are not compared after a foreign
key violation, where a file reports the id of the row that it has undone, or after an upsert that inserts rowid 0.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import itertools
import os
import random
import re
import shutil
import sqlite3
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import ModuleType
from unittest import mock

import pytest
import sqlalchemy

import dbaccessor
from clusters import commit_paths, interfaces
from clusters.served_members import Served
from dbaccessor.cli import entry_point
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection
from dbaccessor.sql.tokens import quoted
from models import file_twin
from samples import random_cases, random_sql, seeds
from system import engine_sqlite3

MEMBERS_ZONE = "FAR+05:43"
OTHER_ZONE = "ODD-03:17"
CASES_BEFORE_WATCHES = 22
ENDINGS = ("autocommit", "autocommit", "commit", "commit", "rollback")

Interfaces = dict[str, interfaces.DbApi | interfaces.Asyncio]
Counts = dict[str, collections.Counter[str]]


def open_file(module: ModuleType, path: Path | str) -> contextlib.closing[sqlite3.Connection]:
    # If SQLite reuses a compiled statement, a failure can depend on earlier pragmas.
    database = module.connect(path, isolation_level=None, cached_statements=0)
    database.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)), deterministic=True)
    database.execute("PRAGMA synchronous = OFF")
    return contextlib.closing(database)


@contextlib.contextmanager
def time_zone(zone: str) -> Iterator[None]:
    try:
        with mock.patch.dict(os.environ, TZ=zone):
            time.tzset()
            yield
    finally:
        time.tzset()


@contextlib.contextmanager
def imported(cases: random_cases.Cases, folder: Path) -> Iterator[tuple[Served, interfaces.DbApi]]:
    """Write the initial content with Python's SQLite. Yield a cluster that has imported it, and the reference."""
    source = folder / "source.db"
    with open_file(sqlite3, source) as database:
        database.executescript(cases.schema + file_twin.SCHEMA)
        for sql, values in cases.content:
            with contextlib.suppress(sqlite3.Error):
                database.execute(sql, values)
        # An import refuses a file with an unknown collation.
        for (name,) in database.execute("SELECT name FROM sqlite_schema WHERE sql GLOB '*COLLATE miss*'").fetchall():
            database.execute(f"DROP TABLE {quoted(name)}")
    members = Served(folder, variables={"TZ": MEMBERS_ZONE, "DBACCESSOR_NETWORK_LATENCY_MS": "200"}, has_metrics=True)
    assert entry_point.main(["import", str(folder / "0"), str(source), "--member", members.addresses[0]]) == 0
    engine = engine_sqlite3.load()
    with members, open_file(engine, ":memory:") as reference:
        reference.deserialize(source.read_bytes())
        reference.execute("REINDEX")  # SQLite requires this after an upgrade that changes the result of an expression.
        try:
            yield members, interfaces.DbApi(reference, engine)
        finally:
            dbaccessor.close_all()


@contextlib.asynccontextmanager
async def connected(members: Served) -> AsyncIterator[Interfaces]:
    follower = {"directory": members.arguments((members.leader() + 1) % 3)["directory"]}
    options = {"isolation_level": None, "wait_seconds": interfaces.WAIT_SECONDS, "timeout": interfaces.WAIT_SECONDS}
    async with contextlib.AsyncExitStack() as stack:
        by_name: Interfaces = {}
        for place, arguments in {"replica": follower, "leader": members.outside}.items():
            for name, like_sqlite3 in {"connect": False, "dbaccessor.sqlite3": True}.items():
                connection = dbaccessor.connect(**arguments, **options, like_sqlite3=like_sqlite3)
                stack.callback(connection.close)
                by_name[f"{name} on the {place}"] = interfaces.DbApi(connection)
            database = await stack.enter_async_context(await dbaccessor.connect_async(**arguments))
            by_name[f"asyncio on the {place}"] = interfaces.Asyncio(database, uses_tasks=place == "leader")
            url = sqlalchemy.URL.create("dbaccessor", query={**arguments, "wait_seconds": str(interfaces.WAIT_SECONDS)})
            engine = sqlalchemy.create_engine(url)
            stack.callback(engine.dispose)
            connection = by_name[f"connect on the {place}"].connection
            by_name[f"SQLAlchemy on the {place}"] = interfaces.Orm(connection, stack.enter_context(engine.connect()))
        yield by_name


class Comparison:
    """Runs cases through each interface, and counts the outcomes for each."""

    def __init__(self, by_name: Interfaces, twin: file_twin.FileTwin, seed: int, counts: Counts) -> None:
        self._by_name = by_name
        self._twin = twin
        self._random = random.Random(seed)
        self._counts = counts

    async def play(self, case: random_cases.Case, *, is_watched: bool) -> None:
        is_flush = any(call.method == "flush" for call in case.writes)
        names = [name for name in self._by_name if name.startswith("SQLAlchemy") == is_flush]
        self._random.shuffle(names)
        for name in names:
            ending = self._random.choice(ENDINGS)
            if is_flush or any(call.method == "executescript" for call in case.writes):  # Both end with a commit.
                ending = "autocommit"
            elif not case.is_repeatable:
                ending = ending.replace("rollback", "commit") if name == names[-1] else "rollback"
            if case.writes:
                await self._run(name, case.writes + case.queries, ending, is_watched=is_watched)
        for name in names if case.queries else ():
            await self._run(name, case.queries, "autocommit", is_watched=False)

    async def _run(
        self, name: str, calls: list[random_cases.Call], ending: file_twin.Ending, *, is_watched: bool
    ) -> None:
        tables = [table for table in random_cases.WATCHED_TABLES if is_watched and f" {table} " in str(calls)]
        before = self._twin.counts.copy()
        spy = mock.patch.object(ReplicaConnection, "run", autospec=True, side_effect=ReplicaConnection.run)
        try:
            async with self._twin.watching(self._by_name["asyncio on the leader"].database, tables):
                with spy as local_read:
                    await self._twin.run(self._by_name[name], calls, ending, foreign_keys=self._random.random() < 0.5)
        except Exception as error:
            error.add_note(f"The interface was {name}.")
            raise
        self._counts[name] += self._twin.counts - before
        self._counts[name]["local reads"] += local_read.call_count


def describe(interface: interfaces.DbApi) -> dict[str, object]:
    def rows(sql: str) -> list[tuple[object, ...]] | None:
        with contextlib.suppress(interface.connection.Error):
            return list(map(tuple, interface.connection.execute(sql)))
        return None

    return random_sql.describe(rows)


async def compare(members: Served, file: interfaces.DbApi, cases: list[random_cases.Case], seed: int) -> Counts:
    counts: Counts = collections.defaultdict(collections.Counter)
    async with connected(members) as by_name:
        comparison = Comparison(by_name, file_twin.FileTwin(file, members.root / "before.db"), seed, counts)
        for number, case in enumerate(cases):
            await comparison.play(case, is_watched=number >= CASES_BEFORE_WATCHES)
        expected = describe(file)
        for name in ("connect on the replica", "connect on the leader"):
            actual = describe(by_name[name])
            wrong = [key for key in expected if actual.get(key, "missing") not in (expected[key], None)]
            assert not wrong, f"{name}, at the end: {[(key, actual.get(key), expected[key]) for key in wrong]!s:.2000}"
    return counts


def play(seed: int, folder: Path, count: int) -> None:
    """Every fourth seed has the members' time zone, in which 'localtime' gives results."""
    cases = random_cases.Cases(seed)
    try:
        with time_zone(OTHER_ZONE if seed % 4 else MEMBERS_ZONE), imported(cases, folder) as (members, file):
            with commit_paths.Log() as log:
                counts = asyncio.run(compare(members, file, list(itertools.islice(cases, count)), seed))
            commits = members.commit_paths()
        print(*(f"{name}: {dict(each)}" for name, each in sorted(counts.items())), dict(commits), sep="\n")
        assert log.refusals == []
        require_coverage(counts, commits)
    except Exception as error:
        error.add_note(f"To repeat this run: HA_CONTROLLER_SEEDS={seed} .venv/bin/pytest -m long {__file__}")
        raise


def require_coverage(counts: Counts, commits: collections.Counter[str]) -> None:
    """Fail a run that has proved little, because the cluster rejected too much or never used a path."""
    for name, each in counts.items():
        calls = each["results"] + each["failures"] + each["rejections"]
        assert each["results"] > 0.6 * calls, name
        assert each["rejections"] < 0.2 * calls, name
        assert bool(each["local reads"]) == name.endswith("replica"), name
    assert sum(each["complete watches"] for each in counts.values())
    assert commits["replica"]
    assert commits["leader"]


@pytest.mark.slow
def test_seeded_cases_give_the_result_of_a_file_or_an_error(tmp_path: Path):
    play(3, tmp_path, 75)


@pytest.mark.long
@pytest.mark.timeout(seeds.CONTENT_SECONDS + 900)
def test_random_cases_with_fresh_seeds(tmp_path: Path):
    for seed in seeds.fresh():
        (folder := tmp_path / str(seed)).mkdir()
        play(seed, folder, 220)
        shutil.rmtree(folder)
