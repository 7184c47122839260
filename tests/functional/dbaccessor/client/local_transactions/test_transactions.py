"""Transactions on the replica in a three-member cluster with TLS. The fault tests are in tests/cluster."""

import contextlib
import os
import sqlite3
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters import replica_writer
from clusters.replica_site import ADD, COUNT_TO, SCHEMA, content
from clusters.replica_writer import obstacle
from dbaccessor import dbapi
from dbaccessor.client import last_write
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.local_transactions import leader_requests, overlay, overlays
from dbaccessor.status import LocalReads
from message_facts import has_facts, with_facts


def save_pages(db):
    seen = []
    for n in range(10):
        cursor = db.execute(f"{ADD} RETURNING id, shout -- a comment", (f"page {n}",))
        seen.append((cursor.fetchall(), cursor.lastrowid, cursor.rowcount, cursor.description))
        db.execute("INSERT INTO tag VALUES (?, 'new', 1);", (cursor.lastrowid,))
        db.execute("SAVEPOINT edit")
        seen.append(db.execute("UPDATE page SET title = title || '!', views = ? WHERE id > ?", (n / 2, n + 1)).rowcount)
        db.execute("ROLLBACK TO edit" if n % 3 else "RELEASE edit")
        db.executemany("UPDATE tag SET weight = weight + :by WHERE page = :id", [{"by": 1, "id": n}] * 5)
        db.executemany("INSERT INTO link VALUES (?)", [(1,)] * 5)
        db.execute("INSERT INTO page (title) VALUES ('home') ON CONFLICT DO UPDATE SET views = x'00'")
        seen.append(db.execute("SELECT * FROM page JOIN tag ON page = id").fetchall())
    seen.append(db.execute("DELETE FROM page WHERE id % 4 = 0").rowcount)
    return seen


@pytest.mark.parametrize("machine", ["follower", "leader"])
def test_a_long_transaction_sends_two_requests_and_does_what_sqlite_does(three, site, round_trips, machine):
    directory = site.directory if machine == "follower" else three.root / str(site.leader)
    db = replica_writer.connect(directory, site.name, foreign_keys=True)
    plain = sqlite3.connect(":memory:", isolation_level=None)
    plain.executescript(f"PRAGMA foreign_keys = ON; {SCHEMA}")
    round_trips.clear()

    with db.transaction():
        seen = save_pages(db)

    assert len(round_trips) == 2
    assert seen == save_pages(plain)
    assert content(site.remote) == content(plain)
    plain.close()


def test_a_transaction_sees_each_earlier_commit_of_another_machine(site, monkeypatch):
    monkeypatch.setattr(last_write, "note", lambda: None)
    for n in range(10):
        site.remote.execute("UPDATE page SET views = ?", (n,))
        with site.db.transaction():
            assert site.db.execute("SELECT views FROM page").scalar() == n
            assert obstacle(site.db) is None


def test_the_lastrowid_of_an_upsert_survives_a_replay(site):
    upsert = f"{ADD} ON CONFLICT DO UPDATE SET views = 1"
    with site.db.transaction():
        assert site.db.execute("INSERT INTO history (rowid) VALUES (2)").lastrowid == 2
        assert [site.db.execute(upsert, [title]).lastrowid for title in ("news", "home")] == [2, 2]
        assert obstacle(site.db) is None
        site.db._session.transaction.replayable.connection.close()

    assert site.titles() == ["home", "news"]


def test_a_rollback_leaves_nothing_for_others_or_for_the_next_transaction(site):
    site.db.execute("BEGIN")
    site.db.execute(ADD, ("draft",))
    assert site.remote.execute("SELECT count(*) FROM page").scalar() == 1
    site.db.rollback()

    with site.db.transaction():
        assert site.db.execute(ADD, ("news",)).lastrowid == 2
    assert site.titles() == ["home", "news"]


def test_concurrent_transactions_lose_no_update(site):
    def add_views(db):
        for _ in range(10):
            with db.transaction():
                db.execute("UPDATE page SET views = ?", (db.execute("SELECT views FROM page").scalar() + 1,))

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(add_views, [site.db, site.connect(), site.remote]))

    assert site.remote.execute("SELECT views FROM page").scalar() == 30


