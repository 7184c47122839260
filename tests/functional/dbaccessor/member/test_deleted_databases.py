"""Three members free the memory of a deleted database."""

import contextlib
import time
from pathlib import Path

import pytest

import dbaccessor
from clusters.served_members import Served, status
from dbaccessor.client.local_reads import shared_state
from dbaccessor.standalone import settings
from dbaccessor.standalone.program import clusters


@pytest.fixture
def members(tmp_path):
    with Served(tmp_path) as served, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        yield served


def until(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def connect(members, database):
    return dbaccessor.connect(**members.arguments(0), database=database, autocommit=True, wait_seconds=60)


def fill(members, database, megabytes):
    db = connect(members, database)
    db.execute("CREATE TABLE t (x)")
    for _ in range(megabytes):
        db.execute("INSERT INTO t VALUES (randomblob(1e6))")
    return db


def delete(members, database):
    clusters.get(settings.parse(**members.arguments(0))).delete(database)


def on_leader(members, database, query):
    client = clusters.get(settings.parse(**members.arguments(0))).client
    return client.call(lambda: client.databases.unlisted(database).scalar(query))


def write_until_snapshot(members, db):
    def snapshots():
        return set((members.root / "2" / "dqlite").glob("snapshot-*.meta"))

    earlier = snapshots()
    until(lambda: db.execute("UPDATE t SET x = randomblob(1e6)") and snapshots() - earlier)


def open_files(members, n, part):
    count = 0
    for descriptor in Path(f"/proc/{members.pid(n)}/fd").iterdir():
        with contextlib.suppress(OSError):
            count += part in str(descriptor.readlink())
    return count


def test_replica_releases_a_deleted_database_and_serves_its_successor(members):
    folders = set()
    for megabytes in (2, 1, 3):
        db = fill(members, "queue", megabytes)
        db.create_function("only_here", 1, abs)
        assert db.execute("SELECT only_here(count(*)) FROM t").scalar() == megabytes
        assert open_files(members, 0, "queue.sqlite")

        delete(members, "queue")

        until(lambda: not any(open_files(members, n, "queue.sqlite") for n in range(3)))
        (file,) = (members.root / "0" / shared_state.FOLDER).glob("*/queue.sqlite")
        assert file.stat().st_size == 4096
        folders.add(file.parent)
    assert len(folders) == 1


@pytest.mark.long
def test_deleted_names_keep_no_descriptor_and_can_be_used_after_a_snapshot(members):
    def keep_only_main_and_controller():
        return all(open_files(members, n, "dqlite-shm") <= 2 for n in range(3))

    for name in ("a", "b", "c"):
        fill(members, name, 1).close()
        delete(members, name)
    dbaccessor.close_all()
    main = fill(members, "main", 1)
    # Such small databases are still in their write-ahead logs, which each member's next snapshot empties.
    until(lambda: main.execute("UPDATE t SET x = randomblob(1e6)") and keep_only_main_and_controller())

    for _ in range(2):
        write_until_snapshot(members, main)
    members.kill(2)
    members.start(2)
    members.leader()
    until(keep_only_main_and_controller)

    written = fill(members, "b", 2).execute("SELECT x FROM t").fetchall()
    dbaccessor.close_all()
    members.stop(members.leader())
    assert dbaccessor.connect(**members.outside, database="b").execute("SELECT x FROM t").fetchall() == written


@pytest.mark.long
def test_every_member_shows_the_free_pages_of_an_emptied_table(members):
    def free_megabytes(n):
        sizes = status(members.root / str(n))["free-pages"]
        return {size["name"]: round(size["free-bytes"] / 1e6) for size in sizes}

    fill(members, "queue", 5).execute("DELETE FROM t")

    until(lambda: all(free_megabytes(n) == {"queue": 5} for n in range(3)))
