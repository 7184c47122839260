"""Loading a file's pages into a database that exists: exactly once, verified, and without losing the old content."""

import contextlib
import itertools
import os
import sqlite3

import pytest

import dbaccessor
from clusters import imports, served_members
from clusters.embedded import on_one
from clusters.imports import ITEMS, SUMMARY, add, wait_for_commits, write
from clusters.interrupted_commits import is_interrupted
from clusters.loopback import Cluster
from dbaccessor import errors
from dbaccessor.backup import loading, page_requests, sqlite_header
from dbaccessor.backup.archive import PAGE_BYTES
from dbaccessor.backup.page_requests import Target
from dbaccessor.cli import entry_point
from dbaccessor.client.aio import schema
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.dqlite.protocol.calls import encode_query
from dbaccessor.sql import marks
from message_facts import has_facts, with_facts
from samples import releases

ADDRESS = f"127.81.{os.getpid() % 250}.3"


@pytest.fixture(autouse=True)
def _short_steps(monkeypatch):
    monkeypatch.setattr(loading, "STEP_PAGES", imports.SHORT_STEP_PAGES)


@pytest.fixture
def on_one_node(tmp_path):
    """Return a function that calls `play(databases)` on a single member, which has the empty database `shop`."""

    async def with_databases(accessor, play):
        await accessor._running.databases.create("shop")
        await play(accessor._running.databases)

    with Cluster(tmp_path, block=123) as cluster:
        yield lambda play: on_one(cluster, lambda accessor: with_databases(accessor, play))


def items(tmp_path, rows):
    return write(tmp_path / f"{rows}.sqlite", ITEMS.format(rows=rows))


def query_file(file, sql):
    with contextlib.closing(sqlite3.connect(file)) as database:
        return database.execute(sql).fetchone()


@contextlib.asynccontextmanager
async def locked(databases, name):
    with contextlib.closing(Target(databases.connector, name)) as target:
        await target.connect()
        await target._execute("BEGIN IMMEDIATE")
        yield target


def test_command_replaces_a_database_under_an_open_connection_and_can_be_undone(tmp_path, capsys):
    def run(*words):
        status = entry_point.main([words[0], str(tmp_path / "data"), *map(str, words[1:])])
        return status, "".join(capsys.readouterr())

    # The tables have each other's root pages, and both files have the same schema cookie.
    old = write(tmp_path / "old", "CREATE TABLE a AS SELECT 'old a' AS v; CREATE TABLE b AS SELECT 'old b' AS v")
    new = write(tmp_path / "new", "CREATE TABLE b AS SELECT 'new b' AS v; CREATE TABLE a AS SELECT 'new a' AS v")
    with served_members.ready_member(tmp_path / "data", ADDRESS):
        programs = [dbaccessor.connect(tmp_path / "data", autocommit=True, local_reads=on) for on in (True, False)]

        def read():
            return {program.execute("SELECT group_concat(v) FROM a").scalar() for program in programs}

        assert run("import", old)[0] == 0  # An empty database needs no option.
        programs[0].execute("INSERT INTO a VALUES ('last write')")
        assert run("import", new)[0] == 1
        assert read() == {"old a,last write"}

        status, output = run("import", new, "--database", "mail", "--replace")
        assert (status, has_facts(output, "no database mail", "omit --replace")) == (1, True)
        assert "mail" not in run("databases")[1]

        status, output = run("import", new, "--replace")
        (saved,) = (tmp_path / "data" / "replaced").iterdir()
        assert (status, saved.stat().st_mode & 0o777) == (0, 0o600)
        assert has_facts(output, str(saved), "--database main --replace")
        programs[0].execute("INSERT INTO a VALUES ('next write')")
        assert read() == {"new a,next write"}

        assert run("import", saved, "--replace")[0] == 0
        assert read() == {"old a,last write"}
        assert run("import", new, "--replace", "--put-aside")[0] == 1


