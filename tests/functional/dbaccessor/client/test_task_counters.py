"""SQLite's per-connection state does not leak between tasks that share a connection."""

import asyncio

import pytest

import dbaccessor

TABLES = "CREATE TABLE t (id INTEGER PRIMARY KEY); CREATE TABLE seen (n); INSERT INTO seen VALUES (NULL)"


@pytest.fixture
def play(empty):
    async def on_a_database(story):
        async with await dbaccessor.connect_async(**empty) as database:
            await asyncio.create_task(database.executescript(TABLES))
            await story(database)

    return lambda story: asyncio.run(on_a_database(story))


async def seen_by(runner, expression):
    return (await runner.execute(f"UPDATE seen SET n = {expression} RETURNING n")).returned.scalar()


async def together(database, *calls):
    """Run each call in a task of its own. They all wait for the write lock, and so may share a commit."""
    async with database.transaction():
        tasks = list(map(asyncio.create_task, calls))
        await asyncio.sleep(0)
    return await asyncio.gather(*tasks)


def test_changes_counts_only_within_the_transaction(play):
    async def story(database):
        insert = database.execute("INSERT INTO t VALUES (1), (2), (3)")
        assert (await together(database, insert, seen_by(database, "changes()")))[1] == 0

        async with database.transaction() as tx:
            await tx.execute("DELETE FROM t")
            assert await seen_by(tx, "changes()") == 3
        async with database.transaction() as tx:
            assert await seen_by(tx, "changes()") == 0

    play(story)


def test_a_pragma_in_a_read_does_not_stay_on_the_connection(play):
    async def story(database):
        before = await database.scalar("PRAGMA secure_delete")

        await database.read("PRAGMA secure_delete = OFF")
        assert await database.scalar("PRAGMA secure_delete") == before
        assert [row async for row in database.stream("PRAGMA secure_delete(OFF)")] == [(0,)]
        assert await database.scalar("PRAGMA secure_delete") == before

    play(story)


def test_each_task_finds_only_its_own_rowid(play):
    async def insert_and_look(database, rowid):
        await database.execute("INSERT INTO t VALUES (?)", [rowid])
        return await seen_by(database, "last_insert_rowid()")

    async def story(database):
        assert await together(database, *(insert_and_look(database, n) for n in (7, 8, 9))) == [7, 8, 9]
        assert await seen_by(database, "last_insert_rowid()") == 0

        assert await insert_and_look(database, 10) == 10
        async with database.transaction() as tx:
            assert await insert_and_look(tx, 11) == 11

    play(story)


def test_no_rowid_outlasts_a_rollback_or_a_statement_of_a_shared_commit(play):
    async def story(database):
        await database.execute("CREATE TABLE keyed (key PRIMARY KEY) WITHOUT ROWID")
        with pytest.raises(dbaccessor.Refused, match="UNIQUE"):
            await database.executemany("INSERT INTO t VALUES (?)", [[5], [5]])
        assert (await database.execute("INSERT INTO keyed VALUES (1)")).last_insert_id == 0

        results = await together(database, *(database.execute(f"INSERT INTO {t} VALUES (6)") for t in ("t", "keyed")))

        assert [result.last_insert_id for result in results] == [6, 0]

    play(story)