def test_the_rows_of_a_generator_travel_in_parts(site, round_trips, monkeypatch):
    monkeypatch.setattr(leader_requests, "MAX_WRITES", 50)
    with site.db.transaction():
        site.db.execute("SAVEPOINT load")
        site.db.executemany(ADD, ((f"draft {n}",) for n in range(70)))
        site.db.execute("ROLLBACK TO load")
        site.db.executemany(ADD, ((f"page {n}",) for n in range(100)))
        assert obstacle(site.db) is None

    assert len(round_trips) == 5
    assert site.titles() == ["home", *(f"page {n}" for n in range(100))]


def test_writes_that_change_many_rows_travel_in_parts(site, round_trips, monkeypatch):
    monkeypatch.setattr(leader_requests, "MAX_ROWS", 50)
    with site.db.transaction():
        for part in range(5):
            site.db.execute(f"{COUNT_TO.format(30)} INSERT INTO page (title) SELECT ? || i FROM n", [f"part {part}: "])
        assert obstacle(site.db) is None

    assert len(round_trips) == 4
    assert len(site.titles()) == 151


def test_a_slow_write_moves_the_transaction(site, monkeypatch):
    monkeypatch.setattr(overlay, "MAX_CPU_SECONDS", 0.001)
    with site.db.transaction():
        site.db.execute(f"{COUNT_TO.format(300_000)} UPDATE page SET views = views + (SELECT max(i) FROM n)")
        assert has_facts(obstacle(site.db), "0.001 s")

    assert site.remote.execute("SELECT views FROM page").scalar() == 300_000


def test_a_statement_with_few_but_slow_steps_ends_at_its_deadline(site):
    db = site.connect(statement_seconds=0.3)
    db.create_function("twice", 1, lambda value: 2 * value, deterministic=True)  # SQLite calls it only once.
    db.execute("BEGIN")
    with pytest.raises(dbapi.Unavailable, match="committed: the query did not finish in time"):
        db.execute(f"{COUNT_TO.format(1500)} SELECT sum(length(hex(zeroblob(twice(1) * 2000000 + i)))) FROM n")
    db.rollback()


def test_a_deferred_foreign_key_fails_the_commit_which_can_be_repeated(site):
    db = site.connect(foreign_keys=True, like_sqlite3=True)
    db.execute("BEGIN")
    db.execute("INSERT INTO link VALUES (2)")
    assert obstacle(db) is None
    with pytest.raises(sqlite3.IntegrityError, match="FOREIGN KEY"):
        db.execute("COMMIT")
    db.execute(ADD, ("news",))
    db.execute("COMMIT")

    assert site.remote.execute("SELECT title FROM link JOIN page ON id = target").fetchall() == [("news",)]


def test_giving_old_orphans_a_parent_fails_the_commit_as_in_sqlite(site):
    site.remote.execute("INSERT INTO link VALUES (5), (5)")
    # This leaves a negative count of violations, which the fallback SQLite accepts.
    is_fallback = site.remote.execute("SELECT sqlite_version()").scalar() == "3.46.1"
    with contextlib.nullcontext() if is_fallback else pytest.raises(dbapi.IntegrityError), site.db.transaction():
        site.db.execute("INSERT INTO link VALUES (5)")
        site.db.execute("INSERT INTO page (id) VALUES (5)")

    assert site.remote.execute("SELECT count(*) FROM link").scalar() == (3 if is_fallback else 2)


def test_each_connection_has_its_own_foreign_keys(site):
    lax = site.connect(foreign_keys=False)
    with lax.transaction():
        lax.execute("INSERT INTO tag VALUES (7, 'orphan', 1)")
        assert obstacle(lax) is None
    with pytest.raises(dbapi.IntegrityError), site.db.transaction():
        site.db.execute("INSERT INTO tag VALUES (8, 'orphan', 1)")


