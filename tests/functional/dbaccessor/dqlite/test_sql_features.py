"""SQL that libdqlite accepts only with the client's help, and the ways to fetch rows."""

import asyncio
import contextlib
import datetime

import pytest

from clusters.dqlite_nodes import Processes
from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.dqlite.protocol import results

LONG_NAMES = [f"a_rather_long_name_number_{n}" for n in range(300)]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node in a separate process, because a mistake here would abort the process."""
    with contextlib.closing(Processes(tmp_path_factory.mktemp("node"), 1)) as cluster:
        asyncio.run(cluster.grow())
        yield cluster
        assert cluster.stop(0) == "stopped"  # A node with a leaked lock aborts when it stops.


@pytest.fixture
def play(node, request):
    def run(story):
        async def inside():
            async with Database(node, f"d{abs(hash(request.node.name))}") as db:
                await db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE)", deadline_seconds=30)
                await story(db)

        asyncio.run(inside())

    return run


async def names(db):
    return [row["name"] for row in await db.read("SELECT name FROM t ORDER BY id")]


def test_returning_gives_the_rows_the_count_and_the_id(play):
    async def story(db):
        result = await db.execute("INSERT INTO t (name) VALUES ('a'), ('b') RETURNING id, name")
        assert (result.last_insert_id, result.rows_affected) == (2, 2)
        assert [dict(row) for row in result.returned] == [{"id": 1, "name": "a"}, {"id": 2, "name": "b"}]
        async with db.transaction() as tx:
            assert (await tx.query("UPDATE t SET name = 'c' WHERE id = (0x1)RETURNING *")).one() == (1, "c")
            assert not await tx.query("DELETE FROM t WHERE id = 9 RETURNING id")
            with pytest.raises(errors.ConstraintFailed):
                await tx.query("INSERT INTO t (name) VALUES ('x'), ('b') RETURNING id")
        assert await names(db) == ["c", "b"]

    play(story)


def test_returning_is_refused_where_nothing_may_be_written(play):
    async def story(db):
        sql = "INSERT INTO t (name) VALUES ('a') RETURNING id"
        with pytest.raises(errors.Refused, match="not a query"):
            await db.read(sql)
        with pytest.raises(errors.Refused, match="read-only"):
            await db.run(lambda tx: tx.query(sql), read_only=True)
        assert await names(db) == []

    play(story)


@pytest.mark.parametrize("patience", [0.001, 0.02, 0.1])
def test_caller_cancelled_during_returning_commits_nothing_and_releases_the_lock(play, patience):
    many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 30000)"

    async def write(tx):
        await tx.query(f"{many} INSERT INTO t (name) SELECT i FROM n RETURNING *")
        await asyncio.Event().wait()

    async def story(db):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(db.run(write), patience)
        await db.execute("INSERT INTO t (name) VALUES ('next')")
        assert await names(db) == ["next"]

    play(story)


def test_parameters_have_names_or_numbers(play):
    async def story(db):
        assert await db.one("SELECT :a, @b, $c, :a", {"a": 1, "b": "two", "c": b"3", "d": 4}) == (1, "two", b"3", 1)
        assert await db.one("SELECT ?2, ?, ?1", (1, 2, 3)) == (2, 3, 1)

    play(story)


def test_transaction_continues_after_an_error_and_a_savepoint_rollback(play):
    async def story(db):
        async with db.transaction() as tx:
            await tx.execute("INSERT INTO t (name) VALUES ('a')")
            for wrong in ("INSERT INTO t (name) VALUES ('a')", "INSERT INTO missing VALUES (1)", "RELEASE none"):
                with pytest.raises(errors.Refused):
                    await tx.execute(wrong)
            async with tx.savepoint():
                await tx.execute("INSERT INTO t (name) VALUES ('b')")
                with pytest.raises(ZeroDivisionError):
                    async with tx.savepoint():
                        await tx.execute("INSERT INTO t (name) VALUES (zeroblob(6000000))")
                        raise ZeroDivisionError
            await tx.execute("INSERT INTO t (name) VALUES ('c')")
        assert await names(db) == ["a", "b", "c"]

    play(story)


def test_statement_queued_after_a_rollback_does_not_autocommit(play):
    async def both(tx):
        statements = ("INSERT OR ROLLBACK INTO t (name) VALUES ('a')", "INSERT INTO t (name) VALUES ('b')")
        await asyncio.gather(*map(tx.execute, statements), return_exceptions=True)

    async def story(db):
        await db.execute("INSERT INTO t (name) VALUES ('a')")
        with pytest.raises(errors.ConstraintFailed, match="nothing was committed"):
            await db.run(both)
        assert await names(db) == ["a"]

    play(story)


def test_a_script_and_executemany_are_committed_whole_or_not_at_all(play):
    async def story(db):
        await db.executescript(
            "BEGIN TRANSACTION; CREATE TABLE log (name);"
            "CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.name || ';'); END;"
            "SELECT 1; INSERT INTO t (name) VALUES ('a'); PRAGMA user_version = 7; COMMIT;"
        )
        insert = "INSERT INTO t (name) VALUES (?)"
        assert (await db.executemany(insert, ((name,) for name in "bc"))).rows_affected == 2
        with pytest.raises(errors.ConstraintFailed):
            await db.executemany(insert, [("d",), ("a",)])
        with pytest.raises(errors.ConstraintFailed):
            await db.executescript("DELETE FROM log; INSERT INTO t (name) VALUES ('a')")
        with pytest.raises(errors.Refused, match="statement 2: .* ATTACH"):
            await db.executescript("DELETE FROM log; ATTACH 'x' AS y")
        assert await db.scalar("SELECT group_concat(name, '') FROM log") == "a;b;c;"
        assert await db.scalar("PRAGMA user_version") == 7

    play(story)


def test_a_temporary_table_lasts_as_long_as_its_transaction(play):
    async def story(db):
        for name in "ab":
            async with db.transaction() as tx:
                await tx.execute("CREATE TEMP TABLE staged (name)")
                await tx.execute("INSERT INTO staged VALUES (?)", (name,))
                await tx.execute("INSERT INTO t (name) SELECT name FROM staged")
        assert await names(db) == ["a", "b"]

    play(story)


def test_boolean_and_date_columns_keep_every_kind_of_value(play):
    async def story(db):
        await db.execute("CREATE TABLE u (a BOOLEAN, b date NOT NULL DEFAULT 0, c 'DateTime')")
        await db.execute("ALTER TABLE u ADD COLUMN d TIMESTAMP")
        rows = [(None, 1, None, None), ("text", 1.5, b"blob", 2.5)]
        await db.executemany("INSERT INTO u VALUES (?, ?, ?, ?)", rows)
        assert list(await db.read("SELECT * FROM u")) == rows
        moment = datetime.datetime(2026, 1, 2, 3, 4, 5, tzinfo=datetime.UTC)
        result = await db.execute("INSERT INTO u VALUES (?, ?, ?, NULL) RETURNING *", (True, moment.date(), moment))
        assert result.returned.one() == (1, "2026-01-02", "2026-01-02 03:04:05+00:00", None)

    play(story)


def test_a_result_may_have_long_names(play):
    async def story(db):
        await db.execute(f"CREATE TABLE wide ({', '.join(LONG_NAMES)})")
        await db.executemany(f"INSERT INTO wide ({LONG_NAMES[-1]}) VALUES (?)", [(1,), (3,), (2,)])
        for columns in ("*", "wide.*", ", ".join(LONG_NAMES)):
            sql = f"SELECT {columns} FROM wide WHERE {LONG_NAMES[-1]} > ? ORDER BY 300 DESC; -- end"
            for rows in (await db.read(sql, (1,)), await db.run(lambda tx, sql=sql: tx.query(sql, (1,)))):
                assert (list(rows.columns), [row[-1] for row in rows]) == (LONG_NAMES, [3, 2])
        with pytest.raises(errors.Refused, match="no such table"):
            await db.read("SELECT * FROM missing")

    play(story)


def test_stream_gives_more_rows_than_read_and_holds_no_connection_meanwhile(play, monkeypatch):
    monkeypatch.setattr(results, "MAX_RESULT_BYTES", 100_000)
    sql = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) SELECT i, zeroblob(999) AS b FROM n"

    async def story(db):
        with pytest.raises(errors.Refused, match="stream it"):
            await db.read(sql, (3000,))
        assert [row["i"] async for row in db.stream(sql, (3000,))] == list(range(1, 3001))
        unfinished = [db.stream(sql, (10,)) for _ in range(20)]
        assert [(await anext(rows))[0] for rows in unfinished] == [1] * 20
        for rows in unfinished:
            await rows.aclose()

    play(story)


def test_stream_gives_a_text_that_is_not_utf8_as_read_does(play):
    sql = "SELECT CAST(x'ff' AS TEXT)"

    async def story(db):
        (streamed,) = [value async for (value,) in db.stream(sql)]
        assert streamed == b"\xff"
        assert type(streamed) is type(await db.scalar(sql))

    play(story)
