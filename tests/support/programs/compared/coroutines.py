"""Programs of the asyncio API."""

import asyncio
import contextlib

import dbaccessor
from programs.compared import facts, scripts
from programs.compared.facts import note

# A counter is only available in the transaction that has set it.
_WRITES = [sql for sql in scripts.WRITES if "last_insert_rowid()" not in sql and "changes()" not in sql]
_TABLE = "CREATE TABLE visit (id INTEGER PRIMARY KEY, who)"
_INSERT = "INSERT INTO visit (who) VALUES (?)"
_SECONDS = 60


async def _attempt(label, call):
    try:
        note(label, await call)
    except Exception as error:
        note(label, error)


@contextlib.asynccontextmanager
async def _lock_of_another_client():
    async with await dbaccessor.connect_async(**facts.arguments()) as other, other.transaction() as tx:
        await tx.execute("DELETE FROM visit WHERE 0")
        yield


async def bursts(db):
    await db.execute(_TABLE)
    for sql in (_INSERT, f"{_INSERT} RETURNING id", f"{_INSERT} RETURNING id, who"):
        commits = []
        results = []
        for _ in range(3):
            with facts.counting_commits(commits):
                results += await asyncio.gather(
                    *(db.execute(sql, [str(n)], deadline_seconds=_SECONDS) for n in range(200))
                )
        note(sql, [(result.last_insert_id, list(result.returned.rows)) for result in results])
        facts.note_counts(f"commits for {sql}", commits, slack=15)
        if sql == _INSERT:  # A later count would depend on when idle connections end.
            facts.note_counts("connections", [facts.count_connections()], slack=2)


async def _in_turn(db, lines):
    for sql in lines:
        await _attempt(sql, db.execute(sql))


async def writes(db):
    await db.executescript(scripts.SCHEMA)
    await _in_turn(db, _WRITES + scripts.FAILURES)


async def definitions(db):
    await db.executescript(scripts.SCHEMA)
    await _in_turn(db, scripts.DEFINITIONS)


async def writes_in_a_transaction(db):
    await db.executescript(scripts.SCHEMA)
    async with db.transaction(deadline_seconds=_SECONDS) as tx:
        await _in_turn(tx, _WRITES + scripts.FAILURES)


async def gathered_writes(db):
    await db.executescript(scripts.SCHEMA)
    ending = ["INSERT INTO child (later) VALUES (99)", "INSERT OR ROLLBACK INTO item (id) VALUES (1)"]
    lines = _WRITES + ending + scripts.FAILURES
    await asyncio.gather(*(_attempt(sql, db.execute(sql, deadline_seconds=_SECONDS)) for sql in lines))


async def gathered_writes_hide_no_violation(db):
    await db.executescript(scripts.SCHEMA)
    lines = ["DELETE FROM tag", "INSERT INTO child (later) VALUES (99)", "INSERT INTO item (id) VALUES (99)"]
    await asyncio.gather(*(_attempt(sql, db.execute(sql)) for sql in lines))


async def gathered_calls_of_several_kinds(db):
    slow = "WITH c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 3000000) SELECT count(*) FROM c"
    lines = [
        _TABLE,
        "INSERT INTO visit (who) VALUES ('first')",
        f"INSERT INTO visit (who) VALUES (({slow}))",
        "INSERT INTO visit (who) VALUES (zeroblob(2000000))",
        "UPDATE visit SET who = length(who)",
    ]
    await asyncio.gather(*(_attempt(sql, db.execute(sql, deadline_seconds=_SECONDS)) for sql in lines))


async def closed_database(db):
    await db.execute(_TABLE)
    db.close()
    await asyncio.gather(*(_attempt(f"write {n}", db.execute(_INSERT, [n])) for n in range(3)))


async def queries(db):
    async def stream(sql):
        return [row async for row in db.stream(sql)]

    await db.executescript(scripts.SCHEMA)
    for sql in scripts.QUERIES:
        await _attempt(f"read {sql}", db.read(sql))
        await _attempt(f"stream {sql}", stream(sql))
    await _attempt("one of none", db.one("SELECT 1 WHERE 0"))
    await _attempt("read a write", db.read("DELETE FROM item"))
    await _attempt("execute a query", db.execute("SELECT 1"))
    await _attempt("burst", asyncio.gather(*(db.scalar("SELECT ?", [n]) for n in range(100))))


