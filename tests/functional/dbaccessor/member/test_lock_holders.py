"""The status names the holder of a write lock, a waiter's error points there, and the holder logs its statement."""

import asyncio
import contextlib
import json
import re
import socket
import sqlite3
import subprocess
import sys
import time

import pytest

import dbaccessor
from clusters import served_members
from clusters.served_members import LIBRARY, Served
from dbaccessor import dbapi
from dbaccessor.cli import member_status
from dbaccessor.dqlite.protocol import slow_log
from dbaccessor.support import background_logs, write_locks
from injection import freezing
from message_facts import has_facts, with_facts
from programs import lock_holder

DATABASES = ("main", "local", "remote", "loop")
POINTER = with_facts("holding the write lock", "status")
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 4711 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n WHERE 'secret' > ?"
HIDDEN = "WITH RECURSIVE n(i) AS (SELECT ? UNION ALL SELECT i + ? FROM n) SELECT count(*) FROM n WHERE ? > ?"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    root = tmp_path_factory.mktemp("served")
    with Served(root, DATABASES, log=root / "log") as members:
        with connect(members, autocommit=True) as db:
            db.execute("CREATE TABLE t (x)")
        yield members
        dbaccessor.close_all()


@pytest.fixture
def warnings(caplog, monkeypatch):
    """A function that returns the warnings so far. The threshold is short."""
    monkeypatch.setattr(slow_log, "SLOW_SECONDS", 0.5)

    def logged():
        background_logs.flush(30)
        return [record.getMessage() for record in caplog.records if record.name == "dbaccessor.slow"]

    return logged


def connect(served, is_local=False, **options):
    place = {"directory": str(served.root / "0")} if is_local else served.outside
    return contextlib.closing(dbaccessor.connect(**place, **options))


