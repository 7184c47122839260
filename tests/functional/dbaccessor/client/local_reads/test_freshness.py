"""When the replica serves a query, and that its result is never stale."""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import sys
import time

import pytest

import dbaccessor
from dbaccessor.client import last_write
from dbaccessor.client.aio.batch_writer import Batch
from dbaccessor.client.local_reads import freshness, shared_state
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.standalone.process.replica_lifecycle import find_obstacle


@pytest.fixture
def requests(monkeypatch):
    asked, prove = [], ReplicaClient._prove_freshness
    monkeypatch.setattr(ReplicaClient, "_prove_freshness", lambda self: (asked.append(self), prove(self)))
    return asked


def test_a_local_read_sees_each_write_of_another_machine(three, pair, answers, monkeypatch):
    monkeypatch.setattr(last_write, "note", lambda: None)  # The writes are then like those of another process.
    answers.clear()
    for n in itertools.takewhile(lambda n: n < 10 or (len(answers) < 10 and n < 500), itertools.count(1)):
        pair.remote.execute("UPDATE t SET a = ?", (n,))
        assert [pair.value(), pair.value()] == [n, n]

    assert len(answers) >= 10
    assert three.status(three.follower)["local-reads"] == {"on": True, "reason": "", "lasting": False, "code": ""}


def test_idle_reader_releases_its_connection_to_the_leader(three, pair):
    replica = pair.local._session.reader._attachment._replica_client
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("dbaccessor.client.local_reads.attachment._UNUSED_SECONDS", 0)
        three.wait_for_status(three.follower, lambda _: replica.is_closed)

    assert pair.until_local(pair.value) == 0


@pytest.mark.parametrize("within", ["autocommit", "transaction"])
def test_a_python_function_waits_until_its_member_knows_of_the_third_voter(pair, monkeypatch, within):
    pair.local.create_function("here", 0, lambda: 1)
    attachment = pair.local._session.reader._attachment
    attach = attachment._attach
    two_voters = [Member(n, f"controller-{n}-{n}", Role.VOTER) for n in (1, 2)]
    outdated = [find_obstacle(True, two_voters, 1) for _ in range(2)]
    monkeypatch.setattr(attachment, "_attach", lambda: outdated.pop() if outdated else attach())
    attachment._replica_client.close()

    with pair.local.transaction() if within == "transaction" else contextlib.nullcontext():
        assert pair.local.execute("SELECT here()").scalar() == 1

    assert not outdated


def test_a_transaction_sees_its_writes_unlike_a_local_read(pair, answers):
    answers.clear()
    with pair.local.transaction():
        pair.local.execute("UPDATE t SET a = 1")
        assert pair.value() == 1

    assert not answers


def test_relaxed_freshness_asks_the_leader_once_and_reads_own_writes(pair, requests):
    bounded, other = pair.connect(stale_seconds=3600), pair.connect()
    with dbaccessor.read_barrier():
        pair.until_local(pair.value)
        requests.clear()
        assert [pair.value(), pair.value(), pair.value(bounded)] == [0, 0, 0]
        assert not requests
        other.execute("UPDATE t SET a = 1")
        assert pair.value() == 1
    with other.transaction():
        other.execute("UPDATE t SET a = 2")

    assert pair.value(bounded) == 2


def test_relaxed_freshness_sees_writes_from_connections_without_local_reads(three, pair):
    bounded = pair.connect(stale_seconds=3600)
    pair.remote.execute("UPDATE t SET a = 1")
    assert pair.value(bounded) == 1

    with asyncio.Runner() as loop:
        db = loop.run(dbaccessor.connect_async(**three.outside | {"database": pair.name}))
        committer = db.group_commit(Batch("UPDATE t SET a = ?->>0->>0", "SELECT key FROM json_each(?)"))
        for value, write in ((2, lambda: db.execute("UPDATE t SET a = 2")), (3, lambda: committer.submit(3))):
            pair.until_local(lambda: pair.value(bounded))
            loop.run(write())
            assert pair.value(bounded) == value
        loop.run(db.__aexit__())


def test_new_barrier_or_expired_stale_seconds_asks_the_leader_again(pair, monkeypatch):
    monkeypatch.setattr(last_write, "note", lambda: None)  # The writes are then like those of another process.
    bounded = pair.connect(stale_seconds=0.001)
    for n in range(1, 4):
        with dbaccessor.read_barrier():
            assert pair.until_local(pair.value) == n - 1
        pair.remote.execute("UPDATE t SET a = ?", (n,))
    pair.until_local(lambda: pair.value(bounded))
    pair.remote.execute("UPDATE t SET a = 9")
    ends = time.monotonic() + 0.001
    while time.monotonic() <= ends:
        pass

    assert pair.value(bounded) == 9


