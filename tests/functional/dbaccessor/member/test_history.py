"""The data history of real members, compared with the states that a writer has recorded in a plain SQLite file."""

import contextlib
import hashlib
import json
import random
import shutil
import signal
import sqlite3
import tempfile
import threading
import time
from pathlib import Path

import pytest

import dbaccessor
from clusters.loopback import Cluster
from dbaccessor import errors
from dbaccessor.cli import backups
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.member.history import layout, moments

KEEPER = "dbaccessor.member.history.keeper"
SCHEMA = "CREATE TABLE t (id INTEGER PRIMARY KEY, content); CREATE TABLE step (n); INSERT INTO step VALUES (0)"
DATABASE = "app-shop"
CLOCK_STEP_SECONDS = 4


def digest(database):
    return hashlib.sha256(repr(database.execute("SELECT * FROM t ORDER BY id").fetchall()).encode()).hexdigest()


class Writer(threading.Thread):
    """Commits random transactions, and records each state with the times between which it began."""

    def __init__(self, cluster, seed):
        super().__init__(daemon=True)
        self._addresses = [cluster.address(n) for n in range(3)]
        self._random = random.Random(seed)
        self._twin = sqlite3.connect(":memory:", check_same_thread=False)
        self._twin.executescript(SCHEMA)
        self.stopping = threading.Event()
        self.states = []

    def run(self):
        db = dbaccessor.connect(members=self._addresses, database=DATABASE, wait_seconds=60)
        with contextlib.closing(db), contextlib.closing(self._twin):
            began = time.time()
            db.executescript(f"BEGIN; {SCHEMA}; COMMIT")
            while True:
                self.states.append((began, time.time(), digest(self._twin)))
                if self.stopping.wait(self._random.choice([0, 0.05, 0.2])):
                    return
                began = time.time()
                self._commit(db)

    def _commit(self, db):
        key = self._random.randrange(40)
        statement = "DELETE FROM t WHERE id % 7 = ? % 7", (key,)
        if self._random.random() < 0.9:
            statement = "REPLACE INTO t VALUES (?, ?)", (key, self._random.randbytes(self._random.choice([9, 300_000])))
        self._twin.execute(*statement)
        for _ in range(10):
            with contextlib.suppress(dbaccessor.dbapi.OperationalError), db:  # Both statements are idempotent.
                db.execute(*statement)
                db.execute("UPDATE step SET n = ?", (len(self.states),))
                db.commit()
                return
        raise AssertionError("the transaction did not commit")

    def could_exist(self, n, requested):
        """Return whether state `n` can have existed in the second up to this time."""
        ended_by = self.states[n + 1][1] if n + 1 < len(self.states) else requested
        return self.states[n][0] <= requested <= ended_by + 1


def export(cluster, member, requested):
    """Return the step and the digest of the export for this time, or None if it is refused."""
    with tempfile.TemporaryDirectory() as folder:
        try:
            backups.export(cluster.state_dir(member), Path(folder, "past.db"), DATABASE, moments.show(requested))
        except (moments.NotCovered, errors.NoDatabase) as error:
            if "damaged" in str(error):
                raise
            return None
        with contextlib.closing(sqlite3.connect(Path(folder, "past.db"))) as database:
            assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            has_tables = database.execute("SELECT 1 FROM sqlite_schema").fetchall()
            return (database.execute("SELECT n FROM step").fetchone()[0], digest(database)) if has_tables else None


def start(cluster, member, **constants):
    constants = {"REPLAY_BYTES": 12 << 20, "TIDY_SECONDS": 1, **constants}
    small_parts = {"dbaccessor.dqlite.workarounds.size_limits.SPLIT_BYTES": 64 << 10}
    overrides = json.dumps({f"{KEEPER}.{name}": value for name, value in constants.items()} | small_parts)
    cluster.program = ["-m", "programs.stepped_clock", overrides]
    cluster.start(member)


def wait_for_history(cluster, writer, steps=15):
    """Wait for more commits, and until every member's history includes them."""
    target = len(writer.states) + steps
    cluster.wait(lambda: len(writer.states) > target or not writer.is_alive(), "the writer commits", 120)
    assert writer.is_alive()
    now = time.time()
    for member in range(3):
        cluster.wait(lambda n=member: any(m.sample.until > now for m in moments.read(cluster.state_dir(n))), "a sample")


def fail_over(cluster, writer, _member):
    cluster.wait(lambda: (leader := cluster.leader(0)) is not None and not cluster.kill(leader), "a leader")
    wait_for_commits(cluster, writer)
    start(cluster, next(n for n in range(3) if not cluster.alive(n)))


def restart(cluster, _writer, member):
    cluster.terminate(member)
    start(cluster, member)


def pause(cluster, writer, member):
    cluster.freeze(member)
    wait_for_commits(cluster, writer, 30)
    cluster.signal(member, signal.SIGCONT)


def rejoin(cluster, _writer, member):
    cluster.terminate(member)
    shutil.rmtree(cluster.state_dir(member) / "dqlite")
    start(cluster, member)


def step_clock(cluster, _writer, member):
    (cluster.state_dir(member) / "clock-offset").write_text(str(-CLOCK_STEP_SECONDS))