async def transactions(db):
    async def add(tx):
        seen = (await tx.query("SELECT count(*) FROM visit")).scalar()
        await tx.execute(_INSERT, [seen])
        with contextlib.suppress(KeyError):
            async with tx.savepoint():
                await tx.execute("DELETE FROM visit")
                raise KeyError
        return seen

    await db.execute(_TABLE)
    await _attempt("run", asyncio.gather(*(db.run(add, deadline_seconds=_SECONDS) for _ in range(10))))
    await _attempt("read_only", db.run(add, read_only=True))
    await _attempt("executemany", db.executemany(_INSERT, [[n] for n in range(8)]))
    async with db.transaction() as tx:
        rows = iter([[n] for n in (31, 32, 33, 34, 35, 1, 36, 37)])
        await _attempt("executemany fails", tx.executemany("INSERT INTO visit (id) VALUES (?)", rows))
        note("rows left", list(rows))


async def watch_and_batch(db):
    await db.execute(_TABLE)
    changes = db.watch("visit")
    await changes.start()
    results = await asyncio.gather(*(db.execute(_INSERT, [n]) for n in range(5)))
    note("results", [(result.last_insert_id, result.rows_affected) for result in results])
    batch = dbaccessor.Batch(
        write="DELETE FROM visit WHERE id IN (SELECT value->>0 FROM json_each(?))",
        ask="SELECT key, value->>0 FROM json_each(?)",
    )
    await _attempt("batch", db.group_commit(batch).submit(2, deadline_seconds=_SECONDS))
    note("changes", [(change.operation, change.key) for change in [await anext(changes) for _ in range(6)]])


async def cancelled_transaction(db):
    async def write():
        async with db.transaction() as tx:
            await tx.execute(_INSERT, ["half"])
            asyncio.current_task().cancel()
            await tx.execute(_INSERT, ["other half"])

    await db.execute(_TABLE)
    note("outcome", await asyncio.gather(write(), return_exceptions=True))
    await _attempt("next write", db.execute(_INSERT, ["next"]))


async def cancelled_write_behind_a_lock(db):
    """Such a write is in doubt, so the stored ones are a count."""
    await db.execute(_TABLE)
    stored = []
    for _ in range(3):
        for n in range(4):
            async with _lock_of_another_client():
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(db.execute(_INSERT, [n]), 0.11)
                await asyncio.sleep(0.02)
        stored.append((await db.execute("DELETE FROM visit")).rows_affected)
    facts.note_counts("stored", stored)


async def cancellation_spares_the_other_writes(db):
    await db.execute(_TABLE)
    async with _lock_of_another_client():
        tasks = [asyncio.create_task(db.execute(_INSERT, [n], deadline_seconds=_SECONDS)) for n in range(30)]
        await asyncio.sleep(0.2)
        for task in tasks[::3]:
            task.cancel()
    note("outcomes", [type(each).__name__ for each in await asyncio.gather(*tasks, return_exceptions=True)])
    note("others", await db.read("SELECT who FROM visit WHERE who % 3 ORDER BY who"))
    await db.execute("DELETE FROM visit")


async def deadline_behind_a_lock(db):
    await db.execute(_TABLE)
    async with _lock_of_another_client():
        hasty = [_attempt(f"{seconds} s", db.execute(_INSERT, [1], deadline_seconds=seconds)) for seconds in (3, 0.3)]
        ending = asyncio.gather(*hasty)
        patient = asyncio.create_task(db.execute(_INSERT, ["patient"], deadline_seconds=_SECONDS))
        await ending
    await _attempt("patient", patient)


async def overload(db):
    await db.execute(_TABLE)
    calls = [db.execute(_INSERT, [None], deadline_seconds=_SECONDS) for _ in range(400)]
    failed = [each for each in await asyncio.gather(*calls, return_exceptions=True) if isinstance(each, Exception)]
    facts.note_counts("refused", [len(failed)], slack=8)
    note("refused or stored", len(failed) + (await db.execute("DELETE FROM visit")).rows_affected)