def test_connect_async_reads_the_writes_of_a_shared_commit(pair):
    async def add_behind_a_transaction():
        async with db.transaction():
            writes = asyncio.gather(*(db.execute("UPDATE t SET a = a + 1") for _ in range(2)))
            await asyncio.sleep(0)
        ended_at = freshness.now()
        await writes
        assert freshness.required_moment(3600) > ended_at
        return await db.scalar("SELECT a FROM t")

    with asyncio.Runner() as loop:
        db = loop.run(dbaccessor.connect_async(**pair.arguments, stale_seconds=3600))
        assert loop.run(add_behind_a_transaction()) == 2
        loop.run(db.__aexit__())


DJANGO = """
import json, os, sys, time, django
from django.conf import settings
options = json.loads(sys.argv[1])
default = {"ENGINE": "dbaccessor.frameworks.django", "NAME": options["database"], "OPTIONS": options}
settings.configure(DATABASES={"default": default})
django.setup()
from django.db import connection
from dbaccessor.frameworks.django.middleware import read_barrier

def view(request):
    cursor, moments = connection.cursor(), set()
    session = connection.connection._session
    for _ in range(3):
        assert cursor.execute("SELECT django_date_extract('year', '2001-02-03'), a FROM t").fetchone() == (2001, 0)
        replica_client = session.reader._attachment._replica_client
        moments.add((session._used_leader_at, replica_client and replica_client._fresh_at))
    return len(moments) == 1

def until_one_proof():
    deadline = time.monotonic() + 60
    while not read_barrier(view)(None):
        assert time.monotonic() < deadline
    assert not view(None)

until_one_proof()
if not (child := os.fork()):
    until_one_proof()
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
rows = connection.cursor().execute("SELECT * FROM json_each(%s)", [json.dumps([0] * 5000)])
if connection.connection._session.reader._pool._idle == [] and not os.fork():
    view(None)
    while not connection.connection._session.reader.state.lasting:
        view(None)
    print(connection.connection._session.reader.state.reason, flush=True)
    os._exit(0)
os.wait()
"""


def test_django_shares_one_proof_per_request_even_after_a_fork(pair):
    line = [sys.executable, "-c", DJANGO, json.dumps(pair.arguments)]

    said = subprocess.check_output(line, env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}, timeout=100)

    assert said.startswith(b"this process was")


FORK_WITHOUT_HOOKS = """
import ctypes, json, os, sys, time, dbaccessor

def read_locally():
    db = dbaccessor.connect(**json.loads(sys.argv[1]))
    deadline = time.monotonic() + 60
    while not db._session.reader._pool.idle_connections():
        assert time.monotonic() < deadline
        db.execute("SELECT a FROM t").fetchall()
    return db

def has_lock():
    with open("/proc/locks") as locks:
        return any(" POSIX " in line and f" {os.getpid()} " in line for line in locks)

parents = read_locally()
assert has_lock()
if not (child := ctypes.PyDLL(None).fork()):
    own = read_locally()
    print(has_lock(), flush=True)
    os._exit(0)
os.wait()
"""


@pytest.mark.skipif(sys.version_info >= (3, 13), reason="after such a fork, Python 3.13 can crash in any lock")
def test_child_holds_its_own_replica_locks_after_a_fork_that_bypasses_pythons_hooks(pair):
    line = [sys.executable, "-c", FORK_WITHOUT_HOOKS, json.dumps(pair.arguments)]

    assert subprocess.check_output(line, timeout=100) == b"True\n"


@pytest.mark.parametrize("pattern", [pytest.param("*", marks=pytest.mark.long), "*/*.sqlite-*"])
def test_deleted_replica_serves_no_stale_read_and_is_rebuilt(three, pair, pattern):
    pair.remote.execute("UPDATE t SET a = 1")
    pair.until_local(pair.value)
    home, reader = three.directory / shared_state.FOLDER, pair.local._session.reader
    old = reader._attachment._replica_client.folder
    reader.close_idle()

    for path in list(home.glob(pattern)):
        (shutil.rmtree if path.is_dir() else os.unlink)(path)

    assert pair.value() == 1
    three.wait_for_status(three.follower, lambda _: not old.exists())
    assert pair.until_local(lambda: (reader.close_idle(), pair.value())[1]) == 1


def test_overwritten_replica_serves_no_query_and_is_rebuilt(three, pair, answers):
    pair.remote.execute("UPDATE t SET a = 1")
    pair.until_local(pair.value)
    path = shared_state.file_of(pair.local._session.reader._attachment._replica_client.folder, pair.name)
    answers.clear()

    subprocess.run(["dd", "if=/dev/zero", f"of={path}", "seek=8", "count=1", "conv=notrunc", "status=none"], check=True)

    assert (pair.value(), answers) == (1, [])
    three.wait_for_status(three.follower, lambda _: not path.exists())
    assert pair.until_local(pair.value) == 1
