"""Counters and transfers that are not idempotent, while leaders are killed or frozen. `-s` prints the counts."""

import collections
import logging
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from clusters.embedded_members import Members
from dbaccessor import dbapi
from samples import releases

FAULTS = int(os.environ.get("HA_CONTROLLER_FAULTS", "6"))
COUNT = "UPDATE counter SET n = n + 1 WHERE writer = ?"


def count(db, writer):
    db.execute(COUNT, (writer,))


def log(db, writer):
    with db.transaction():
        db.execute("INSERT INTO log VALUES (?)", (writer,))
        count(db, writer)


def transfer(db, writer):
    """The program computes the new balances, so a replay over another transfer would lose one."""
    with db.transaction():
        source, target = (balance for (balance,) in db.execute("SELECT balance FROM account ORDER BY id"))
        db.execute("UPDATE account SET balance = ? WHERE id = 1", (source - 1,))
        db.execute("UPDATE account SET balance = ? WHERE id = 2", (target + 1,))
        count(db, writer)


def load(db, writer):
    """The steps add up to one, unless a series is repeated or cut short."""
    with db.transaction():
        db.executemany("UPDATE counter SET n = n + ? WHERE writer = ?", [*[(1, writer)] * 101, (-100, writer)])


WAYS = (count, count, count, count, log, load, transfer, transfer)


@pytest.mark.long
@pytest.mark.timeout(600 + 60 * FAULTS)
@pytest.mark.parametrize("released", [releases.PREVIOUS], indirect=True)
@pytest.mark.parametrize("old", [(), (0, 1)], ids=["new", "beside the last release"])
def test_no_transaction_is_applied_twice_or_lost(tmp_path, released, caplog, old):
    caplog.set_level(logging.DEBUG, "dbaccessor.client.core")
    libraries = dict.fromkeys(old, released)
    outcomes, enough = [collections.Counter() for _ in WAYS], threading.Event()

    def write(writer):
        db = members.connect(autocommit=True, wait_seconds=60)
        while not enough.is_set():
            try:
                WAYS[writer](db, writer)
                outcomes[writer]["committed"] += 1
            except dbapi.Unavailable:
                outcomes[writer]["refused"] += 1

    def wait_for_commits():
        wanted, deadline = [each["committed"] + 2 for each in outcomes], time.monotonic() + 90
        while any(each["committed"] < n for each, n in zip(outcomes, wanted, strict=True)):
            assert time.monotonic() < deadline and not [writer.result() for writer in writers if writer.done()]
            time.sleep(0.05)

    with Members(tmp_path) as members, ThreadPoolExecutor(len(WAYS)) as threads:
        for n in range(3):
            members.start(n, library=libraries.get(n))
        assert [members.said(n) for n in range(3)] == ["ready"] * 3
        db = members.connect(autocommit=True)
        db.executescript("CREATE TABLE counter (writer, n); CREATE TABLE log (x); CREATE TABLE account (id, balance)")
        db.execute("INSERT INTO account VALUES (1, 0), (2, 0)")
        db.executemany("INSERT INTO counter VALUES (?, 0)", [(writer,) for writer in range(len(WAYS))])
        writers = [threads.submit(write, writer) for writer in range(len(WAYS))]
        try:
            for fault in range(FAULTS):
                wait_for_commits()
                leader = members.leader()
                if fault % 3 == 2 and leader not in old:
                    members.freeze(leader)
                    wait_for_commits()
                    members.thaw(leader)
                else:
                    members.kill(leader)
                    wait_for_commits()
                    members.start(leader, library=libraries.get(leader))
                    assert members.said(leader) == "ready"
        finally:
            enough.set()
        assert [writer.result() for writer in writers] == [None] * len(WAYS)

        committed = [each["committed"] for each in outcomes]
        moved = sum(n for way, n in zip(WAYS, committed, strict=True) if way is transfer)
        assert [n for (n,) in db.execute("SELECT n FROM counter ORDER BY writer")] == committed
        assert db.execute("SELECT balance FROM account ORDER BY id").fetchall() == [(-moved,), (moved,)]
        assert db.execute("SELECT count(*) FROM log").scalar() == committed[WAYS.index(log)]
    lost = collections.Counter(message.partition(":")[0] for message in caplog.messages)
    print(f"{FAULTS} faults; by writer: {[dict(each) for each in outcomes]}; lost transactions: {dict(lost)}")
