"""Change notifications on one real member. The log is a table, so it fails over like any other."""

import asyncio

import pytest

import dbaccessor
from dbaccessor.database import watch
from dbaccessor.schema import quoted


@pytest.fixture
def play(empty):
    def run(story):
        async def inside():
            async with await dbaccessor.connect_async(**empty) as db, asyncio.timeout(60):
                await db.execute("CREATE TABLE job (id INTEGER PRIMARY KEY, state)")
                await story(db)

        asyncio.run(inside())

    return run


async def take(changes, count):
    return [await anext(changes) for _ in range(count)]


def test_committed_changes_come_in_order_and_a_new_watch_resumes(play):
    async def story(db):
        await db.execute("CREATE TABLE other (a)")
        changes = db.watch("JOB")
        await changes.start()
        await db.watch("other").start()
        with pytest.raises(dbaccessor.ConstraintFailed):
            await db.executescript("INSERT INTO job VALUES (9, 0); INSERT INTO job VALUES (9, 0)")
        assert (await db.execute("INSERT INTO job (state) VALUES ('new')")).last_insert_id == 1
        await db.executescript("INSERT INTO other VALUES (1); UPDATE job SET state = 'done'; UPDATE job SET id = 2")

        seen = await take(changes, 4)
        expected = [("insert", (1,)), ("update", (1,)), ("delete", (1,)), ("insert", (2,))]
        assert [(change.operation, change.key) for change in seen] == expected
        assert await take(db.watch("job", after=seen[1].position), 2) == seen[2:]
        waiting = asyncio.ensure_future(anext(changes))
        await db.execute("DELETE FROM job")
        assert (await waiting).key == (2,)

    play(story)


def test_watch_preserves_unusual_table_names_and_keys(play):
    async def story(db):
        name = 'it\'s a "t"'
        await db.execute(f'CREATE TABLE {quoted(name)} (a, "b c", PRIMARY KEY ("b c", a)) WITHOUT ROWID')
        changes = db.watch(name)
        await changes.start()

        await db.execute(f"INSERT INTO {quoted(name)} VALUES (?, ?)", (b"\0\xff", '["text"]'))

        assert (await anext(changes)).key == ('["text"]', b"\0\xff")

    play(story)


def test_watch_behind_the_log_raises_changes_missed(play, monkeypatch):
    monkeypatch.setattr(watch, "KEPT", 5)

    async def story(db):
        changes = db.watch("job")
        await changes.start()
        await db.executemany("INSERT INTO job (state) VALUES (?)", [(n,) for n in range(6)])

        with pytest.raises(dbaccessor.ChangesMissed, match="the log no longer has"):
            await anext(changes)
        assert await db.scalar(f"SELECT count(*) FROM {watch.LOG}") == 5

    play(story)


@pytest.mark.parametrize("watched_again", [False, True])
def test_watch_of_a_rebuilt_table_raises_changes_missed(play, watched_again):
    async def story(db):
        changes = db.watch("job")
        await changes.start()
        await db.executescript(
            "INSERT INTO job VALUES (1, 0); CREATE TABLE new (id INTEGER PRIMARY KEY); DROP TABLE job;"
            "ALTER TABLE new RENAME TO job; INSERT INTO job VALUES (2)"
        )
        if watched_again:
            await db.watch("job").start()

        assert (await anext(changes)).key == (1,)
        with pytest.raises(dbaccessor.ChangesMissed, match="was rebuilt"):
            await anext(changes)

    play(story)


def test_position_from_another_history_raises_changes_missed(play):
    async def story(db):
        number, _ = (await db.watch("job").start()).split("-")

        with pytest.raises(dbaccessor.ChangesMissed):
            await anext(db.watch("job", after=f"{number}-000000000000"))
        with pytest.raises(dbaccessor.Refused, match="there is no table jbo"):
            await anext(db.watch("jbo"))

    play(story)