def wait_for(fact):
    deadline = time.monotonic() + 30
    while not (value := fact()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return value


def locks(served, n):
    return {lock["database"]: lock for lock in served_members.status(served.root / str(n)).get("write-locks", ())}


@contextlib.contextmanager
def holder(*words, **arguments):
    line = [sys.executable, lock_holder.__file__, json.dumps(arguments), *words]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(line, env={"PYTHONPATH": LIBRARY}, text=True, **pipes) as program:
        try:
            assert program.stdout.readline() == "locked\n"
            yield program
        finally:
            program.kill()


def test_every_member_names_frozen_holders(served, capsys):
    follower = served.root / str((served.leader() + 1) % 3)
    with (
        holder(directory=str(follower), database="local") as local,
        holder(**served.outside, database="remote") as remote,
        holder("async", **served.outside, database="loop") as loop,
    ):
        pids = {"local": local.pid, "remote": remote.pid, "loop": loop.pid}
        for program in (local, remote, loop):
            freezing.freeze(program)

        for n in range(3):
            wait_for(lambda n=n: {name: lock["pid"] for name, lock in locks(served, n).items()} == pids)
        shown = locks(served, 0)
        exit_code = member_status.show(follower, as_json=False, verbose=False)

    assert {(lock["program"], lock["host"]) for lock in shown.values()} == {("lock_holder.py", socket.gethostname())}
    assert all(lock["seconds"] >= write_locks.MIN_REPORTED_SECONDS and lock["address"] for lock in shown.values())
    assert shown["local"]["member"] == served_members.status(follower)["controller-id"]
    assert not shown["remote"]["member"]
    output = capsys.readouterr().out
    assert exit_code == 0
    assert has_facts(output, "database local: write lock", f"lock_holder.py (pid {local.pid})")
    assert "CREATE" not in output + json.dumps(shown)
    wait_for(lambda: not any(locks(served, n) for n in range(3)))


def test_leader_logs_a_frozen_holder_that_loses_its_lock_to_a_waiter(served):
    dbaccessor.close_all()  # A pooled connection that was refused the lock in another test still counts as a waiter.
    with holder(**served.outside) as program, connect(served, autocommit=True) as db:
        freezing.freeze(program)
        wait_for(lambda: locks(served, 0))
        db.execute("INSERT INTO t VALUES (1)")

    line = rf"held by lock_holder.py \(pid {program.pid}\).*, in database main, for \d+ s"
    wait_for(lambda: re.search(line, (served.root / "log").read_text()))


def test_status_names_a_slow_autocommit_write_but_not_its_waiter(served):
    sql = f"INSERT INTO t {ENDLESS}"
    script = f"import dbaccessor; dbaccessor.connect(**{served.outside}, autocommit=True).execute({sql!r}, (1,))"
    leader = served.leader()
    with subprocess.Popen([sys.executable, "-c", script], env={"PYTHONPATH": LIBRARY}) as program:
        try:
            wait_for(lambda: locks(served, leader))
            with connect(served, autocommit=True, timeout=0) as db, pytest.raises(dbapi.Unavailable, match=POINTER):
                db.execute("INSERT INTO t VALUES (1)")

            assert locks(served, leader)["main"]["pid"] == program.pid
        finally:
            program.kill()
    wait_for(lambda: not locks(served, leader))


@pytest.mark.long
def test_consecutive_short_transactions_are_not_reported(served, caplog):
    leader = served.leader()
    deadline = time.monotonic() + slow_log.SLOW_SECONDS + 1
    with connect(served) as db:
        while time.monotonic() < deadline:
            with db.transaction():
                db.execute("INSERT INTO t VALUES (1)")
                assert not locks(served, leader)

    background_logs.flush(30)
    assert "slow" not in caplog.text


def test_errors_of_waiters_point_to_the_status(served):
    async def wait_on_a_loop():
        async with await dbaccessor.connect_async(**served.outside) as database:
            writes = (database.execute("INSERT INTO t VALUES (1)", deadline_seconds=s) for s in (1.5, 0.5))
            return await asyncio.gather(*writes, return_exceptions=True)

    with holder(**served.outside):
        with connect(served, True, timeout=0) as db, pytest.raises(dbapi.Unavailable, match=POINTER):
            db.execute("INSERT INTO t VALUES (1)")
        with connect(served, like_sqlite3=True, timeout=0) as db, pytest.raises(sqlite3.OperationalError) as raised:
            db.execute("INSERT INTO t VALUES (1)")
        others = asyncio.run(wait_on_a_loop())

    assert str(raised.value) == "database is locked"
    assert [str(error).count("holding the write lock") for error in (raised.value.__cause__, *others)] == [1, 1, 1]


@pytest.mark.parametrize("is_local", [False, True])
def test_open_transaction_warns_once_without_values(served, warnings, is_local):
    with connect(served, is_local) as db, db.transaction():
        db.execute("INSERT INTO t VALUES ('secret'), (?)", ("secret",))
        db.execute("SAVEPOINT s")
        wait_for(warnings)
        db.execute("DELETE FROM t")

    (warning,) = warnings()
    assert has_facts(warning, "database main", "write lock", "INSERT INTO t VALUES (?), (?)")


def test_open_asyncio_transaction_warns_once(served, warnings):
    async def hold():
        database = await dbaccessor.connect_async(**served.outside)
        async with database, database.transaction(deadline_seconds=60) as tx:
            await tx.execute("INSERT INTO t VALUES ('secret')")
            await asyncio.to_thread(wait_for, warnings)

    asyncio.run(hold())

    (warning,) = warnings()
    assert has_facts(warning, "write lock", "INSERT INTO t VALUES (?)")


def test_warning_names_begin_until_the_program_has_run_a_statement(served, warnings):
    with connect(served, autocommit=True) as db:
        db.execute("BEGIN IMMEDIATE")
        (warning,) = wait_for(warnings)

    assert warning.endswith("BEGIN IMMEDIATE")


@pytest.mark.parametrize(("is_local", "prefix"), [(False, ""), (True, ""), (False, "INSERT INTO t ")])
def test_slow_statement_warns_once_without_values(served, warnings, is_local, prefix):
    with connect(served, is_local, autocommit=True, statement_seconds=1) as db, pytest.raises(dbapi.Error):
        db.execute(prefix + ENDLESS, ("password",))

    (warning,) = warnings()
    assert has_facts(warning, "slow statement", "database main", prefix + HIDDEN)


def test_slow_asyncio_query_warns_once(served, warnings):
    async def read():
        async with await dbaccessor.connect_async(**served.outside) as database:
            await database.read("SELECT 1")
            await database.read(ENDLESS, ("password",), deadline_seconds=1)

    with pytest.raises(dbaccessor.NotReady):
        asyncio.run(read())

    (warning,) = warnings()
    assert has_facts(warning, "slow statement", HIDDEN)