def test_replacement_returns_the_space_and_spares_an_open_read(on_one_node, tmp_path):
    async def play(databases):
        shop = databases.database("shop")
        await add(databases, items(tmp_path, 1500), "shop")

        async def read_across_the_replacement(tx):
            before = (await tx.query("SELECT count(*), sum(length(content)) FROM item")).one()
            await add(databases, items(tmp_path, 2), "shop", old_copy=tmp_path / "old")
            assert (await tx.query("SELECT count(*), sum(length(content)) FROM item")).one() == before

        await shop.run(read_across_the_replacement, read_only=True, deadline_seconds=60)

        assert (await shop.read(SUMMARY)).one() == (2, 7)
        assert await shop.scalar("PRAGMA page_count") < 20
        assert query_file(tmp_path / "old", SUMMARY) == (1500, 7)

    on_one_node(play)


def test_replacement_keeps_the_commit_marks_and_ends_watches(on_one_node, tmp_path):
    async def play(databases):
        shop = databases.database("shop")
        await add(databases, items(tmp_path, 2), "shop")
        watch = shop.watch("item")
        await watch.start()
        # The saved file contains the watch's position.
        await add(databases, items(tmp_path, 3), "shop", old_copy=tmp_path / "watched")
        await shop.execute("DELETE FROM item")
        marks_before = (await shop.read(f"SELECT * FROM {marks.MARKS}")).rows
        last_commit = await shop.scalar(marks.LAST_COMMIT)

        await add(databases, tmp_path / "watched", "shop", old_copy=tmp_path / "old")

        assert (await shop.read(f"SELECT * FROM {marks.MARKS}")).rows[:-1] == marks_before
        assert await shop.scalar(marks.LAST_COMMIT) != last_commit
        await shop.execute("DELETE FROM item")
        with pytest.raises(errors.ChangesMissed):
            await anext(watch)

    on_one_node(play)


def test_patches_that_the_new_content_lacks_are_applied_again(on_one_node, tmp_path):
    patches = [schema.parse("0001-notes.sql", "CREATE TABLE note (text)")]

    async def play(databases):
        await databases.create("shop", patches)
        await add(databases, items(tmp_path, 2), "shop", old_copy=tmp_path / "old")

        await databases.create("shop", patches)

        assert await databases.database("shop").scalar("SELECT count(*) FROM note") == 0

    on_one_node(play)


@pytest.mark.parametrize(
    ("old_rows", "is_large"), [(0, False), (3, False), (3, True)], ids=["empty", "with rows", "above the limit"]
)
def test_interruption_at_any_commit_leaves_the_old_content_or_the_new(
    on_one_node, tmp_path, monkeypatch, old_rows, is_large
):
    if is_large:
        imports.lower_transaction_limit(monkeypatch)
    old, new = items(tmp_path, old_rows), items(tmp_path, 1500)

    async def play(databases):
        outcomes = set()
        for number in itertools.count(1):
            name = f"shop-{number}"
            await (add(databases, old, name) if old_rows else databases.create(name))
            work = add(databases, new, name, old_copy=tmp_path / name, is_killed=True)
            was_killed = await is_interrupted(work, number)
            await wait_for_commits(databases, name)
            if await databases.is_being_replaced(name):
                outcomes.add("unfinished")
                await add(databases, (tmp_path / name, new)[number % 2], name, old_copy=tmp_path / "unused")
            database = databases.database(name)
            has_table = await database.scalar("SELECT count(*) FROM sqlite_schema WHERE name = 'item'")
            outcomes.add(rows := await database.scalar("SELECT count(*) FROM item") if has_table else 0)
            assert await database.scalar("PRAGMA integrity_check") == "ok"
            if rows == 1500 and old_rows:
                assert query_file(tmp_path / name, SUMMARY) == (old_rows, 7)
            if not was_killed:
                break
        assert outcomes == {old_rows, 1500} | ({"unfinished"} if is_large else set())
        assert not (tmp_path / "unused").exists()

    on_one_node(play)


