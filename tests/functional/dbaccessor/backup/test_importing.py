"""Importing a SQLite file into a running cluster: exact, all or nothing, and never over existing data."""

import asyncio
import contextlib
import itertools
import sqlite3
import subprocess
import sys
import time

import pytest

import dbaccessor
from clusters import served_members
from clusters.embedded import on_one
from clusters.interrupted_commits import after_commit, is_interrupted
from clusters.loopback import Cluster
from dbaccessor import dbapi, errors
from dbaccessor.backup import archive, importing, loading, sqlite_files
from dbaccessor.backup.sql_dump import Dump
from dbaccessor.cli import entry_point
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.epoch import Epoch
from message_facts import has_facts, with_facts
from samples import foreign_indexes, loaded_content

ITEMS = """
PRAGMA user_version = 7;
CREATE TABLE item (n UNIQUE, content);
WITH RECURSIVE c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT {rows})
INSERT INTO item SELECT n, randomblob(1000) FROM c;
"""
SUMMARY = "SELECT count(*), (SELECT * FROM pragma_user_version) FROM item"
MANIFEST = archive.Manifest(
    made="", version="0", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


def write(path, script):
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript(script)
    return path


@pytest.fixture
def on_one_node(tmp_path):
    """Return a function that calls `play(accessor, databases)` on a single member."""
    with Cluster(tmp_path, block=122) as cluster:
        yield lambda play: on_one(cluster, lambda accessor: play(accessor, accessor._running.databases))


async def add(databases, file, name="new", *, is_killed=False):
    attempt = importing.Import(databases, name)
    if is_killed:
        attempt._abandon = lambda: asyncio.sleep(0)
    async with loading.open_source(lambda: Dump(file)) as source:
        await attempt.run(source)


async def wait_for_commits(databases, name):
    """A write waits for the commit that was on its way."""
    for database in ("controller", name):
        await databases.unlisted(database).run(lambda tx: tx.query("SELECT 1"))


async def saved_names(accessor, file):
    await accessor.backup(file)
    return [entry.name for entry in archive.unpack(file, None)[0].databases]


def test_command_adds_an_exact_copy_to_a_running_member_and_never_overwrites(tmp_path, capsys):
    def run(*words):
        status = entry_point.main([words[0], str(tmp_path / "data"), *map(str, words[1:])])
        return status, "".join(capsys.readouterr())

    file = write(tmp_path / "source", f"PRAGMA page_size = 512; {loaded_content.EVERYTHING}")
    other = write(tmp_path / "other", "CREATE TABLE other (n)")
    with served_members.ready_member(tmp_path / "data", "127.81.252.1"):
        assert run("import", file, "--database", "shop")[0] == 0

        for name, detail in (("shop", "earlier import"), ("main", "--database")):
            status, said = run("import", other, "--database", name)
            assert (status, has_facts(said, name, "exists", detail)) == (1, True)
        assert run("import", other, "--database", "fresh", "--put-aside")[0] == 1
        assert dbaccessor.connect(tmp_path / "data", database="shop").execute("SELECT rowid FROM words('fox')").scalar()
        assert run("backup", tmp_path / "after.tar")[0] == 0
    status, said = run("import", other, "--database", "fresh")

    assert (status, has_facts(said, "not running", "start the member", "--put-aside")) == (1, True)
    expected = loaded_content.content(sqlite_files.to_backup(file, "shop", MANIFEST, tmp_path), "shop")
    assert loaded_content.content(tmp_path / "after.tar", "shop") == expected


def test_indexes_are_computed_by_the_members(on_one_node, tmp_path):
    file = foreign_indexes.write(tmp_path / "source", foreign_indexes.SCHEMAS["expression"])

    async def play(_, databases):
        await add(databases, file)
        assert await databases.database("new").scalar("SELECT count(*) FROM t WHERE round(a) = 1") == 2

    on_one_node(play)


def test_import_killed_at_any_commit_shows_all_or_nothing_and_can_be_repeated(on_one_node, tmp_path):
    file = write(tmp_path / "source", ITEMS.format(rows=1500))

    async def play(accessor, databases):
        for number in itertools.count(1):
            name = f"new-{number}"
            was_killed = await is_interrupted(add(databases, file, name, is_killed=True), number)
            await wait_for_commits(databases, name)
            if name not in await databases.names():
                with pytest.raises(errors.NoDatabase):
                    await databases.database(name).scalar(SUMMARY)
                assert name not in await saved_names(accessor, tmp_path / f"{name}.tar")
                if await databases.unlisted(name).scalar("SELECT count(*) FROM sqlite_schema"):
                    for change in (databases.create, databases.delete):
                        with pytest.raises(errors.NotReady, match=with_facts("import", name, "repeat")):
                            await change(name)
                await add(databases, file, name)
            await databases.create(name)
            assert (await databases.database(name).read(SUMMARY)).one() == (1500, 7)
            await databases.delete(name)
            if not was_killed:
                break
        assert number > 7

    on_one_node(play)


def test_cancelled_import_leaves_everything_or_a_free_name(on_one_node, tmp_path):
    file = write(tmp_path / "source", ITEMS.format(rows=10))

    async def play(_, databases):
        for number in itertools.count(1):
            name = f"new-{number}"
            if not await is_interrupted(add(databases, file, name), number):
                break
            if name in await databases.names():
                assert (await databases.database(name).read(SUMMARY)).one() == (10, 7)
            else:
                assert await databases.unlisted(name).scalar("SELECT count(*) FROM sqlite_schema") == 0
                await databases.create(name)
                assert await databases.database(name).scalar("PRAGMA user_version") == 0

    on_one_node(play)


@pytest.mark.parametrize("commit", [1, 2, 5, 7])
def test_the_later_of_two_imports_wins_whole(on_one_node, tmp_path, monkeypatch, commit):
    files = [write(tmp_path / str(rows), ITEMS.format(rows=rows)) for rows in (1500, 1400)]

    async def play(_, databases):
        pending = []

        def overtaken(method):
            async def call(*words, **named):
                if pending:
                    pending.clear()
                    await add(databases, files[1])
                return await method(*words, **named)

            return call

        after_commit(monkeypatch, commit, pending.append)
        monkeypatch.setattr(loading._Target, "apply", overtaken(loading._Target.apply))
        monkeypatch.setattr(importing.Import, "_run", overtaken(importing.Import._run))
        with pytest.raises(errors.Refused):
            await add(databases, files[0])
        assert (await databases.database("new").read(SUMMARY)).one() == (1400, 7)

    on_one_node(play)


def test_tables_in_an_unlisted_database_are_kept(on_one_node, tmp_path):
    async def play(_, databases):
        await databases.unlisted("new").execute("CREATE TABLE mine AS SELECT 1")

        with pytest.raises(errors.Refused, match=with_facts("new", "exists")):
            await add(databases, write(tmp_path / "source", ITEMS.format(rows=1)))

        await databases.create("new")
        assert await databases.database("new").scalar("SELECT * FROM mine") == 1

    on_one_node(play)


def test_a_row_that_cannot_be_loaded_fails_the_import_instead_of_being_dropped(on_one_node, tmp_path, monkeypatch):
    schema = "CREATE TABLE t (a, b AS (round(a)) UNIQUE ON CONFLICT IGNORE)"
    files = {
        "UNIQUE": foreign_indexes.write(tmp_path / "twice", schema),
        'a row of "t"': write(tmp_path / "large", "CREATE TABLE t AS SELECT zeroblob(3000000) AS a"),
    }
    monkeypatch.setattr(wire, "MAX_BODY_BYTES", 2 << 20)

    async def play(_, databases):
        for reason, file in files.items():
            with pytest.raises(errors.Refused, match=reason):
                await add(databases, file)
        assert await databases.names() == ("controller",)

    on_one_node(play)


def test_text_with_nul_in_a_backup_is_loaded_whole(on_one_node, tmp_path):
    file = write(tmp_path / "source", "CREATE TABLE t (a, b); INSERT INTO t VALUES ('x', 1), ('a' || char(0), x'62')")

    async def play(_, databases):
        await add(databases, file)
        rows = await databases.database("new").read("SELECT typeof(a), hex(a), typeof(b) FROM t")
        assert list(rows.rows) == [("text", "78", "integer"), ("text", "6100", "blob")]

    on_one_node(play)


@pytest.mark.parametrize(
    ("script", "reason"),
    [("PRAGMA encoding = 'UTF-16le'; CREATE TABLE t (a)", "UTF-16le"), (ITEMS.format(rows=1500), "limit")],
    ids=["encoding", "size"],
)
def test_a_file_that_would_not_arrive_as_it_is_is_refused(tmp_path, monkeypatch, script, reason):
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", 1 << 20)

    with pytest.raises(errors.Refused, match=with_facts(reason, "--put-aside")):
        sqlite_files.to_loadable(write(tmp_path / "source", script), tmp_path)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_import_survives_kills_of_the_command_and_the_leader_while_a_writer_continues(tmp_path):
    file = write(tmp_path / "source", ITEMS.format(rows=60_000))
    with served_members.Served(tmp_path) as members, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        leader = members.leader()
        writer = dbaccessor.connect(**members.outside, autocommit=True, wait_seconds=60)
        writer.execute("CREATE TABLE beat (n)")
        beats = itertools.count()

        def start_import(megabytes):
            """Start the command, and keep writing until the members have stored this much more."""
            directory = tmp_path / str((leader + 1) % 3)
            words = [sys.executable, "-m", "dbaccessor", "import", directory, file, "--database", "new"]
            goal = stored_bytes(directory) + (megabytes << 20)
            command = stack.enter_context(subprocess.Popen(words))
            stack.callback(command.kill)
            write_until(lambda: stored_bytes(directory) > goal or command.poll() is not None)
            assert command.poll() is None
            return command

        def write_until(is_done):
            deadline = time.monotonic() + 240
            while not is_done():
                assert time.monotonic() < deadline
                writer.execute("INSERT INTO beat VALUES (?)", (next(beats),))

        start_import(20).kill()
        with pytest.raises(dbapi.Error, match="no database"):
            dbaccessor.connect(**members.outside, database="new").execute(SUMMARY)
        command = start_import(20)
        members.kill(leader)
        write_until(lambda: command.poll() is not None)

        assert command.returncode == 0
        assert writer.execute("SELECT count(*) FROM beat").scalar() == next(beats)
        query = "SELECT rowid, * FROM item"
        with contextlib.closing(sqlite3.connect(file)) as source:
            rows = dbaccessor.connect(**members.outside, database="new").execute(query)
            assert [tuple(row) for row in rows] == source.execute(query).fetchall()


def stored_bytes(directory):
    total = 0
    for segment in (directory / "dqlite").glob("0*-0*"):
        with contextlib.suppress(FileNotFoundError):
            total += segment.stat().st_size
    return total