def run_out_of_space(cluster, writer, member):
    cluster.terminate(member)
    start(cluster, member, MIN_FREE_BYTES=1 << 60)
    cluster.wait(lambda: "MiB free" in cluster.status(member).get("history", {}).get("reason", ""), "the reason")
    assert not (cluster.state_dir(member) / layout.DIRECTORY).exists()
    restart(cluster, writer, member)


def wait_for_commits(cluster, writer, steps=5):
    target = len(writer.states) + steps
    cluster.wait(lambda: len(writer.states) > target, "the writer commits", 120)


ALL_FAULTS = (run_out_of_space, fail_over, restart, pause, rejoin, step_clock, fail_over, pause)


@pytest.mark.parametrize(
    ("seed", "faults"),
    [(0, (fail_over,)), *(pytest.param(seed, ALL_FAULTS, marks=pytest.mark.long) for seed in (1, 2, 3))],
)
def test_every_export_is_a_state_of_its_time_or_is_refused(tmp_path, seed, faults):
    rng = random.Random(seed)
    with Cluster(tmp_path, 148) as cluster:
        cluster.form(3)
        cluster.add_application(DATABASE)
        for member in range(3) if len(faults) > 1 else ():
            restart(cluster, None, member)
            cluster.settled(3)
        (writer := Writer(cluster, seed)).start()
        try:
            wait_for_history(cluster, writer)
            for fault in faults:
                fault(cluster, writer, rng.randrange(3))
                wait_for_history(cluster, writer)
                cluster.settled(3, steady_seconds=0.1)
        finally:
            writer.stopping.set()
            writer.join(120)
        dbaccessor.close_all()

        exports = 0
        for member in range(3):
            offsets = [0, CLOCK_STEP_SECONDS][: 1 + (cluster.state_dir(member) / "clock-offset").exists()]
            first, last = writer.states[0][1], writer.states[-1][1]
            offered = [m.sample.since for m in moments.read(cluster.state_dir(member)) if first < m.sample.since]
            for requested in (*(rng.uniform(first, last) for _ in range(4 * len(faults))), *rng.sample(offered, 2)):
                if (result := export(cluster, member, requested := round(requested + 0.001, 3))) is not None:
                    n, content = result
                    assert content == writer.states[n][2]
                    assert any(writer.could_exist(n, requested + offset) for offset in offsets), (member, n, requested)
                    exports += 1
    print(f"{exports} of {3 * (4 * len(faults) + 2)} exports were possible")
    assert exports >= 4


def test_history_survives_a_forced_recovery_and_is_deleted_when_switched_off(tmp_path):
    with Cluster(tmp_path, 149) as cluster:
        cluster.form(3)

        def commit_and_sample(sql):
            request = {"namespace": "controller", "sql": sql, "apply": True}
            cluster.wait(lambda: cluster.request(0, "POST", "/sql/write", 25, request)[0] == 200, sql)
            now = time.time()
            cluster.wait(lambda: any(m.sample.until > now for m in moments.read(cluster.state_dir(0))), "a sample")
            return moments.show(max(moment.sample.since for moment in moments.read(cluster.state_dir(0))))

        before = commit_and_sample("CREATE TABLE IF NOT EXISTS before (n)")
        cluster.kill(1, 2)
        cluster.configure([0], departed=["1", "2"])
        cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "it continues alone")
        after = commit_and_sample("CREATE TABLE IF NOT EXISTS after (n)")

        for at, tables in ((before, ["before"]), (after, ["after", "before"])):
            backups.export(cluster.state_dir(0), file := tmp_path / f"{len(tables)}.db", "controller", at)
            with contextlib.closing(sqlite3.connect(file)) as database:
                query = "SELECT name FROM sqlite_schema WHERE name IN ('before', 'after') ORDER BY name"
                assert [name for (name,) in database.execute(query)] == tables
        assert len(layout.logs(cluster.state_dir(0))) == 2

        cluster.configure([0], departed=["1", "2"], **{"history-hours": 0})
        cluster.wait(lambda: not (cluster.state_dir(0) / layout.DIRECTORY).exists(), "the history is deleted")
        assert cluster.status(0)["history"]["reason"] == "history-hours is 0"


@pytest.mark.long
def test_the_state_just_before_an_update_that_is_larger_than_the_log_is_kept(tmp_path):
    with Cluster(tmp_path, 150) as cluster:
        cluster.form(1)
        cluster.add_application(DATABASE)
        state_dir = cluster.state_dir(0)
        with contextlib.closing(dbaccessor.connect(state_dir, database=DATABASE, autocommit=True)) as db:
            db.executescript(SCHEMA)
            for key in range(100):
                db.execute("INSERT INTO t VALUES (?, randomblob(1000000))", [key])
            db.execute("UPDATE step SET n = 1")
            expected = 1, digest(db)
            now = time.time()
            cluster.wait(lambda: any(m.sample.until > now for m in moments.read(state_dir)), "a sample")
            before = max(moment.sample.since for moment in moments.read(state_dir))
            snapshot = Listing.of(state_dir / "dqlite").snapshot

            db.execute("UPDATE t SET content = zeroblob(1000000)")

            cluster.wait(lambda: Listing.of(state_dir / "dqlite").snapshot != snapshot, "a snapshot")
        dbaccessor.close_all()
        assert export(cluster, 0, before) == expected
