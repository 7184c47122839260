"""Members, replicas, backups and programs during a transaction that is replicated in parts, and its size limit."""

import contextlib
import shutil
import sqlite3
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters import parts, served_members
from dbaccessor import dbapi
from dbaccessor.cli import backups
from dbaccessor.dqlite.workarounds import size_limits
from message_facts import has_facts, with_facts
from scenarios.slow_link import wait_until
from system import preloaded

CONTENT = "printf('%d/%d/%.*c', id, {generation}, 3900, 'x')"
REWRITE = f"""WITH RECURSIVE n (id) AS (VALUES (1) UNION ALL SELECT id + 1 FROM n WHERE id < ?2)
REPLACE INTO t SELECT id, ?1, {CONTENT.format(generation="?1")} FROM n"""
SUMMARY = f"SELECT generation, count(*), min(content = {CONTENT.format(generation='generation')}) FROM t GROUP BY 1"
# With parts of one page, this many rows take several seconds.
ROWS = 5000


@contextlib.contextmanager
def cluster(root, **limits):
    program = served_members.with_size_limits(**limits)
    with served_members.Served(root, program=program) as members, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        db = dbaccessor.connect(**members.outside, wait_seconds=30)
        db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, generation, content)")
        rewrite(db, 1, 1)
        yield members, db


def rewrite(db, generation, rows):
    db.execute(REWRITE, (generation, rows))
    db.commit()


def count_pending(members, n):
    return parts.count_pending(members.root / str(n) / "dqlite")


def exported(members, n, at=None):
    (file := members.root / "export.sqlite").unlink(missing_ok=True)
    backups.export(members.root / str(n), file, "main", at)
    with contextlib.closing(sqlite3.connect(file)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return database.execute(SUMMARY).fetchall()


def read_replica(members, n):
    """A function that only the program has keeps the query from going to the leader."""
    with contextlib.closing(dbaccessor.connect(members.root / str(n), wait_seconds=30)) as db:
        db.create_function("local", 0, lambda: 1)
        return db.execute(f"{SUMMARY} HAVING local()").fetchall()


def test_backups_and_replicas_have_none_of_the_parts_and_then_all(tmp_path):
    with cluster(tmp_path, SPLIT_BYTES=4 * 4096) as (members, db), ThreadPoolExecutor(1) as pool:
        follower = (members.leader() + 1) % 3
        commit = pool.submit(rewrite, db, 2, ROWS)
        wait_until(lambda: count_pending(members, follower) > 50, "the first parts")

        states = exported(members, follower), read_replica(members, follower)

        assert count_pending(members, follower), "the transaction was too short"
        assert states == ([(1, 1, 1)], [(1, 1, 1)])
        commit.result()
        assert [exported(members, follower), *(read_replica(members, n) for n in range(3))] == [[(2, ROWS, 1)]] * 4


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("event", ["killed leader", "stopped leader", "rejoining follower"])
def test_a_transaction_commits_once_whatever_happens_to_a_member(tmp_path, event):
    with cluster(tmp_path, SPLIT_BYTES=4 * 4096) as (members, db), ThreadPoolExecutor(1) as pool:
        leader = members.leader()
        victim = (leader + 1) % 3 if event == "rejoining follower" else leader
        db.execute("INSERT INTO t VALUES (0, 0, 0)")
        commit = pool.submit(rewrite, db, 2, 3 * ROWS)
        wait_until(lambda: count_pending(members, leader) > 200, "the first parts")

        members.stop(victim) if event == "stopped leader" else members.kill(victim)
        if event == "rejoining follower":
            shutil.rmtree(tmp_path / str(victim) / "dqlite")
        members.start(victim)

        commit.result()
        members.leader()
        expected = [(0, 1, 0), (2, 3 * ROWS, 1)]
        assert [exported(members, victim), *(read_replica(members, n) for n in range(3))] == [expected] * 4


@pytest.mark.long
def test_a_commit_may_take_longer_than_wait_seconds_and_other_writers_learn_why_they_wait(tmp_path):
    with cluster(tmp_path, SPLIT_BYTES=4 * 4096) as (members, _), ThreadPoolExecutor(1) as pool:
        db, other = (dbaccessor.connect(**members.outside, wait_seconds=2.5) for _ in range(2))
        leader = members.leader()
        commit = pool.submit(rewrite, db, 2, 4 * ROWS)
        wait_until(lambda: count_pending(members, leader), "the first part")

        for _ in range(2):
            with pytest.raises(dbapi.OperationalError, match=with_facts("large transaction", "MiB have been sent")):
                other.execute("DELETE FROM t")

        commit.result()
        assert db.execute(SUMMARY).fetchall() == [(2, 4 * ROWS, 1)]


STORY = """
import subprocess, sys
from pathlib import Path
import dbaccessor
from clusters import served_members
from scenarios.slow_link import INSERT_MIB, wait_until

root = Path(sys.argv[1])
(root / "2").mkdir()
subprocess.run(["mount", "-t", "tmpfs", "-o", "size=110m,mode=700", "tmpfs", root / "2"], check=True)
with served_members.Served(root) as members:
    db = dbaccessor.connect(**members.outside, autocommit=True)
    db.execute("CREATE TABLE t (content)")
    wait_until(lambda: db.execute("SELECT ha_controller_commit_limit()").scalar() < 60 << 20, "the lower limit")
    try:
        db.execute(INSERT_MIB, [70])
    except dbaccessor.dbapi.Error as error:
        print(error)
    db.execute(INSERT_MIB, [8])
    assert db.execute("SELECT count(*) FROM t").scalar() == 16 * 8
    members.leader()
    dbaccessor.close_all()
"""


@pytest.mark.needs("namespaces")
def test_a_transaction_is_refused_if_one_member_has_no_disk_space_for_it(tmp_path):
    command = ["unshare", "--mount", sys.executable, "-c", STORY, str(tmp_path)]

    done = subprocess.run(
        command, env=preloaded.environment(), capture_output=True, text=True, timeout=110, check=False
    )

    assert done.returncode == 0, done.stderr
    assert has_facts(done.stdout, "too large", "member 127.81.", ".12 has only", "disk space")


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_transaction_above_the_limit_is_refused_with_the_limit(tmp_path):
    with cluster(tmp_path) as (_, db):
        wait_until(lambda: db.execute("SELECT ha_controller_commit_limit()").scalar() > 480 << 20, "the full limit")

        with pytest.raises(dbapi.Error, match=with_facts("too large", f"{size_limits.MAX_COMMIT_BYTES >> 20} MiB")):
            rewrite(db, 2, size_limits.MAX_COMMIT_BYTES // 4096)

        db.rollback()
        assert db.execute(SUMMARY).fetchall() == [(1, 1, 1)]