def test_a_transaction_follows_a_migration_and_new_statistics(site):
    def read():
        with site.db.transaction():
            rows = site.db.execute("SELECT * FROM version").fetchall()
            assert obstacle(site.db) is None
            return rows

    site.remote.execute("CREATE VIEW version AS SELECT 1")
    assert read() == [(1,)]
    site.remote.executescript("DROP VIEW version; CREATE VIEW version AS SELECT 2, 0; ANALYZE")
    assert read() == [(2, 0)]

    # The order of an index decides which rowids the rows get. Only the statistics decide which index is used.
    site.remote.executescript(
        "CREATE TABLE pair (a, b); CREATE INDEX by_a ON pair (a); CREATE INDEX by_b ON pair (b);"
        "INSERT INTO pair VALUES (1, 2), (2, 1); ANALYZE"
    )
    orders = set()
    for narrow in "by_a", "by_b":
        site.remote.execute(
            "UPDATE sqlite_stat1 SET stat = '1000000 1 sz=' || iif(idx = ?, 2, 900) WHERE tbl = 'pair'", (narrow,)
        )
        site.db._session._client._close_idle(lambda _: True)  # The overlay keeps its old statistics.
        with site.db.transaction():
            site.db.execute("DELETE FROM history")
            site.db.execute("INSERT INTO history SELECT a, b FROM pair WHERE a BETWEEN 0 AND 9 AND b BETWEEN 0 AND 9")
            seen = site.db.execute("SELECT * FROM history").fetchall()
            assert obstacle(site.db) is None
        assert site.remote.execute("SELECT * FROM history").fetchall() == seen
        orders.add(tuple(seen))
    assert len(orders) == 2


def test_a_python_function_reads_the_writes_of_its_transaction(site):
    site.db.create_function("fail", 0, lambda: 1 / 0)
    with site.db.transaction():
        assert site.db.execute("SELECT twice(title) FROM page").fetchall() == [("homehome",)]
        site.db.execute(ADD, ("news",))
        with pytest.raises(dbapi.OperationalError, match="user-defined function") as failure:
            site.db.execute("SELECT fail()")
        assert "ZeroDivisionError" in "".join(traceback.format_exception(failure.value))
        assert site.db.execute("SELECT twice(title), random() NOTNULL FROM page WHERE id = 2").fetchone() == (
            "newsnews",
            1,
        )
        site.db.execute("CREATE INDEX by_views ON page (views)")
        with pytest.raises(dbapi.NotSupportedError, match=with_facts("twice", "leader", "CREATE")):
            site.db.execute("SELECT twice(1)")

    assert site.titles() == ["home", "news"]


def test_a_later_use_of_an_overridden_built_in_is_rejected_on_the_replica(site):
    calls = []
    site.db.create_function("quote", 1, calls.append, deterministic=True)
    site.remote.executescript("ALTER TABLE page ADD quoted AS (quote(title))")

    for sql in ("SELECT quote(1), quoted FROM page", "UPDATE page SET title = 'news' RETURNING quoted"):
        with pytest.raises(dbapi.NotSupportedError, match="page would keep using"), site.db.transaction():
            site.db.execute(sql)

    assert (calls, site.titles()) == ([], ["home"])


def test_the_option_leaves_transactions_to_the_leader(site, round_trips):
    db = dbaccessor.connect(site.directory, database=site.name, local_transactions=False)
    db.create_function("twice", 1, lambda value: 2 * value)
    db.execute(ADD, ("news",))
    with pytest.raises(dbapi.NotSupportedError, match="local_transactions"):
        db.execute("SELECT twice(1)")

    assert any(b"news" in request for request in round_trips)
    db.rollback()


def test_local_statements_keep_a_transaction_from_counting_as_idle(site):
    with site.db.transaction():
        site.db.execute(ADD, ("news",))
        connection = site.db._session.transaction.replayable.connection
        for sql in "SELECT 1", "SELECT twice(1)":
            before = time.monotonic()
            site.db.execute(sql)
            assert connection.used_at >= before
        assert obstacle(site.db) is None


GEVENT_PROGRAM = """
from gevent import monkey
monkey.patch_all()
import sys, time, gevent
from clusters import replica_writer

db = replica_writer.connect(*sys.argv[1:])
with db.transaction():
    db.execute("SELECT 1")
    other = gevent.spawn(lambda: None)
    deadline = time.monotonic() + 10
    while not other.dead and time.monotonic() < deadline:
        db.execute("SELECT 1")
    print(other.dead, replica_writer.obstacle(db))
"""


def test_under_gevent_local_statements_let_other_greenlets_run(site):
    line = [sys.executable, "-c", GEVENT_PROGRAM, site.directory, site.name]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}

    assert subprocess.check_output(line, env=environment, text=True, timeout=60) == "True None\n"


