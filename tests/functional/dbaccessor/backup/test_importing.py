"""Importing a SQLite file into a running cluster: exact, all or nothing, and never over existing data."""

import asyncio
import itertools
import os
import time

import pytest

import dbaccessor
from clusters import imports, served_members
from clusters.embedded import on_one
from clusters.imports import ITEMS, SUMMARY, add, kill_while_loading, wait_for_commits, write
from clusters.interrupted_commits import after_commit, is_interrupted
from clusters.loopback import Cluster
from dbaccessor import dbapi, errors
from dbaccessor.backup import archive, importing, loading, removed_databases, sqlite_files
from dbaccessor.cli import entry_point
from dbaccessor.client.aio import namespaces, schema
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.epoch import Epoch
from dbaccessor.standalone.program import clusters, creation
from message_facts import has_facts, with_facts
from samples import foreign_indexes, loaded_content

ADDRESS = f"127.81.{os.getpid() % 250}.2"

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
MANIFEST = archive.Manifest(
    made="", version="0", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


@pytest.fixture(autouse=True)
def _short_steps(monkeypatch):
    monkeypatch.setattr(loading, "STEP_PAGES", imports.SHORT_STEP_PAGES)


@pytest.fixture
def on_one_node(tmp_path):
    """Return a function that calls `play(accessor, databases)` on a single member."""
    with Cluster(tmp_path, block=122) as cluster:
        yield lambda play: on_one(cluster, lambda accessor: play(accessor, accessor._running.databases))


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

        assert run("sql", "--write", "CREATE TABLE mine (n)")[0] == 0
        for name, detail in (("shop", "earlier import"), ("main", "--replace")):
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
                if await databases.unlisted(name).run(namespaces.read_incarnation, read_only=True):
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


def test_deletion_gives_up_a_killed_import_even_if_it_is_interrupted(on_one_node, tmp_path):
    file = write(tmp_path / "source", ITEMS.format(rows=3000))

    async def play(_, databases):
        for number in itertools.count(1):
            await kill_while_loading(databases, file)
            if not await is_interrupted(databases.delete("new"), number):
                break
            await wait_for_commits(databases, "new")
            if await databases.unlisted("new").run(namespaces.read_incarnation, read_only=True):
                with pytest.raises(errors.NotReady, match="import"):
                    await databases.create("new")
        assert await databases.unlisted("new").scalar("PRAGMA page_count") == 1
        await databases.create("new")

    on_one_node(play)


@pytest.mark.parametrize("call", range(4, 15))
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

        monkeypatch.setattr(loading.Load, "_retry", cancelled_first(loading.Load._retry))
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
        monkeypatch.setattr(loading.Load, "_retry", overtaken(loading.Load._retry))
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


def test_rows_that_violate_a_rebuilt_index_are_refused(tmp_path):
    file = foreign_indexes.write(tmp_path / "twice", "CREATE TABLE t (a, b AS (round(a)) UNIQUE ON CONFLICT IGNORE)")

    with pytest.raises(errors.Refused, match="UNIQUE"):
        imports.open_file(file)


def test_index_that_lacks_a_row_is_rebuilt(on_one_node, tmp_path):
    script = """
        CREATE TABLE t (a); INSERT INTO t VALUES (1), (2); CREATE INDEX i ON t (a) WHERE a = 1;
        PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE INDEX i ON t (a)' WHERE name = 'i'
    """

    async def play(_, databases):
        await add(databases, write(tmp_path / "source", script))
        assert await databases.database("new").scalar("SELECT count(*) FROM t INDEXED BY i WHERE a = 2") == 1

    on_one_node(play)


def test_damaged_file_is_refused(tmp_path):
    file = write(tmp_path / "source", ITEMS.format(rows=100))
    with file.open("r+b") as content:
        content.seek(10 * archive.PAGE_BYTES)
        content.write(bytes(8))

    with pytest.raises(errors.Refused, match="damaged"):
        imports.open_file(file)


def test_a_virtual_table_that_could_never_be_dropped_is_refused(tmp_path):
    file = write(tmp_path / "source", "CREATE VIRTUAL TABLE words USING fts5(a); DELETE FROM words_config")

    with pytest.raises(errors.Refused, match="cannot be read"):
        imports.open_file(file)


@pytest.mark.parametrize(
    ("script", "reason"),
    [("PRAGMA encoding = 'UTF-16le'; CREATE TABLE t (a)", "UTF-16le"), (ITEMS.format(rows=1500), "limit")],
    ids=["encoding", "size"],
)
def test_a_file_that_would_not_arrive_as_it_is_is_refused(tmp_path, monkeypatch, script, reason):
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", 1 << 20)

    with pytest.raises(errors.Refused, match=with_facts(reason, "--put-aside")):
        imports.open_file(write(tmp_path / "source", script))
