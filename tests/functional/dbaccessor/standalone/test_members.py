"""Three `dbaccessor.connect` members with TLS: how they bootstrap their cluster, and how faults affect a caller."""

import asyncio
import base64
import contextlib
import shutil
import threading
import time
import traceback
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded_members import Members
from clusters.rows import retry_transaction
from dbaccessor import dbapi
from message_facts import with_facts


@pytest.fixture
def members(tmp_path):
    with Members(tmp_path) as made:
        yield made


def keys(members):
    return {key for (key,) in members.connect().execute("SELECT key FROM t")}


def test_bootstrap_needs_all_members_and_a_lost_disk_bootstraps_nothing(members):
    members.start(0, 1, start_seconds=1)
    members.wait_until_it_says(
        0, f"will only bootstrap the cluster once all the others respond: {members.addresses[2]} port"
    )
    members.wait_until_it_says(1, "no member of cluster embedded has responded yet")
    members.start(2)
    assert members.said(2) == "ready"
    members.connect().executescript("CREATE TABLE t (key); INSERT INTO t VALUES ('kept')")

    members.kill(0, 1, 2)
    shutil.rmtree(members.root / "0")
    members.start(0, start_seconds=1)
    members.wait_until_it_says(0, "once all the others respond")
    members.start(1, 2)

    assert [members.said(n) for n in (1, 2)] == ["ready", "ready"]
    assert keys(members) == {"kept"}


def test_every_committed_row_survives_the_loss_of_each_leader(members):
    members.form()
    db = members.connect(autocommit=True)
    db.execute("CREATE TABLE t (key INTEGER PRIMARY KEY, filler)")
    committed, failed, enough = [], [], threading.Event()

    def write():
        for key in range(1, 100_000):
            try:
                with db.transaction():
                    assert db.execute("INSERT INTO t VALUES (?, NULL) RETURNING key", (key,)).scalar() == key
                    # More than SQLite's cache holds is taken back, which a bare node would not replicate.
                    with contextlib.suppress(dbapi.IntegrityError), db.transaction():
                        db.execute("INSERT INTO t VALUES (?, zeroblob(3000000))", (-key,))
                        db.execute("INSERT INTO t VALUES (?, NULL)", (key,))
                committed.append(key)
            except dbapi.Unavailable:
                failed.append(key)
            except dbapi.CommitInDoubt:
                pass
            if enough.is_set():
                return

    def wait_for_commits():
        wanted, deadline = len(committed) + 3, time.monotonic() + 60
        while len(committed) < wanted:
            assert writer.is_alive() and time.monotonic() < deadline
            time.sleep(0.02)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for _ in range(3):
            wait_for_commits()
            members.kill(leader := members.leader())
            wait_for_commits()
            members.start(leader)
            assert members.said(leader) == "ready"
    finally:
        enough.set()
        writer.join()

    found = keys(members)
    assert found >= set(committed)
    assert not found & set(failed) and min(found) > 0


@pytest.mark.long
def test_a_watch_misses_no_change_while_leaders_die(members):
    members.form()

    async def story():
        async with await dbaccessor.connect_async(**members.outside) as db, asyncio.timeout(200):
            await db.execute("CREATE TABLE t (key INTEGER PRIMARY KEY)")
            changes = db.watch("t")
            await changes.start()

            async def follow():
                return [(await anext(changes)).key for _ in range(3)]

            following = asyncio.create_task(follow())
            for key in range(3):
                leader = await asyncio.to_thread(members.leader)
                members.kill(leader)
                await retry_transaction(
                    db, lambda tx, key=key: tx.execute("INSERT OR IGNORE INTO t VALUES (?)", (key,))
                )
                members.start(leader)
                assert await asyncio.to_thread(members.said, leader) == "ready"
            return await following

    assert asyncio.run(story()) == [(0,), (1,), (2,)]


def test_a_commit_that_a_frozen_leader_does_not_answer_is_replayed_once(members):
    members.form()
    db = members.connect()
    db.executescript("CREATE TABLE t (key)")
    db.execute("INSERT INTO t VALUES ('doubt')")

    members.freeze(leader := members.leader())
    db.commit()
    members.thaw(leader)

    assert db.execute("SELECT count(*) FROM t").scalar() == 1


def test_leader_without_its_voters_serves_no_reads(members, monkeypatch):
    members.form()
    db = members.connect(autocommit=True)
    db.executescript("CREATE TABLE t (key); INSERT INTO t VALUES ('old')")
    impatient = members.connect(autocommit=True, wait_seconds=0.3)
    no_change = "UPDATE t SET key = 'new' WHERE key = 'none'"
    for statement, recent_seconds, error in (
        (no_change, 0, dbapi.Unavailable),
        # This goes without a query before it.
        (no_change, 60, dbapi.Unavailable),
        ("SELECT key FROM t", 0, dbapi.Unavailable),
    ):
        monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 0)
        for _ in range(100):  # By now, statements are confirmed beside the read.
            db.execute(statement)
        leader = members.leader()
        monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", recent_seconds)
        others = [n for n in members.processes if n != leader]
        for n in others:
            members.freeze(n)

        with pytest.raises(error):
            impatient.execute(statement)

        for n in others:
            members.thaw(n)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"address": "127.0.0.99"}, "address 127.0.0.99 is not among the members"),
        ({"address": "tcp://db1"}, "`address` contains a URL"),
        ({"address": "0.0.0.0"}, "does not identify a machine"),
        ({"directory": None}, "needs a directory"),
        ({"secret": "/nonexistent"}, with_facts("does not exist", "new cluster")),
        ({"secret": __file__}, "is damaged"),
        ({"secret": None, "address": "10.0.0.1", "members": "10.0.0.1, 10.0.0.2"}, "need TLS and a secret"),
        ({"address": None}, with_facts("client", "either directory or members")),
        (
            {"address": None, "members": (), "secret": None},
            with_facts("no member has run in", "path", "new single-member cluster"),
        ),
        ({"port": 0}, "`port` is 0: expected a whole number"),
        ({"database": Path("shop.db")}, "`database` must be a name"),
    ],
)
def test_wrong_arguments_name_the_remedy(members, changes, reason):
    with pytest.raises(dbapi.ProgrammingError, match=reason):
        dbaccessor.connect(**{**members.arguments(0), **changes})


@pytest.mark.parametrize("argument", ["secret", "tls"])
@pytest.mark.parametrize("encode", [str, str.encode, lambda text: base64.b64encode(text.encode()).decode()])
def test_no_error_quotes_a_key_that_was_given_instead_of_its_path(members, argument, encode):
    value = encode((members.root / "authority" / "authority.json").read_text())

    with pytest.raises(dbapi.ProgrammingError) as refused:
        dbaccessor.connect(**{**members.arguments(0), argument: value})

    assert str(value)[60:80] not in "".join(traceback.format_exception(refused.value))
    assert "must be a path" in str(refused.value)
