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


@pytest.mark.parametrize("counter", ["last_insert_rowid", "changes", "total_changes"])
def test_a_counter_that_an_earlier_call_has_set_is_refused(play, counter):
    async def in_block(database, **options):
        async with database.transaction(**options) as tx:
            await tx.query(sql)

    async def story(database):
        await database.execute("INSERT INTO t VALUES (1), (2)")
        for call in (
            lambda: seen_by(database, f"{counter}()"),
            lambda: database.scalar(sql),
            lambda: anext(database.stream(sql)),
            lambda: database.execute(f"CREATE TABLE copy AS {sql}"),
            lambda: in_block(database),
            lambda: in_block(database, read_only=True),
        ):
            with pytest.raises(dbaccessor.Refused, match=rf"{counter}\(\) is not available"):
                await call()

    sql = f"SELECT {counter}()"
    play(story)


def test_a_transaction_reads_the_counters_that_it_has_set(play):
    async def story(database):
        await database.execute("CREATE TABLE changes (id INTEGER PRIMARY KEY, previous DEFAULT (last_insert_rowid()))")
        async with database.transaction() as tx:
            await tx.execute("DELETE FROM seen WHERE 0")
            with pytest.raises(dbaccessor.Refused, match="no insert in this transaction"):
                await tx.query("SELECT last_insert_rowid()")
            await asyncio.shield(tx.execute("INSERT INTO changes (id) VALUES (7), (8)"))
            assert (await tx.query("SELECT last_insert_rowid(), changes()")).one() == (8, 2)

            upsert = "INSERT INTO t VALUES (?) ON CONFLICT DO UPDATE SET id = id"
            for rows, rowid in (([[9]], 9), (iter([[10], [9]]), 10), ([[9]] * 50, 10)):
                await tx.executemany(upsert, rows)
                assert (await tx.query("SELECT last_insert_rowid()")).scalar() == rowid

    play(story)


@pytest.mark.parametrize(
    "sql", ["PRAGMA recursive_triggers = ON", "CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN DELETE FROM seen; END"]
)
def test_a_statement_whose_effect_would_end_with_the_call_is_refused(play, sql):
    async def story(database):
        with pytest.raises(dbaccessor.Refused, match="in the transaction that needs it"):
            await database.execute(sql)

    play(story)


def test_a_pragma_in_a_read_does_not_stay_on_the_connection(play):
    async def story(database):
        before = await database.scalar("PRAGMA secure_delete")

        await database.read("PRAGMA secure_delete = OFF")
        assert await database.scalar("PRAGMA secure_delete") == before
        assert [row async for row in database.stream("PRAGMA secure_delete(OFF)")] == [(0,)]
        assert await database.scalar("PRAGMA secure_delete") == before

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