def test_abandoned_transaction_releases_the_replica(three, site):
    db = site.connect(idle_seconds=0.1)
    db.execute("BEGIN IMMEDIATE")
    connection = db._session.transaction.replayable._overlay.connection

    three.wait_for_status(site.leader, lambda _: not connection.is_open)


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_a_child_that_is_forked_within_a_transaction_reads_locally(site):
    with site.db.transaction():
        site.db.execute(ADD, ("news",))
        if not (child := os.fork()):
            try:
                db = dbaccessor.connect(site.directory, database=site.name)
                db.create_function("twice", 1, lambda value: 2 * value)
                os._exit(db.execute("SELECT twice(count(*)) FROM page").scalar())
            finally:
                os._exit(1)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2
        assert site.db.execute("SELECT twice(count(*)) FROM page").scalar() == 4

    assert site.titles() == ["home", "news"]


def test_an_exception_that_leaves_the_overlay_locked_reaches_the_program(site, monkeypatch):
    """On Python 3.14, a signal handler's exception can leave a `with` statement without releasing its lock."""

    def leak_lock(self, call):
        interrupted.append(self)
        self._busy.acquire()
        raise KeyboardInterrupt

    interrupted = []
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt), site.db.transaction():
        patch.setattr(overlay.Overlay, "run", leak_lock)
        site.db.execute(ADD, ("lost",))
    with site.db.transaction():
        site.db.execute(ADD, ("news",))

    assert [(each.is_open, each.is_between_statements) for each in interrupted] == [(False, False)]
    assert site.titles() == ["home", "news"]


def test_python_function_waits_for_the_replica_or_asks_for_a_retry(site, monkeypatch):
    has_leaders_state = ReplicaClient.has_leaders_state

    def close_once(replica_client, *arguments):
        """A member that has just become the leader lacks a witness, which has this effect."""
        monkeypatch.setattr(ReplicaClient, "has_leaders_state", has_leaders_state)
        replica_client.close()
        return False

    monkeypatch.setattr(ReplicaClient, "has_leaders_state", close_once)
    with site.db.transaction():
        assert site.db.execute("SELECT twice(1)").scalar() == 2

    monkeypatch.setattr(overlays, "_PATIENCE_SECONDS", 0.01)
    monkeypatch.setattr(ReplicaClient, "has_leaders_state", lambda *_: False)
    with pytest.raises(dbapi.Unavailable, match=with_facts("retry", "lagging")), site.db.transaction():
        site.db.execute("SELECT twice(1)")


@contextlib.contextmanager
def without_replica(site, monkeypatch):
    """The member is gone, no transaction has called a function yet, and nothing may wait."""
    site.db._session._overlays.has_called_functions = False
    with monkeypatch.context() as patch:
        patch.setattr(site.db._session.reader, "use_replica", lambda: None)
        patch.setattr(type(site.db._session.reader), "state", LocalReads(on=False, reason="it cannot be reached"))
        patch.setattr(overlays.Overlays, "_wait", lambda _: pytest.fail("the transaction waits"))
        yield


def test_a_transaction_waits_for_the_replica_only_once_it_calls_a_function(site, monkeypatch):
    with site.db.transaction():
        with without_replica(site, monkeypatch):
            assert site.db.execute(ADD, ("news",)).lastrowid == 2
        assert obstacle(site.db) is not None
        assert site.db.execute("SELECT twice(title) FROM page WHERE id = 2").scalar() == "newsnews"

    assert site.titles() == ["home", "news"]


def test_a_transaction_fails_if_its_reads_change_while_it_waits_for_the_replica(site, monkeypatch):
    find_replica = overlays.Overlays.find_replica

    def after_another_write(*arguments, **options):
        site.remote.execute("UPDATE page SET views = 5")
        return find_replica(*arguments, **options)

    with pytest.raises(dbapi.Unavailable, match=with_facts("retry", "different result")), site.db.transaction():
        with without_replica(site, monkeypatch):
            site.db.execute("UPDATE page SET views = ?", [site.db.execute("SELECT views + 1 FROM page").scalar()])
        monkeypatch.setattr(overlays.Overlays, "find_replica", after_another_write)
        site.db.execute("SELECT twice(1)")

    assert site.remote.execute("SELECT views FROM page").scalar() == 5


