"""Importing a SQLite file into a running cluster: exact, all or nothing, and never over existing data."""

import asyncio
import contextlib
import itertools
import os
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
from dbaccessor.backup import archive, importing, loading, removed_databases, sqlite_files
from dbaccessor.backup.sql_dump import Dump
from dbaccessor.cli import entry_point
from dbaccessor.client.aio import namespaces, schema
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.epoch import Epoch
from dbaccessor.standalone.program import clusters, creation
from message_facts import has_facts, with_facts
from samples import foreign_indexes, loaded_content
from system import engine_sqlite3

ADDRESS = f"127.81.{os.getpid() % 250}.2"

ITEMS = """
PRAGMA user_version = 7;
CREATE TABLE item (n UNIQUE, content);
WITH RECURSIVE c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT {rows})
INSERT INTO item SELECT n, randomblob(1000) FROM c;
"""
# Virtual tables that need their shadow tables, a view or another virtual table in order to be dropped.
VIRTUAL = """
CREATE VIEW numbers AS SELECT n FROM item;
CREATE VIRTUAL TABLE words USING fts5(a);
CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
CREATE VIRTUAL TABLE over_view USING fts4(content=numbers);
CREATE VIRTUAL TABLE over_words USING fts4(content=words);
INSERT INTO words VALUES ('quick fox');
INSERT INTO boxes VALUES (1, 2, 3);
"""
SUMMARY = "SELECT count(*), (SELECT * FROM pragma_user_version) FROM item"
MANIFEST = archive.Manifest(
    made="", version="0", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


def write(path, script, module=sqlite3):
    with contextlib.closing(module.connect(path)) as database:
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
    with served_members.ready_member(tmp_path / "data", ADDRESS):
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


def test_content_can_be_dropped_after_every_step(on_one_node, tmp_path, monkeypatch):
    real = loading._Target.apply

    async def drop_and_roll_back(tx):
        await schema.empty(tx)
        raise LookupError

    async def play(_, databases):
        async def apply(target, step, count):
            await real(target, step, count)
            databases.forget("new")  # A new connection has to open each virtual table again.
            with pytest.raises(LookupError):
                await databases.unlisted("new").run(drop_and_roll_back, foreign_keys=False)

        monkeypatch.setattr(loading._Target, "apply", apply)
        await add(databases, write(tmp_path / "source", ITEMS.format(rows=1) + VIRTUAL))

    on_one_node(play)


@pytest.mark.parametrize("more", ["", pytest.param(VIRTUAL, marks=pytest.mark.long)], ids=["plain", "virtual tables"])
def test_import_killed_at_any_commit_shows_all_or_nothing_and_can_be_repeated(on_one_node, tmp_path, more):
    file = write(tmp_path / "source", ITEMS.format(rows=1500) + more)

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
                    with pytest.raises(errors.NotReady, match=with_facts("import", name, "repeat", "cancel-import")):
                        await databases.create(name)
                databases.forget(name)  # A new connection has to open each virtual table again.
                await add(databases, file, name)
            await databases.create(name)
            assert (await databases.database(name).read(SUMMARY)).one() == (1500, 7)
            assert not more or await databases.database(name).scalar("SELECT count(*) FROM words('fox'), boxes") == 1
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


async def kill_while_loading(databases, file):
    real = loading._Target.apply

    async def apply(target, step, count):
        await real(target, step, count)
        if step.rows:
            raise asyncio.CancelledError

    with pytest.MonkeyPatch.context() as patch, pytest.raises(asyncio.CancelledError):
        patch.setattr(loading._Target, "apply", apply)
        await add(databases, file, is_killed=True)
    assert await databases.unlisted("new").scalar("SELECT count(*) FROM item")


def test_deletion_gives_up_a_killed_import_even_if_it_is_interrupted(on_one_node, tmp_path):
    file = write(tmp_path / "source", ITEMS.format(rows=3000))

    async def play(_, databases):
        for number in itertools.count(1):
            await kill_while_loading(databases, file)
            if not await is_interrupted(databases.delete("new"), number):
                break
            await wait_for_commits(databases, "new")
            if await databases.unlisted("new").run(namespaces.has_user_objects, read_only=True):
                with pytest.raises(errors.NotReady, match="import"):
                    await databases.create("new")
        assert await databases.unlisted("new").scalar("PRAGMA page_count") == 1
        await databases.create("new")

    on_one_node(play)


@pytest.mark.parametrize("call", range(2, 11))
def test_a_running_import_that_is_cancelled_leaves_no_rows(on_one_node, tmp_path, monkeypatch, call):
    file = write(tmp_path / "source", ITEMS.format(rows=1500))

    async def play(_, databases):
        calls = itertools.count(1)

        def cancelled_first(method):
            async def changed(*words, **named):
                if next(calls) == call:
                    assert await databases.cancel_import("new")
                return await method(*words, **named)

            return changed

        monkeypatch.setattr(loading._Target, "apply", cancelled_first(loading._Target.apply))
        monkeypatch.setattr(importing.Import, "_run", cancelled_first(importing.Import._run))
        with pytest.raises(errors.Refused, match="cancelled"):
            await add(databases, file)
        assert not await databases.unlisted("new").scalar("SELECT count(*) FROM sqlite_schema WHERE name = 'item'")

    on_one_node(play)


def test_no_program_starts_on_content_that_cannot_be_removed(on_one_node, tmp_path, monkeypatch):
    file = write(tmp_path / "source", ITEMS.format(rows=3000))

    async def refuse(_):
        raise errors.Refused("vtable constructor failed")

    async def play(_, databases):
        async def start_program():
            await creation.attempt(databases.connector, databases, "new", 1, asyncio.get_running_loop().time() + 30)

        await kill_while_loading(databases, file)
        assert await databases.unlisted("new").scalar("PRAGMA user_version") == 0
        monkeypatch.setattr(schema, "empty", refuse)
        with pytest.raises(errors.Refused, match="vtable"):
            await add(databases, file)
        with pytest.raises(errors.NotReady, match="has not finished"):
            await start_program()

        # A program that knows nothing of reservations lists the database.
        sql = "INSERT INTO namespace_list (namespace, incarnation, complete) VALUES ('new', 'other', 'creating')"
        await databases.database("controller").execute(sql)
        with pytest.raises(errors.NotReady, match="cannot be removed"):
            await start_program()

    on_one_node(play)


def test_an_unfinished_import_is_not_among_the_databases_that_a_restore_removes(on_one_node, tmp_path):
    async def play(_, databases):
        await kill_while_loading(databases, write(tmp_path / "source", ITEMS.format(rows=3000)))
        await databases.unlisted("scratch").execute("CREATE TABLE note (text)")

    on_one_node(play)

    (data_dir,) = tmp_path.glob("*/dqlite")
    assert removed_databases.unlisted_in(data_dir, ["controller"]) == ("scratch",)


def test_connect_reports_the_reservation_and_not_its_last_attempts_timeout(tmp_path, monkeypatch):
    create = clusters.Cluster._create
    reasons = []

    def create_late(cluster, database, deadline):
        if reasons:
            time.sleep(max(0, deadline - time.monotonic()))
        try:
            create(cluster, database, deadline)
        except errors.NotReady as error:
            reasons.append(error)
            raise

    options = {"directory": tmp_path / "data", "address": ADDRESS, "members": ADDRESS}
    with served_members.ready_member(options["directory"], options["address"]):
        controller = dbaccessor.connect(**options, database="controller", autocommit=True)
        controller.execute("CREATE TABLE namespace_import AS SELECT 'new' AS namespace, 'import-1' AS incarnation")
        monkeypatch.setattr(clusters.Cluster, "_create", create_late)
        with pytest.raises(dbapi.OperationalError, match=with_facts("has not finished", "cancel-import")):
            dbaccessor.connect(**options, database="new", start_seconds=3)

    assert len(reasons) == 2


def test_restore_reports_an_unfinished_import_and_a_command_gives_it_up(on_one_node, tmp_path, capsys, monkeypatch):
    def run(*words):
        status = entry_point.main([words[0], str(tmp_path / "data"), *map(str, words[1:])])
        return status, "".join(capsys.readouterr())

    async def play(accessor, databases):
        await databases.create("main")
        await kill_while_loading(databases, write(tmp_path / "source", ITEMS.format(rows=3000)))
        await accessor.backup(tmp_path / "during.tar")

    on_one_node(play)
    status, said = run("restore", tmp_path / "during.tar", "--member", ADDRESS, "--new-cluster")

    assert (status, has_facts(said, "has not finished", "cancel-import --database new")) == (0, True), said
    monkeypatch.setenv("DBACCESSOR_CLUSTER", "loopback")
    with served_members.ready_member(tmp_path / "data", ADDRESS):
        assert run("cancel-import", "--database", "new")[0] == 0
        for name in ("new", "main"):
            status, said = run("cancel-import", "--database", name)
            assert (status, has_facts(said, "no unfinished import", name)) == (1, True)
        assert run("sql", "SELECT 1")[0] == 0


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
    table = "CREATE TABLE t (a, b AS (round(a)) UNIQUE ON CONFLICT IGNORE)"
    files = {
        "UNIQUE": foreign_indexes.write(tmp_path / "twice", table),
        'a row of "t"': write(tmp_path / "large", "CREATE TABLE t AS SELECT zeroblob(3000000) AS a"),
    }
    monkeypatch.setattr(wire, "MAX_BODY_BYTES", 2 << 20)

    async def play(_, databases):
        for reason, file in files.items():
            with pytest.raises(errors.Refused, match=reason):
                await add(databases, file)
        assert await databases.names() == ("controller",)

    on_one_node(play)


def retyped(old, new, value):
    """Return a script that changes the type of the column t.b without converting its value."""
    return (
        f"CREATE TABLE t (b {old}); INSERT INTO t VALUES ({value}); PRAGMA writable_schema = ON;"
        f" UPDATE sqlite_schema SET sql = 'CREATE TABLE t (b {new})'"
    )


@pytest.mark.parametrize(
    "script",
    [
        retyped("TEXT", "INTEGER", "'007'"),
        retyped("TEXT", "REAL", "'1.50'"),
        retyped("", "VARCHAR(9)", "5"),
        retyped("", "DECIMAL", "1.0"),
        "CREATE TABLE t (a, v AS (a), b /* AS */ GENERATED ALWAYS AS (round(a)) STORED)",
        "CREATE TABLE t (a, b TEXT AS (iif(round(a) = 1, 'x', 'X')) STORED COLLATE NOCASE)",
    ],
)
def test_a_value_that_would_change_is_refused(tmp_path, script):
    file = (foreign_indexes.write if "round" in script else write)(tmp_path / "source", script)

    with pytest.raises(errors.Refused, match=with_facts("exact", "t.b", "--put-aside")):
        Dump(file)


def test_index_that_spells_its_table_in_another_case_is_copied(tmp_path):
    index = "CREATE UNIQUE INDEX i ON item (n)"
    respell = "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET tbl_name = 'ITEM' WHERE name = 'i'"

    with contextlib.closing(Dump(write(tmp_path / "source", f"CREATE TABLE item (n); {index}; {respell}"))) as dump:
        assert index in [sql for step in dump.steps() for sql in step.statements]


def test_values_that_would_not_change_are_accepted(tmp_path):
    types = ("", "TEXT", "INT", "REAL", "BLOB", "DATETIME", "FLOATING POINT")
    template = "c{0} {1}, g{0} {1} AS (CAST(c0 AS TEXT)) STORED, h{0} {1} AS (c0) STORED"
    columns = [template.format(number, kind) for number, kind in enumerate(types)]
    values = ("NULL", "1", "1.0", "1.5", "'007'", "'1x'", "''", "x'31'", "9e999", "(1 << 63) * 1.0", "(1 << 62) + 1")
    rows = ", ".join(f"({', '.join([value] * len(types))})" for value in values)
    script = f"CREATE TABLE t ({', '.join(columns)}); INSERT INTO t VALUES {rows}"

    # Recent versions of SQLite convert a REAL to text with more digits than the members do.
    Dump(write(tmp_path / "source", script, engine_sqlite3.load())).close()


def test_a_virtual_table_that_could_never_be_dropped_is_refused(tmp_path):
    file = write(tmp_path / "source", "CREATE VIRTUAL TABLE words USING fts5(a); DELETE FROM words_config")

    with pytest.raises(errors.Refused, match="cannot be read"):
        Dump(file)


@pytest.mark.parametrize(
    ("script", "sequences"),
    [("DELETE FROM sqlite_sequence", []), ("DROP TABLE t; INSERT INTO sqlite_sequence VALUES ('t', 3)", [("t", 3)])],
    ids=["emptied", "left over"],
)
def test_sequences_are_copied_as_they_are(on_one_node, tmp_path, script, sequences):
    counted = "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO t VALUES (5)"

    async def play(_, databases):
        await add(databases, write(tmp_path / "source", f"{counted}; {script}"))
        assert list((await databases.database("new").read("SELECT * FROM sqlite_sequence")).rows) == sequences
        await databases.database("new").run(schema.empty, foreign_keys=False)
        assert await databases.database("new").scalar("SELECT count(*) FROM sqlite_sequence") == 0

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