def test_step_whose_response_is_lost_takes_effect_once(on_one_node, tmp_path, monkeypatch):
    imports.lower_transaction_limit(monkeypatch)
    real = Target.commit
    commits = itertools.count()

    async def play(databases):
        shop = databases.database("shop")
        writes = []

        async def commit(target):
            """Lose each step's first commit, and the response to its second."""
            if (turn := next(commits) % 3) > 0:
                await real(target)
            is_usable = turn == 1 and not await databases.is_being_replaced("shop")
            if is_usable and await shop.scalar("PRAGMA user_version"):
                writes.append(await shop.execute("INSERT INTO item VALUES (NULL, 'a later write')"))
            if turn < 2:
                raise errors.Indefinite("leadership lost")

        monkeypatch.setattr(Target, "commit", commit)
        await add(databases, items(tmp_path, 1500), "shop")
        assert (await shop.scalar("SELECT count(*) FROM item"), len(writes)) == (1501, 1)

        await add(databases, items(tmp_path, 2), "shop", old_copy=tmp_path / "old")
        assert await shop.scalar("SELECT count(*) FROM item") == 3
        assert query_file(tmp_path / "old", SUMMARY) == (len(writes) + 1499, 7)

        await add(databases, items(tmp_path, 1400), "shop", old_copy=tmp_path / "older")
        assert await shop.scalar("SELECT count(*) FROM item") == 1401

    on_one_node(play)


def test_table_that_a_program_creates_during_the_import_is_kept(on_one_node, tmp_path, monkeypatch):
    async def play(databases):
        shop = databases.database("shop")
        imports.after_first_step(monkeypatch, lambda: shop.execute("CREATE TABLE mine AS SELECT 1"))

        with pytest.raises(errors.Refused, match=with_facts("a program has written", "shop", "--replace")):
            await add(databases, items(tmp_path, 1500), "shop")

        assert await shop.scalar("SELECT * FROM mine") == 1

    on_one_node(play)


def test_staged_page_that_was_overwritten_is_detected_and_the_pages_are_freed(on_one_node, tmp_path, monkeypatch):
    async def play(databases):
        async def change_a_value():
            async with locked(databases, "shop") as target:
                page = await target.read(range(100, 101))
                await target.write(100, page[:-1] + bytes([page[-1] ^ 1]))
                await target.commit()

        imports.after_first_step(monkeypatch, change_a_value)

        with pytest.raises(errors.Refused, match="differs from the file"):
            await add(databases, items(tmp_path, 1500), "shop")

        assert await databases.database("shop").scalar("PRAGMA page_count") < 20

    on_one_node(play)


def test_retry_on_a_deposed_leader_keeps_the_saved_content(on_one_node, tmp_path, monkeypatch):
    async def play(databases):
        await add(databases, items(tmp_path, 3), "shop")
        saved = items(tmp_path, 4)  # An earlier attempt has saved this from a newer leader.

        async def deny(*_, **__):
            raise errors.NotReady("another member leads", code=errors.NOT_RESENT)  # This code ends the retries.

        monkeypatch.setattr(page_requests, "AsyncLeaderCheck", type("Check", (AsyncLeaderCheck,), {"confirm": deny}))
        with pytest.raises(errors.NotReady, match="another member leads"):
            await add(databases, items(tmp_path, 2), "shop", old_copy=saved)

        assert query_file(saved, SUMMARY) == (4, 7)

    on_one_node(play)


def test_database_is_kept_if_its_old_content_cannot_be_saved(on_one_node, tmp_path):
    async def play(databases):
        await add(databases, items(tmp_path, 3), "shop")
        (tmp_path / "replaced").touch()

        with pytest.raises(errors.Refused, match=with_facts("shop", "cannot be saved")):
            await add(databases, items(tmp_path, 2), "shop", old_copy=tmp_path / "replaced" / "old")

        assert (await databases.database("shop").read(SUMMARY)).one() == (3, 7)

    on_one_node(play)


def test_older_leader_is_refused_before_anything_changes(on_one_node, tmp_path, monkeypatch):
    monkeypatch.setattr(page_requests, "_DECLARE", "SELECT absent()")

    async def play(databases):
        with pytest.raises(errors.Refused, match=with_facts("0.12.0", "upgrading all members")):
            await add(databases, items(tmp_path, 2))

        await databases.create("new")

    on_one_node(play)