def test_a_transaction_waits_for_a_frozen_member_without_the_write_lock(three, site, monkeypatch):
    follower, wait, held_lock = (site.leader + 1) % 3, overlays.Overlays._wait, []

    def thaw(self):
        held_lock.append(site.db._session._last_replayable.connection is not None)
        three.thaw(follower)
        return wait(self)

    monkeypatch.setattr(overlays.Overlays, "_wait", thaw)
    three.freeze(follower)
    try:
        site.remote.execute(ADD, ("news",))
        with site.db.transaction():
            assert site.db.execute("SELECT twice(count(*)) FROM page").scalar() == 4
    finally:
        three.thaw(follower)

    assert held_lock[0] is False


def test_the_witnesses_are_asked_before_the_write_lock_is_taken(site, round_trips, monkeypatch):
    monkeypatch.setattr(ReplicaClient, "ask_witnesses", lambda *_: round_trips.append("witnesses"))

    with site.db.transaction():
        site.db.execute(ADD, ("news",))

    assert round_trips[0] == "witnesses"


def test_the_leader_may_take_longer_than_wait_seconds_for_the_writes(site, monkeypatch):
    monkeypatch.setattr(overlay, "MAX_CPU_SECONDS", 60)
    with site.db.transaction():
        for _ in range(20):
            site.db.execute(f"{COUNT_TO.format(20_000)} UPDATE page SET views = views + (SELECT max(i) FROM n)")
        assert obstacle(site.db) is None
        monkeypatch.setattr(site.db._session._route, "wait_deadline", time.monotonic)
        monkeypatch.setattr("dbaccessor.client.sync.connection.SLOW_SECONDS", 0.01)

    assert site.remote.execute("SELECT views FROM page").scalar() == 400_000


def test_a_transaction_that_has_lost_its_lock_commits_only_if_its_reads_still_hold(site):
    for other_title, outcome in (None, ["home", "news"]), ("shop", ["home", "news", "shop"]):
        site.db.execute("BEGIN")
        count = site.db.execute("SELECT count(*) FROM page").scalar()
        site.db.execute("INSERT INTO page (id, title) VALUES (?, ?)", (10 * count, "news" if count == 1 else "stale"))
        site.db._session.transaction.replayable.connection.close()
        if other_title is None:
            site.db.commit()
        else:
            site.remote.execute(ADD, (other_title,))
            with pytest.raises(dbapi.Unavailable, match="different result"):
                site.db.commit()
            site.db.rollback()
        assert site.titles() == outcome


def test_a_transaction_that_has_used_a_python_function_is_not_replayed(site):
    site.db.execute("BEGIN")
    site.db.execute(ADD, (site.db.execute("SELECT twice(title) FROM page").scalar(),))
    site.db._session.transaction.replayable.connection.close()
    with pytest.raises(dbapi.Unavailable, match=with_facts("retry", "functions")):
        site.db.commit()

    assert site.titles() == ["home"]


@pytest.mark.parametrize("machine", ["follower", pytest.param("leader", marks=pytest.mark.long)])
def test_the_next_statement_notices_that_a_silent_leader_is_replaced(three, site, machine):
    db = site.db if machine == "follower" else replica_writer.connect(three.root / str(site.leader), site.name)
    with db.transaction():
        db.execute(ADD, ("news",))
        assert obstacle(db) is None
        three.freeze(site.leader)
        try:
            site.remote.execute("UPDATE page SET views = 7")
            assert db.execute("SELECT views FROM page WHERE id = 1").scalar() == 7
        finally:
            three.thaw(site.leader)

    assert site.titles() == ["home", "news"]
    three.wait_for_status(site.leader, lambda _: three.leader() != site.leader)


def test_the_next_leader_replays_an_open_transaction(three, site):
    site.db.execute("BEGIN")
    seen = site.db.execute(f"{ADD} RETURNING id", ("news",)).scalar()
    assert obstacle(site.db) is None
    three.kill(site.leader)
    site.db.commit()

    assert site.remote.execute("SELECT id FROM page WHERE title = 'news'").fetchall() == [(seen,)]
    replica_writer.wait_for_replica(site.db)
    three.start(site.leader, local_reads=True)  # Another test may follow on the same cluster.
    assert three.said(site.leader) == "ready"


def test_a_concurrent_transaction_takes_the_lock_if_the_program_has_its_own_functions(site):
    site.db.execute("BEGIN CONCURRENT")
    site.db.execute("UPDATE page SET views = 2")

    assert site.db.execute("SELECT twice(views) FROM page").scalar() == 4
    site.db.commit()
