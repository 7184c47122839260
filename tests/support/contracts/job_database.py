"""Jobs that check their own database. They must pass both on a controller and in the test harness."""

import asyncio
import datetime
import threading
from concurrent.futures import ThreadPoolExecutor

from controller.jobs import job
from dbaccessor import dbapi

SCHEMA = [
    "CREATE TABLE parent (id INTEGER PRIMARY KEY, value UNIQUE, at TIMESTAMP)",
    "CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE); CREATE INDEX child_parent ON child (parent)",
]


def raises(kind, call, *arguments):
    try:
        call(*arguments)
    except kind:
        return True
    return False


@job(cron="@yearly", schema=SCHEMA)
def blocking(run):
    db, insert, count = run.db, "INSERT INTO parent (value) VALUES (?)", "SELECT count(*) FROM parent"
    values = [None, -(2**63), 0.1, float("inf"), "ü\n'", b"\0\xff" * 100_000, ""]
    db.executemany(insert, [(value,) for value in values])
    assert [row["value"] for row in db.execute("SELECT value FROM parent ORDER BY id")] == values
    named = {"at": datetime.date(2030, 1, 2), "value": 7}
    cursor = db.execute("INSERT INTO parent (at, value) VALUES (:at, :value) RETURNING at, :value", named)
    assert (cursor.fetchall(), cursor.lastrowid, cursor.rowcount) == ([("2030-01-02", 7)], 8, 1)
    assert raises(dbapi.IntegrityError, db.execute, "INSERT INTO child VALUES (99)")
    assert raises(dbapi.OperationalError, db.execute, "SELECT * FROM controller_job_setting")
    assert raises(dbapi.ProgrammingError, db.execute, "ATTACH 'controller' AS other")
    assert raises(dbapi.ProgrammingError, db.execute, "PRAGMA foreign_keys = OFF")

    def half():
        with db:
            db.execute(insert, ("half",))
            with db:
                db.execute(insert, ("nested",))
            db.executescript("INSERT INTO parent (value) VALUES ('script');")
            db.execute(insert, (7,))

    assert raises(dbapi.IntegrityError, half) and db.execute(count).scalar() == 8

    other = run.connect()
    other.execute(insert, ("pending",))
    assert raises(dbapi.IntegrityError, other.execute, insert, (7,))
    assert (other.execute(count).scalar(), db.execute(count).scalar()) == (9, 8)
    other.commit()
    other.execute(insert, ("lost",))
    assert raises(dbapi.IntegrityError, other.execute, "INSERT OR ROLLBACK INTO parent (value) VALUES (7)")
    assert raises(dbapi.Error, other.execute, insert, ("after the rollback",)) and raises(dbapi.Error, other.commit)

    threads = [threading.Thread(target=run.connect(autocommit=True).execute, args=(insert, (-n,))) for n in range(4)]
    for step in (threading.Thread.start, threading.Thread.join):
        list(map(step, threads))
    many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000) SELECT i FROM n"
    assert (db.execute(count).scalar(), len(db.execute(many).fetchall())) == (13, 1000)

    def all_or_none(n):
        with db:
            db.execute(insert, (f"thread {n}",))
            assert n % 2

    with ThreadPoolExecutor(4) as pool:
        kept = sum(future.exception() is None for future in [pool.submit(all_or_none, n) for n in range(8)])
    assert (kept, db.execute(count).scalar()) == (4, 17)

    other.rollback()
    assert other.executemany(insert, [(f"row {n}",) for n in range(50)]).rowcount == 50
    assert raises(dbapi.IntegrityError, other.executemany, insert, [("a",), ("b",), ("c",), ("a",), ("d",)])
    assert other.execute("SELECT count(*), max(id) = last_insert_rowid() FROM parent").fetchone() == (70, 1)
    other.rollback()


@job(cron="@yearly", schema=SCHEMA)
async def awaiting(run):
    db = run.async_db

    async def increment(fails=False):
        async with db.transaction() as tx:
            await tx.execute("UPDATE parent SET value = ?", (await tx.scalar("SELECT value FROM parent") + 1,))
            assert not fails

    assert (await db.execute("INSERT INTO parent (value) VALUES (0)")).last_insert_id == 1
    await asyncio.gather(*(increment(n % 4 == 0) for n in range(12)), return_exceptions=True)
    assert (await db.one("SELECT value FROM parent"))["value"] == 9
    async with db.transaction() as tx:
        await tx.execute("INSERT INTO parent (value) VALUES (0)")
        assert await tx.scalar("SELECT last_insert_rowid()") == 2
        await tx.execute("DELETE FROM parent WHERE id = 2")
    (outcome,) = await asyncio.gather(db.scalar("SELECT last_insert_rowid()"), return_exceptions=True)
    assert isinstance(outcome, dbapi.NotSupportedError)


@job(cron="@yearly", schema=SCHEMA)
def forgetful(run):
    run.connect().execute("INSERT INTO parent (value) VALUES (1)")


@job(cron="@yearly", schema=SCHEMA)
async def hasty(run):
    run.async_db.execute("INSERT INTO parent (value) VALUES (1)")
