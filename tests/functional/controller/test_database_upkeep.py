"""Restoring and dropping one database on real nodes, with interruptions, while the others are in use."""

import contextlib
import itertools
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from clusters.embedded import on_one
from clusters.interrupted_commits import is_interrupted
from clusters.loopback import Cluster
from controller.domain import application_databases, database_upkeep
from controller.node import Databases
from controller.unit.database_records import Change, Record
from dbaccessor import errors
from dbaccessor.backup import archive, loading, sqlite_files
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.epoch import Epoch
from dbaccessor.state.reading import DATA
from message_facts import with_facts
from samples.loaded_content import EVERYTHING, content

COUNTED = """
CREATE TABLE item (n, content, PRIMARY KEY (n) ON CONFLICT ABORT);
CREATE INDEX by_content ON item (substr(content, 1, 8));
WITH RECURSIVE c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT {rows})
INSERT INTO item SELECT n, randomblob(1000) FROM c;
"""
NEW = "app-shop.new"


def backup_of(folder, script):
    """Return a backup with the database app-shop."""
    with contextlib.closing(sqlite3.connect(folder / "source.db")) as source:
        source.executescript(script)
    manifest = archive.Manifest(
        made="2026-01-01", version="", dqlite_version="", controller_id="0", cluster_uuid="u", epoch=Epoch(1, "9f")
    )
    return str(sqlite_files.to_backup(folder / "source.db", "app-shop", manifest, folder))


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, block=121) as made:
        yield made


def on_one_node(cluster, play):
    async def with_databases(accessor):
        await play(accessor, Databases(accessor._running))

    on_one(cluster, with_databases)


async def record_of(databases, name):
    return next((record for record in await application_databases.records(databases) if record.name == name), None)


@pytest.mark.parametrize("step_pages", [10, 1000], ids=["staged", "one transaction"])
def test_a_restored_database_equals_the_backups(cluster, tmp_path, monkeypatch, step_pages):
    monkeypatch.setattr(loading, "STEP_PAGES", step_pages)
    backup = backup_of(tmp_path, EVERYTHING)

    async def play(accessor, databases):
        record = await database_upkeep.restore(databases, backup, "app-shop", NEW)
        assert (record.state, record.owner) == ("ready", "")
        await application_databases.update(databases, [Change(record, Record(name=NEW, owner="shop"))])
        assert await application_databases.add(databases, NEW, "shop") == "shop"
        assert await databases.database(NEW).scalar("SELECT rowid FROM words('fox')") == 5
        await accessor.backup(tmp_path / "after.tar")

    on_one_node(cluster, play)

    assert content(tmp_path / "after.tar", NEW) == content(backup, "app-shop")


def test_a_restored_database_remembers_its_application(cluster, tmp_path):
    async def play(accessor, databases):
        await application_databases.add(databases, "app-old", "shop")
        await accessor.backup(tmp_path / "all.tar")

        record = await database_upkeep.restore(databases, str(tmp_path / "all.tar"), "app-old", NEW)

        assert (record.owner, record.application) == ("", "shop")

    on_one_node(cluster, play)


@pytest.mark.parametrize("is_whole", [True, False], ids=["whole backup", "backup without records"])
def test_restoring_an_abandoned_database_names_the_last_successor_and_needs_confirmation(cluster, tmp_path, is_whole):
    backup = str(tmp_path / "all.tar") if is_whole else backup_of(tmp_path, "CREATE TABLE item (n)")
    names = ("app-shop", "app-shop.20250101t000000", "app-shop.2")

    async def play(accessor, databases):
        for name in names:
            await application_databases.add(databases, name, "shop")
        for name, successor in itertools.pairwise(names):
            # This is the note that 0.6.0 has stored.
            after = Record(name=name, application="shop", note=f"shop had it before {successor}")
            await application_databases.update(databases, [Change(Record(name=name, owner="shop"), after)])
        await database_upkeep.drop(databases, after)
        await accessor.backup(tmp_path / "all.tar")

        with pytest.raises(errors.Refused, match=with_facts("database=app-shop.2", "confirm=app-shop")):
            await database_upkeep.restore(databases, backup, "app-shop", NEW)
        copy = await database_upkeep.restore(databases, backup, "app-shop", NEW, confirm="app-shop")

        assert (copy.state, copy.successor) == ("ready", "")

    on_one_node(cluster, play)