@pytest.mark.parametrize("release", releases.SUPPORTED)
def test_command_names_the_remedy_to_a_member_of_the_previous_release(tmp_path, capsys, release):
    releases.unpack(releases.COMMITS[release], tmp_path, "lib")

    with served_members.ready_member(tmp_path / "data", ADDRESS, variables={"PYTHONPATH": str(tmp_path / "lib")}):
        assert entry_point.main(["import", str(tmp_path / "data"), str(items(tmp_path, 2))]) == 1

    assert has_facts(capsys.readouterr().err, "upgrading all members")


def test_leader_commits_no_pages_that_would_damage_a_database(on_one_node, tmp_path):
    async def play(databases):
        shop = databases.database("shop")
        await add(databases, items(tmp_path, 100), "shop")
        count = await shop.scalar("PRAGMA page_count")
        root = await shop.scalar("SELECT rootpage FROM sqlite_schema WHERE name = 'item'")

        async def write_header(target, offset, value):
            page = await target.read(range(1, 2))
            await target.write(1, page[:offset] + value + page[offset + len(value) :])

        for reason, change in [
            ("would damage", lambda target: target.write(root, bytes(PAGE_BYTES))),
            ("would damage", lambda target: target.write(count + 1, bytes(PAGE_BYTES))),
            ("would damage", lambda target: target.finish(count - 1)),
            ("would damage", lambda target: write_header(target, 100, bytes(8))),
            ("out of range", lambda target: target.write(count + 2, bytes(PAGE_BYTES))),
            ("out of range", lambda target: target.write(0, bytes(PAGE_BYTES))),
            ("out of range", lambda target: target.finish(0)),
            ("out of range", lambda target: target.finish(count + 1)),
            ("out of range", lambda target: target.read(range(count, count + 2))),
            ("incomplete", lambda target: target.write(root, bytes(100))),
            ("in use", lambda target: target._query("SELECT ha_controller_write_pages(2, zeroblob(4096)) FROM item")),
            ("page size", lambda target: write_header(target, 16, b"\2\0")),
            ("encoding", lambda target: write_header(target, 56, (2).to_bytes(4))),
        ]:
            with pytest.raises(errors.Refused, match=reason):
                async with locked(databases, "shop") as target:
                    await change(target)
                    await target.commit()

        assert await shop.scalar("PRAGMA integrity_check") == "ok"
        assert (await shop.read(SUMMARY)).one() == (100, 7)

    on_one_node(play)


@pytest.mark.parametrize("name", ["shop", "controller"], ids=["application", "controller database"])
def test_applications_and_the_controller_database_have_no_access_to_pages(on_one_node, name):
    async def play(databases):
        with contextlib.closing(Target(databases.connector, name)) as target:
            await target.connect()
            if name == "shop":
                await target._connection.ask_rows(encode_query("SELECT ha_controller_confine(1000)", ()), 10)
            await target._execute("BEGIN IMMEDIATE")
            for use_pages in (lambda: target.write(2, bytes(PAGE_BYTES)), lambda: target.finish(1)):
                with pytest.raises(errors.Refused, match="may not"):
                    await use_pages()

    on_one_node(play)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_file_that_crosses_the_lock_page_is_loaded(on_one_node, tmp_path, monkeypatch):
    monkeypatch.undo()  # Use steps of the normal size.
    file = write(tmp_path / "large", ITEMS.format(rows=1040).replace("randomblob(1000)", "zeroblob(1 << 20)"))
    assert file.stat().st_size > sqlite_header.LOCK_PAGE * PAGE_BYTES

    async def play(databases):
        await add(databases, file, "shop")

        intact_rows = "SELECT count(*) FROM item WHERE content = zeroblob(1 << 20)"
        assert await databases.database("shop").scalar(intact_rows, deadline_seconds=300) == 1040

    on_one_node(play)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_replacement_succeeds_on_both_sides_of_the_transaction_limit(tmp_path):
    script = ITEMS.replace("randomblob(1000)", "zeroblob(1 << 20)")
    with served_members.Served(tmp_path):
        assert entry_point.main(["create-database", str(tmp_path / "0"), "shop"]) == 0
        for rows in (1, 107, 108):
            file = write(tmp_path / f"{rows}.sqlite", script.format(rows=rows))
            words = ["import", str(tmp_path / "0"), str(file), "--database", "shop", "--replace"]
            assert entry_point.main(words) == 0
