"""Listing, creating and dropping databases on real members."""

import asyncio
import contextlib
import io
import itertools
import json
import sqlite3

import pytest

import dbaccessor
from clusters import imports
from clusters.embedded import on_one
from clusters.interrupted_commits import is_interrupted
from clusters.served_members import ready_member
from dbaccessor import dbapi, errors
from dbaccessor.backup import loading
from dbaccessor.cli import entry_point
from dbaccessor.client.aio import reservations
from message_facts import has_facts, with_facts

ADDRESS = "127.0.147.1"
FILL = "CREATE TABLE t AS SELECT zeroblob(3 << 20) AS a"


@pytest.fixture
def directory(alone):
    return alone.root / "0"


@pytest.fixture
def run(capsys, directory):
    def run(command, *words, status=0, directory=directory):
        assert entry_point.main([command, str(directory), *map(str, words)]) == status, capsys.readouterr()
        return "".join(capsys.readouterr())

    return run


def listing(run):
    return {entry.pop("name"): entry for entry in json.loads(run("databases", "--format", "json"))["databases"]}


def test_the_list_shows_sizes_and_an_unfinished_import_that_programs_are_told_about(run, alone):
    assert "created" in run("create-database", "sized")
    run("sql", "--database", "sized", "--write", f"{FILL}; UPDATE t SET a = zeroblob(1 << 20)")
    assert "already exists" in run("create-database", "sized")

    async def reserve():
        async with await dbaccessor.connect_async(**alone.outside, database="controller") as controller:
            await controller.run(lambda tx: reservations.take(tx, "half", "import-1"))

    asyncio.run(reserve())

    entries = listing(run)
    assert entries["sized"]["size-bytes"] >> 20 == 1 and entries["sized"]["free-bytes"] >> 20 >= 1
    assert [entries[name]["state"] for name in ("main", "half")] == ["ready", "unfinished import"]
    assert "sized 1.0 MiB 3.0 MiB ready" in " ".join(run("databases").split())
    with pytest.raises(dbapi.Error, match=with_facts("has not finished", "cancel-import")):
        alone.connect(database="half").execute("SELECT 1")
    assert "cancel-import" in run("drop-database", "half", "--yes", status=1)


@pytest.mark.parametrize(
    ("typed", "is_terminal", "is_dropped"), [("y\n", True, True), ("\n", True, False), ("y\n", False, False)]
)
def test_a_drop_needs_confirmation(run, monkeypatch, typed, is_terminal, is_dropped):
    run("create-database", "asked")
    keyboard = io.StringIO(typed)
    keyboard.isatty = lambda: is_terminal
    monkeypatch.setattr("sys.stdin", keyboard)

    run("drop-database", "asked", status=0 if is_dropped else 1)

    assert ("asked" not in listing(run)) == is_dropped
    assert has_facts(run("drop-database", "typo", "--yes", status=1), "no database typo", "main")


@pytest.mark.parametrize("autocommit", [True, False])
@pytest.mark.parametrize("is_local", [True, False])
def test_an_open_connection_cannot_write_to_a_dropped_database(run, alone, directory, is_local, autocommit):
    run("create-database", "busy")
    place = {"directory": directory} if is_local else alone.outside
    db = dbaccessor.connect(**place, database="busy", autocommit=autocommit)
    db.executescript(FILL)

    run("drop-database", "busy", "--yes")

    for _ in range(2):
        with pytest.raises(dbapi.OperationalError, match="was dropped"), db:
            db.execute("CREATE TABLE IF NOT EXISTS t (a)")
    assert "busy" not in listing(run)


@pytest.mark.parametrize("has_loaded", [True, False])
def test_a_dropped_database_stays_closed_after_a_cancelled_import(cluster, tmp_path, monkeypatch, has_loaded):
    monkeypatch.setattr(loading, "STEP_PAGES", imports.SHORT_STEP_PAGES)
    file = imports.write(tmp_path / "file", imports.ITEMS.format(rows=1500))

    async def play(accessor):
        databases = accessor._running.databases
        await databases.create("shop")
        await databases.drop("shop")
        if has_loaded:
            await imports.kill_while_loading(databases, file, "shop")
        else:
            await databases.database("controller").run(lambda tx: reservations.take(tx, "shop", "import-1"))

        assert await databases.cancel_import("shop")

        with pytest.raises(errors.NoDatabase, match="was dropped"):
            await databases.unlisted("shop").execute(FILL)  # Like an open connection, this handle skips the list.
        await imports.add(databases, file, "shop")
        assert (await databases.database("shop").execute("DELETE FROM item")).rows_affected == 1500

    on_one(cluster, play)


def test_a_dropped_database_accepts_no_write_until_its_import_is_listed(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(loading, "STEP_PAGES", imports.SHORT_STEP_PAGES)
    file = imports.write(tmp_path / "file", imports.ITEMS.format(rows=700))

    async def play(accessor):
        databases = accessor._running.databases
        for number in itertools.count(1):
            name = f"shop-{number}"
            await databases.create(name)
            await databases.drop(name)

            was_killed = await is_interrupted(imports.add(databases, file, name, is_killed=True), number)

            await imports.wait_for_commits(databases, name)
            if name not in await databases.names():
                with pytest.raises(errors.NoDatabase, match="was dropped"):
                    await databases.unlisted(name).execute("CREATE TABLE t (a)")
            with contextlib.suppress(errors.Refused):  # It may have completed.
                await imports.add(databases, file, name)
            assert (await databases.database(name).execute("DELETE FROM item")).rows_affected == 700
            if not was_killed:
                break

    on_one(cluster, play)


def test_only_a_command_brings_a_dropped_name_back(run, tmp_path):
    directory = tmp_path / "member"
    with contextlib.closing(sqlite3.connect(tmp_path / "file")) as file:
        file.execute("CREATE TABLE t AS SELECT 'imported' AS a")
    with ready_member(directory, ADDRESS):
        run("sql", "--write", FILL, directory=directory)
        run("drop-database", "main", "--yes", directory=directory)

    with ready_member(directory, ADDRESS):
        assert "dropped" in run("sql", "SELECT 1", directory=directory, status=1)
    with pytest.raises(dbapi.OperationalError, match=with_facts("dropped", "create-database")):
        dbaccessor.connect(directory, ADDRESS, [ADDRESS])

    run("import", tmp_path / "file", directory=directory)
    db = dbaccessor.connect(directory, ADDRESS, [ADDRESS], autocommit=True)
    assert db.execute("UPDATE t SET a = upper(a) RETURNING a").fetchall() == [("IMPORTED",)]
    run("drop-database", "main", "--yes", directory=directory)
    run("create-database", "main", directory=directory)
    db.execute("CREATE TABLE t (a)")
    dbaccessor.close_all()


def test_an_interrupted_drop_leaves_all_data_or_none_and_can_be_completed(cluster):
    async def play(accessor):
        databases = accessor._running.databases
        for number in itertools.count(1):
            name = f"shop{number}"
            await accessor.create_database(name)
            await accessor.database(name).execute(FILL)

            was_interrupted = await is_interrupted(databases.drop(name), number)

            await databases.database("controller").execute("CREATE TABLE IF NOT EXISTS barrier (n)")
            if name in await accessor.databases():
                assert await accessor.database(name).scalar("SELECT count(*) FROM t") == 1
            await databases.drop(name)
            assert await databases.unlisted(name).scalar("PRAGMA page_count") < 10
            with pytest.raises(errors.NoDatabase, match="dropped"):
                await accessor.create_database(name)
            if not was_interrupted:
                break
        assert number > 3

    on_one(cluster, play)