def test_backup_without_records_from_before_the_handover_needs_no_confirmation(cluster, tmp_path):
    backup = backup_of(tmp_path, "CREATE TABLE item (n)")
    after = Record(name="app-shop", owner="shop", request="orders").abandoned("app-shop.20260102t000000", "shop")

    async def play(_, databases):
        await application_databases.add(databases, "app-shop", "shop")
        await application_databases.update(databases, [Change(Record(name="app-shop", owner="shop"), after)])

        copy = await database_upkeep.restore(databases, backup, "app-shop", NEW)

        assert copy.state == "ready"

    on_one_node(cluster, play)


def test_a_copy_from_a_backup_without_records_is_not_attributed_to_the_present_owner(cluster, tmp_path):
    backup = backup_of(tmp_path, "CREATE TABLE item (n)")

    async def play(_, databases):
        await application_databases.add(databases, "app-shop", "blog")

        copy = await database_upkeep.restore(databases, backup, "app-shop", NEW)

        assert (copy.known_as, copy.requests) == ("", ())

    on_one_node(cluster, play)


def test_a_restore_changes_no_existing_database(cluster, tmp_path):
    backup = backup_of(tmp_path, "CREATE TABLE item AS SELECT 'old' AS age")
    (tmp_path / "empty.tar").touch()

    async def play(_, databases):
        await application_databases.add(databases, "app-shop", "shop")
        await databases.database("app-shop").execute("CREATE TABLE item AS SELECT 'new' AS age")
        before = await application_databases.records(databases)
        for file, database, name, reason in [
            (backup, "app-shop", "app-shop", "taken"),
            (backup, "app-blog", NEW, "it contains app-shop"),
            (backup, "controller", NEW, "not an application database"),
            (str(tmp_path / "empty.tar"), "app-shop", NEW, "empty.tar"),
            (str(tmp_path / "missing.tar"), "app-shop", NEW, "missing.tar"),
        ]:
            with pytest.raises(errors.Refused, match=reason):
                await database_upkeep.restore(databases, file, database, name)
        assert await application_databases.records(databases) == before
        assert await databases.database("app-shop").scalar("SELECT age FROM item") == "new"

    on_one_node(cluster, play)


def test_interrupted_restore_is_never_ready_with_partial_data_and_can_be_dropped(cluster, tmp_path):
    backup = backup_of(tmp_path, COUNTED.format(rows=1500))

    async def play(_, databases):
        states = set()
        for number in itertools.count(1):
            name = f"app-shop.{number}"
            if not await is_interrupted(database_upkeep.restore(databases, backup, "app-shop", name), number):
                break
            # A write waits for the commit that was on its way.
            await databases.database("controller").execute("CREATE TABLE IF NOT EXISTS barrier (n)")
            record = await record_of(databases, name)
            if record is None:
                continue
            states.add(record.state)
            if record.state == "ready":
                assert await databases.database(name).scalar("SELECT count(*) FROM item") == 1500
            else:
                with pytest.raises(errors.Refused):
                    await application_databases.update(databases, [Change(record, Record(name=name, owner="shop"))])
                assert await application_databases.add(databases, name, "shop") == ""
            await database_upkeep.drop(databases, record)
        assert "restoring" in states
        assert await databases.names() == ("controller", name)

    on_one_node(cluster, play)


def test_interrupted_drop_exposes_no_partial_data_and_is_completed(cluster):
    async def play(_, databases):
        for number in itertools.count(1):
            name = f"app-shop.{number}"
            await application_databases.add(databases, name, "shop")
            await databases.database(name).executescript(COUNTED.format(rows=200))
            was_interrupted = await is_interrupted(
                database_upkeep.drop(databases, Record(name=name, owner="shop")), number
            )
            await databases.database("controller").execute("CREATE TABLE IF NOT EXISTS barrier (n)")
            if await application_databases.add(databases, name, "shop") == "shop":
                assert await databases.database(name).scalar("SELECT count(*) FROM item") == 200

            await database_upkeep.drop(databases, await record_of(databases, name))

            assert await databases.unlisted(name).scalar("PRAGMA page_count") < 5
            assert await application_databases.add(databases, name, "blog") == ""
            if not was_interrupted:
                break
        assert number > 4
        assert await databases.names() == ("controller",)

    on_one_node(cluster, play)


