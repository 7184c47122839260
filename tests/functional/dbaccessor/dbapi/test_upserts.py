"""An upsert reports the id of the row that it has inserted, with each API."""

import asyncio
import contextlib
import sqlite3

import pytest

import dbaccessor

TABLES = "CREATE TABLE t (id INTEGER PRIMARY KEY, name UNIQUE, n); CREATE TABLE other (a)"
UPSERT = "INSERT INTO t (name) VALUES (?) ON CONFLICT DO UPDATE SET n = 1"


@pytest.mark.parametrize("like_sqlite3", [False, True])
@pytest.mark.parametrize(("isolation_level", "upsert"), [("", UPSERT), (None, UPSERT), ("", f"{UPSERT} RETURNING *")])
def test_lastrowid_after_an_upsert_is_that_of_sqlite3(empty, like_sqlite3, isolation_level, upsert):
    def story(db):
        with contextlib.closing(db):
            db.executescript(TABLES)
            for name in "aaba":
                cursor = db.execute(upsert, (name,))
                yield cursor.fetchall(), cursor.lastrowid
            db.commit()
            yield db.execute(UPSERT, ("a",)).lastrowid
            yield db.execute("SELECT last_insert_rowid()").fetchone()[0]

    expected = list(story(sqlite3.connect(":memory:", isolation_level=isolation_level)))

    assert (
        list(story(dbaccessor.connect(**empty, like_sqlite3=like_sqlite3, isolation_level=isolation_level))) == expected
    )


def test_an_upsert_with_asyncio_has_an_id_only_if_it_inserts(empty):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.executescript(TABLES)
            async with database.transaction() as tx:
                assert (await tx.execute("INSERT INTO other VALUES (0)")).last_insert_id == 1
                assert [(await tx.execute(UPSERT, [name])).last_insert_id for name in "aaba"] == [1, None, 2, None]
                assert (await tx.query("SELECT last_insert_rowid()")).scalar() == 2
                assert (await tx.execute(f"{UPSERT} + last_insert_rowid()", ["a"])).last_insert_id is None
            assert [(await database.execute(UPSERT, [name])).last_insert_id for name in "ca"] == [3, None]
            together = await asyncio.gather(*(database.execute(UPSERT, [name]) for name in "daebfc"))
            ids = dict((await database.read("SELECT name, id FROM t WHERE id > 3")).rows)
            assert [result.last_insert_id for result in together] == [ids.get(name) for name in "daebfc"]

    asyncio.run(story())


def test_the_trigger_of_an_upsert_with_asyncio_reads_the_id_of_the_last_insert(empty):
    trigger = "CREATE TRIGGER note BEFORE INSERT ON t BEGIN UPDATE other SET a = last_insert_rowid(); END"

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.executescript(f"{TABLES}; {trigger}")
            async with database.transaction() as tx:
                await tx.execute("INSERT INTO other (rowid) VALUES (7)")
                for name, own_id, seen_id in [("a", 1, 7), ("a", None, 1), ("b", 2, 1)]:
                    assert (await tx.execute(UPSERT, [name])).last_insert_id == own_id
                    assert (await tx.query("SELECT a FROM other")).scalar() == seen_id

    asyncio.run(story())


@pytest.mark.parametrize("in_same_transaction", [True, False])
def test_a_trigger_that_is_newer_than_an_upsert_reads_the_id_of_the_last_insert(empty, in_same_transaction):
    with contextlib.closing(dbaccessor.connect(**empty)) as db:
        db.executescript(TABLES)
        assert [db.execute(UPSERT, [name]).lastrowid for name in "ab"] == [1, 2]
        db.execute("CREATE TRIGGER note BEFORE INSERT ON t BEGIN UPDATE other SET a = last_insert_rowid(); END")
        if not in_same_transaction:
            db.commit()
        db.execute("INSERT INTO other (rowid) VALUES (7)")

        assert db.execute(UPSERT, ["a"]).lastrowid == 7
        assert db.execute("SELECT a FROM other").scalar() == 7