def test_request_based_on_an_outdated_record_changes_nothing(cluster):
    async def play(_, databases):
        await databases.create("app-worker")
        await application_databases.add(databases, "app-shop", "shop")
        await databases.database("app-shop").executescript(COUNTED.format(rows=5000))
        seen = await record_of(databases, "app-shop")
        related = msgspec.structs.replace(seen, relation=7)
        await application_databases.update(databases, [Change(seen, related)])

        for request in (
            lambda: database_upkeep.drop(databases, seen),
            lambda: application_databases.update(databases, [Change(seen, Record(name="app-shop", owner="blog"))]),
            lambda: database_upkeep.drop(databases, Record(name="app-worker", state="unrecorded")),
        ):
            with pytest.raises(errors.Refused):
                await request()

        assert await record_of(databases, "app-shop") == related
        assert await databases.names() == ("controller", "app-shop", "app-worker")
        assert await databases.database("app-shop").scalar("SELECT count(*) FROM item") == 5000

    on_one_node(cluster, play)


def resident_mib(pid):
    (line,) = (line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("RssAnon"))
    return int(line.split()[1]) >> 10


def wait_until_all_store_a_new_entry(cluster):
    def last_indexes():
        return [(disk_log.last_entry_on_disk(cluster.state_dir(n) / DATA) or disk_log.NO_ENTRY).index for n in range(3)]

    index = max(last_indexes())
    cluster.wait(lambda: min(last_indexes()) > index, "every member has stored a new entry")


@contextlib.contextmanager
def writing(post):
    """Write to app-blog throughout the block, then check that it has every acknowledged row."""
    acknowledged = []
    has_ended = threading.Event()

    def write():
        for number in itertools.takewhile(lambda _: not has_ended.wait(0.02), itertools.count()):
            sql = f"INSERT INTO post VALUES ({number})"
            if post("/sql/write", namespace="app-blog", sql=sql, apply=True).get("applied"):
                acknowledged.append(number)

    post("/databases/add-application", name="app-blog", owner="blog")
    post("/sql/write", namespace="app-blog", sql="CREATE TABLE post (n)", apply=True)
    with ThreadPoolExecutor(1) as thread:
        writer = thread.submit(write)
        try:
            yield
        finally:
            has_ended.set()
        writer.result()
    stored = post("/sql", namespace="app-blog", sql="SELECT n FROM post", limit=100_000)["rows"]
    assert acknowledged
    assert set(acknowledged) <= {number for (number,) in stored}


@pytest.mark.parametrize("mib", [20, pytest.param(300, marks=(pytest.mark.long, pytest.mark.timeout(900)))])
def test_a_restore_outlasts_the_leader_and_a_drop_frees_the_memory_of_every_member(cluster, tmp_path, mib):
    rows = mib << 10
    backup = backup_of(tmp_path, COUNTED.format(rows=rows))
    cluster.form(3)
    leader = cluster.leader(0)
    here = (leader + 1) % 3

    def post(target, **document):
        return cluster.request(here, "POST", target, 600, document)[1]

    def count_pages():
        return post("/sql", namespace=NEW, sql="PRAGMA page_count").get("rows", [[0]])[0][0]

    cluster.wait(lambda: "records" in cluster.request(here, "GET", "/databases/records", 30)[1], "the workers run")
    empty_mib = min(resident_mib(cluster.pid(n)) for n in range(3))
    with writing(post), ThreadPoolExecutor(1) as thread:
        restoring = thread.submit(post, "/databases/restore", file=backup, database="app-shop", name=NEW)
        cluster.wait(lambda: count_pages() > 256, "the restore has begun")
        cluster.kill(leader)
        assert not restoring.done() or mib == 20, "only a small restore may outrun this test"
        cluster.start(leader)
        record = restoring.result()
        assert record.get("state") == "ready", record
        assert post("/sql", namespace=NEW, sql="SELECT count(*) FROM item")["rows"] == [[rows]]
        cluster.wait(lambda: cluster.serving(0, 1, 2), "all serve")
        # A member that has stored the restore may still be applying it, but not after it has stored a later write.
        wait_until_all_store_a_new_entry(cluster)
        wait_until_all_store_a_new_entry(cluster)
        before = [resident_mib(cluster.pid(n)) for n in range(3)]
        assert min(before) > empty_mib + mib

        assert post("/databases/drop", record=record) == {"result": None}

        def freed():
            return [before[n] - resident_mib(cluster.pid(n)) for n in range(3)]

        # A member's other allocations vary by several MiB, regardless of the database's size.
        tolerance_mib = max(10, 0.2 * mib)
        try:
            cluster.wait(lambda: min(freed()) > mib - tolerance_mib, "every member has freed the memory")
        finally:
            print(f"resident before the drop: {before} MiB; freed: {freed()} MiB")
    cluster.kill(leader)
    cluster.start(leader)
    cluster.wait(lambda: cluster.serving(leader), "a member starts with the drop in its log")
