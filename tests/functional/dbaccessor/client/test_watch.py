"""Change notifications on one real member. The log is a table, so it fails over like any other."""

import asyncio
import contextlib
import math
import random
import struct

import pytest

import dbaccessor
from dbaccessor.client.aio import changelog
from dbaccessor.client.aio.schema import quoted


@pytest.fixture
def play(empty):
    def run(story):
        async def inside():
            async with await dbaccessor.connect_async(**empty) as db, asyncio.timeout(60):
                await db.execute("DROP TABLE IF EXISTS schema_change")
                await db.execute("CREATE TABLE job (id INTEGER PRIMARY KEY, state)")
                await story(db)

        asyncio.run(inside())

    return run


async def take(changes, count):
    return [await anext(changes) for _ in range(count)]


async def so_far(db, changes):
    """Return the operation and key of each change so far. A final row with the key -1 marks the end."""
    await db.execute("INSERT INTO job (id) VALUES (-1)")
    seen = []
    while (change := await anext(changes)).key != (-1,):
        seen.append((change.operation, *change.key))
    return seen


async def started(db, table="job"):
    changes = db.watch(table)
    await changes.start()
    return changes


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
    monkeypatch.setattr(changelog, "KEPT", 5)

    async def story(db):
        changes = db.watch("job")
        await changes.start()
        await db.executemany("INSERT INTO job (state) VALUES (?)", [(n,) for n in range(6)])

        with pytest.raises(dbaccessor.ChangesMissed, match="the change log no longer contains"):
            await anext(changes)
        assert await db.scalar(f"SELECT count(*) FROM {changelog.LOG}") == 1 + 5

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
        with pytest.raises(dbaccessor.Refused, match="table jbo does not exist"):
            await anext(db.watch("jbo"))

    play(story)


def test_keys_of_every_type_come_back_exactly(play):
    draw = random.Random(1)
    reals = [1767225600.123456, 0.1 + 0.2, 2.0**62, 5e-324, 1.7976931348623157e308, math.inf, -math.inf, 0.0]
    reals += [x for x in struct.unpack("300d", draw.randbytes(2400)) if not math.isnan(x)]
    keys = [*reals, 2**63 - 1, -(2**63), None, "", "1.5", "Inf", 'é"\\\n🙂', b"", b"\0\xff"]

    async def story(db):
        await db.executescript("CREATE TABLE t (k PRIMARY KEY); CREATE TABLE timed (k REAL PRIMARY KEY)")
        changes, timed = await started(db, "t"), await started(db, "timed")

        await db.executemany("INSERT INTO t VALUES (?)", [(key,) for key in keys])
        await db.executescript("INSERT INTO t VALUES (char(97, 1 - 1, 98)); INSERT INTO t VALUES (json_array(1))")
        await db.executescript("INSERT INTO timed VALUES (3); DELETE FROM timed")

        expected = [*keys, "a\0b", "[1]"]
        assert [repr(change.key[0]) for change in await take(changes, len(expected))] == list(map(repr, expected))
        assert [repr(change.key) for change in await take(timed, 2)] == ["(3.0,)"] * 2

    play(story)


def test_keys_are_compared_bytewise_and_no_column_is_mistaken_for_the_rowid(play):
    async def story(db):
        await db.executescript("CREATE TABLE t (k COLLATE NOCASE PRIMARY KEY); CREATE TABLE u (RowId)")
        changes, unkeyed = await started(db, "t"), await started(db, "u")

        await db.executescript("INSERT INTO t VALUES ('a'); UPDATE t SET k = 'A'; INSERT INTO u VALUES ('x')")

        seen = [(change.operation, *change.key) for change in await take(changes, 3)]
        assert seen == [("insert", "a"), ("delete", "a"), ("insert", "A")]
        assert (await anext(unkeyed)).key == (1,)

    play(story)


# Each body of a trigger on an insert, and the changes that it adds.
BODIES = {
    "DELETE FROM job WHERE id = new.id": [("delete", 1)],
    "UPDATE job SET state = 'new' WHERE id = new.id": [("update", 1)],
    "SELECT RAISE(IGNORE)": [],
}


def trigger(body):
    return f"CREATE TRIGGER mine AFTER INSERT ON job WHEN new.id > 0 BEGIN {body}; END"


@pytest.mark.parametrize("body", BODIES)
def test_an_earlier_trigger_is_reported_after_its_cause(play, body):
    async def story(db):
        await db.execute(trigger(body))
        changes = await started(db)

        await db.execute("INSERT INTO job VALUES (1, 0)")

        assert await so_far(db, changes) == [("insert", 1), *BODIES[body]]

    play(story)


@pytest.mark.parametrize("ending", ["", "DROP TRIGGER mine"])
@pytest.mark.parametrize("body", BODIES)
def test_a_change_under_a_later_trigger_raises_changes_missed_once(play, body, ending):
    async def story(db):
        changes = await started(db)
        await db.executescript(
            f"INSERT INTO job VALUES (2, 0); {trigger(body)}; INSERT INTO job VALUES (3, 0); {ending}"
        )

        assert (await anext(changes)).key == (2,)
        with pytest.raises(dbaccessor.ChangesMissed, match="another trigger"):
            await anext(changes)

        changes = await started(db)
        await db.execute("INSERT INTO job VALUES (1, 0)")
        assert await so_far(db, changes) == [("insert", 1), *([] if ending else BODIES[body])]

    play(story)


def test_watch_continues_if_it_sees_a_later_trigger_before_the_next_change(play):
    async def story(db):
        changes = await started(db)
        await db.executescript(f"INSERT INTO job VALUES (2, 0); {trigger('DELETE FROM job WHERE id = new.id')}")
        assert (await anext(changes)).key == (2,)

        await db.execute("INSERT INTO job VALUES (1, 0)")

        assert await so_far(db, changes) == [("insert", 1), ("delete", 1)]

    play(story)


def test_a_change_that_a_cascade_undoes_raises_changes_missed(play):
    async def story(db):
        await db.executescript(
            "CREATE TABLE step (job REFERENCES job ON DELETE CASCADE); INSERT INTO job VALUES (1, 0);"
            "CREATE TRIGGER again AFTER DELETE ON step BEGIN INSERT INTO job VALUES (old.job, 1); END;"
            "INSERT INTO step VALUES (1)"
        )
        changes = await started(db)

        await db.execute("DELETE FROM job")

        with pytest.raises(dbaccessor.ChangesMissed, match="another trigger"):
            await so_far(db, changes)

    play(story)


# Each is a schema with two rows, a statement, and the changes that it makes.
REPLACEMENTS = {
    "column": ("(k PRIMARY KEY, a UNIQUE, b)", "REPLACE INTO t VALUES (3, 'a', 0)", "-1 +3"),
    "two rows": ("(k INTEGER PRIMARY KEY, a UNIQUE, b UNIQUE)", "REPLACE INTO t VALUES (NULL, 'a', 20)", "-2 -1 +3"),
    "one row twice": (
        "(k PRIMARY KEY, a UNIQUE, b UNIQUE) WITHOUT ROWID",
        "REPLACE INTO t VALUES (3, 'a', 10)",
        "-1 +3",
    ),
    "same key": ("(k PRIMARY KEY, a UNIQUE, b)", "REPLACE INTO t VALUES (1, 'a', 0)", "+1"),
    "update": ("(k PRIMARY KEY, a UNIQUE, b)", "UPDATE OR REPLACE t SET a = 'a' WHERE k = 2", "-1 ~2"),
    "rowid": ("(k PRIMARY KEY, a, b)", "REPLACE INTO t (rowid, k) VALUES (1, 3)", "-1 +3"),
    "clause": (
        "(k PRIMARY KEY, a, b INT, UNIQUE (a COLLATE NOCASE, b) ON CONFLICT REPLACE)",
        "INSERT INTO t VALUES (3, 'A', '10')",
        "-1 +3",
    ),
    "expression": (
        "(k PRIMARY KEY, a, b); CREATE UNIQUE INDEX i ON t (lower(substr([a], 1, 1)) DESC) WHERE t.b < 15 -- c\n",
        "REPLACE INTO t VALUES (3, 'Ab', 99), (4, 'B', 0), (5, 'Ab', 0)",
        "+3 +4 -1 +5",
    ),
    "generated": (
        "(k PRIMARY KEY, a, b, c AS (length(a) + b) UNIQUE)",
        "UPDATE OR REPLACE t SET b = 10 WHERE k = 2",
        "-1 ~2",
    ),
    "affinity in an expression": (
        "(k PRIMARY KEY, a, b INT); CREATE UNIQUE INDEX i ON t (CASE WHEN b = '10' THEN a END)",
        "REPLACE INTO t VALUES (3, 'a', 10)",
        "-1 +3",
    ),
    "generated id": (
        "(k INTEGER PRIMARY KEY, a, b); CREATE UNIQUE INDEX i ON t (a, k % 2)",
        "REPLACE INTO t VALUES (NULL, 'a', 0)",
        "-1 +3",
    ),
    "default": ("(k PRIMARY KEY, a NOT NULL DEFAULT 'a' UNIQUE, b)", "REPLACE INTO t VALUES (3, NULL, 0)", "-1 +3"),
    "index that no watch has seen": (
        "(k PRIMARY KEY, a, b)",
        "CREATE UNIQUE INDEX i ON t (a); REPLACE INTO t VALUES (3, 'a', 0); DROP INDEX i",
        "-1 +3",
    ),
    "update to another row's key": ("(k PRIMARY KEY, a, b)", "UPDATE OR REPLACE t SET k = 1 WHERE k = 2", "-2 +1"),
    "cascade to the updated row": (
        "(k INTEGER PRIMARY KEY, a, b, parent REFERENCES t ON DELETE CASCADE)",
        "UPDATE t SET parent = 1 WHERE k = 2; UPDATE OR REPLACE t SET k = 1 WHERE k = 2",
        "~2 -1 -2",
    ),
    "no replacement": (
        "(k PRIMARY KEY, a UNIQUE, b)",
        (
            "INSERT OR IGNORE INTO t VALUES (3, 'a', 0); DELETE FROM t WHERE k = 1;"
            "INSERT INTO t VALUES (4, 'b', 0) ON CONFLICT DO UPDATE SET k = 5; INSERT INTO t VALUES (6, 'c', 0)"
        ),
        "-1 -2 +5 +6",
    ),
    "recursive triggers": (
        "(k PRIMARY KEY, a UNIQUE, b)",
        "PRAGMA recursive_triggers = ON; REPLACE INTO t VALUES (3, 'a', 0)",
        "-1 +3",
    ),
    "trigger": (
        "(k PRIMARY KEY, a UNIQUE, b); CREATE TRIGGER g BEFORE INSERT ON t BEGIN UPDATE t SET b = 0; END",
        "REPLACE INTO t VALUES (3, 'a', 1)",
        "~1 ~2 -1 +3 ~2 ~3",
    ),
}


@pytest.mark.parametrize("name", REPLACEMENTS)
def test_rows_that_replace_deletes_are_reported(play, name):
    schema, script, expected = REPLACEMENTS[name]
    signs = {"insert": "+", "update": "~", "delete": "-"}

    async def story(db):
        await db.executescript(f"CREATE TABLE t {schema}; INSERT INTO t (k, a, b) VALUES (1, 'a', 10), (2, 'b', 20)")
        changes = await started(db, "t")

        await db.executescript(f"{script}; INSERT INTO t (k, a, b) VALUES (-1, 'last', 77)")

        seen = []
        while (change := await anext(changes)).key != (-1,):
            seen.append(f"{signs[change.operation]}{change.key[0]}")
        assert " ".join(seen) == expected

    play(story)


def test_replace_reports_keys_of_every_type_and_a_key_that_only_compares_equal(play):
    keys = [b"\0\xff", 0.1 + 0.2, 'é"', 2**63 - 1, "k"]

    async def story(db):
        await db.execute("CREATE TABLE new (k COLLATE NOCASE PRIMARY KEY, a UNIQUE)")
        changes = await started(db, "new")

        for key in keys:
            await db.execute("REPLACE INTO new VALUES (?, 1)", [key])
            await db.executescript("INSERT OR IGNORE INTO new VALUES (0, 1); UPDATE new SET a = a")
        await db.execute("REPLACE INTO new VALUES ('K', 2)")

        expected = [(operation, key) for key in keys for operation in changelog.OPERATIONS] + [("insert", "K")]
        assert [(change.operation, *change.key) for change in await take(changes, len(expected))] == expected

    play(story)


def test_triggers_scan_few_schema_objects_after_the_schema_has_grown(play):
    newer = "SELECT count(*) FROM sqlite_schema WHERE rowid > (SELECT rowid FROM sqlite_schema WHERE name = ?)"
    tables = [f"t{number}" for number in range(12)]

    async def story(db):
        changes = await started(db)
        await db.executescript("".join(f"CREATE TABLE {table} (a UNIQUE);" for table in tables))
        for table in tables * 2:
            await started(db, table)

        assert await so_far(db, changes) == []
        assert await db.scalar(newer, [changelog.mark("job")]) == 0

        version = await db.scalar("PRAGMA schema_version")
        for table in (*tables, "job"):
            await started(db, table)
        assert await db.scalar("PRAGMA schema_version") == version

    play(story)


@pytest.mark.parametrize("condition", ["0", "0 AND 'unique: [9]'"], ids=["0.10.0", "0.11.0"])
def test_triggers_of_a_release_are_replaced_without_interrupting_the_watch(play, monkeypatch, condition):
    mark = f'CREATE INDEX "schema_change_mark_job" ON schema_change (seq) WHERE {condition}'

    async def story(db):
        await db.execute("CREATE UNIQUE INDEX i ON job (state)")
        with monkeypatch.context() as patch:
            patch.setattr(changelog, "_create_mark", lambda _: mark)
            changes = db.watch("job", after=await db.watch("job").start())

        await db.executescript("INSERT INTO job VALUES (1, 'a'); REPLACE INTO job VALUES (2, 'a')")

        assert await so_far(db, changes) == [("insert", 1), ("delete", 1), ("insert", 2)]
        assert not await db.read("SELECT 1 FROM sqlite_schema WHERE sql = ?", [mark])

    play(story)


async def rebuild(db, keep):
    """Rebuild `job` as SQLite's manual describes, with the rows for which `keep` is true."""
    triggers = await db.read("SELECT sql FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = 'job'")
    await db.executescript(
        f"CREATE TABLE new (id INTEGER PRIMARY KEY, state); INSERT INTO new SELECT * FROM job WHERE {keep};"
        f"DROP TABLE job; ALTER TABLE new RENAME TO job; {';'.join(sql for (sql,) in triggers)}"
    )


@pytest.mark.parametrize("times", [1, 2])
def test_a_rebuild_that_keeps_the_triggers_raises_changes_missed(play, times):
    async def story(db):
        await db.execute("INSERT INTO job VALUES (1, 0), (2, 0)")
        changes = await started(db)

        for _ in range(times):
            await rebuild(db, "id > 1")

        with pytest.raises(dbaccessor.ChangesMissed, match="was rebuilt"):
            await asyncio.wait_for(anext(changes), 10)
        assert await so_far(db, await started(db)) == []

    play(story)


def test_other_changes_of_the_schema_leave_a_watch_alone(play):
    async def story(db):
        changes = await started(db)

        await db.executescript(
            "CREATE INDEX i ON job (state); ALTER TABLE job ADD COLUMN more; ALTER TABLE job RENAME id TO number;"
            "INSERT INTO job (number) VALUES (1); ALTER TABLE job RENAME number TO id; ALTER TABLE job DROP more;"
            "CREATE TABLE other (a); CREATE TRIGGER g AFTER INSERT ON other BEGIN DELETE FROM job; END; ANALYZE"
        )
        await started(db, "other")
        await db.execute("INSERT INTO other VALUES (1)")

        assert await so_far(db, changes) == [("insert", 1), ("delete", 1)]

    play(story)


@pytest.mark.parametrize("after", [None, "1-000000000000"])
@pytest.mark.parametrize("columns", ["seq, note", "seq INTEGER PRIMARY KEY, tag, name, operation, key"])
def test_user_table_named_like_the_log_is_left_alone(play, columns, after):
    async def story(db):
        await db.executescript(f"CREATE TABLE Schema_Change ({columns}); INSERT INTO schema_change (seq) VALUES (1)")
        schema = await db.read("SELECT sql FROM sqlite_schema")

        with pytest.raises(dbaccessor.Refused, match="your table Schema_Change: rename yours"):
            await anext(db.watch("job", after=after))

        assert await db.read("SELECT sql FROM sqlite_schema") == schema
        assert list(await db.read("SELECT seq FROM schema_change")) == [(1,)]
        await db.execute("ALTER TABLE schema_change RENAME TO mine")
        assert await so_far(db, await started(db)) == []

    play(story)


def test_user_trigger_named_like_ours_is_left_alone(play):
    async def story(db):
        await db.execute("CREATE TRIGGER schema_change_insert_job AFTER INSERT ON job BEGIN SELECT 1; END")

        with pytest.raises(dbaccessor.Refused, match="your trigger schema_change_insert_job"):
            await started(db)

    play(story)


async def watch_as_released(db):
    """Create the log and triggers as version 0.3.0 does, and return the first position."""

    def log(what, row, condition="true"):
        value = f'{row}."id"'
        pair = f"typeof({value}) = 'blob', iif(typeof({value}) = 'blob', hex({value}), {value})"
        entry = f"SELECT 'job', '{what}', json_array({pair}) WHERE {condition}"
        return f"INSERT INTO schema_change (name, operation, key) {entry};"

    same = 'old."id" IS new."id"'
    update = log("update", "new", same) + log("delete", "old", f"NOT ({same})") + log("insert", "new", f"NOT ({same})")
    await db.executescript(
        "DROP TABLE job; CREATE TABLE job (id PRIMARY KEY, state); CREATE TABLE IF NOT EXISTS schema_change"
        " (seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT (hex(randomblob(6))), name TEXT NOT NULL,"
        " operation TEXT NOT NULL, key TEXT); INSERT INTO schema_change (name, operation) VALUES ('job', 'began')"
    )
    for what, body in (("insert", log("insert", "new")), ("update", update), ("delete", log("delete", "old"))):
        await db.execute(f'CREATE TRIGGER "schema_change_{what}_job" AFTER {what} ON "job" BEGIN {body} END')
    return await db.scalar("SELECT seq || '-' || tag FROM schema_change")


def test_watch_from_0_3_0_continues_and_gets_new_triggers(play):
    async def story(db):
        changes = db.watch("job", after=await watch_as_released(db))
        await db.execute("INSERT INTO job (id) VALUES (1), (x'00')")
        assert [change.key for change in await take(changes, 2)] == [(1,), (b"\0",)]

        await db.execute("INSERT INTO job (id) VALUES (?)", [0.1 + 0.2])

        assert await so_far(db, changes) == [("insert", 0.1 + 0.2)]

    play(story)


@pytest.mark.parametrize(
    "script",
    [
        *(f"INSERT INTO job (id) VALUES ({key})" for key in ("0.1 + 0.2", "9e999")),
        f"{trigger('SELECT RAISE(IGNORE)')}; INSERT INTO job (id) VALUES (1)",
    ],
)
def test_unreliable_entries_from_0_3_0_triggers_raise_changes_missed(play, script):
    async def story(db):
        changes = db.watch("job", after=await watch_as_released(db))

        await db.executescript(script)

        with pytest.raises(dbaccessor.ChangesMissed):
            await anext(changes)

    play(story)


def random_step(draw):
    key, other = draw.randrange(1, 7), draw.randrange(1, 7)
    if draw.random() < 0.85:
        return draw.choice(
            [
                f"INSERT OR IGNORE INTO job VALUES ({key}, 0), ({other}, 0)",
                f"INSERT INTO job VALUES ({key}, 0) ON CONFLICT DO UPDATE SET state = state + 1",
                f"UPDATE OR IGNORE job SET id = {other} WHERE id = {key}",
                f"UPDATE job SET state = state + 1 WHERE id > {key}",
                f"DELETE FROM job WHERE id IN ({key}, {other})",
                "SAVEPOINT s; DELETE FROM job WHERE id > 0; ROLLBACK TO s",
            ]
        )
    bodies = ["", "SELECT RAISE(IGNORE)", f"DELETE FROM job WHERE id = {key}"]
    bodies += [f"INSERT INTO job SELECT {key}, 0 WHERE {key} NOT IN (SELECT id FROM job)"]
    bodies += [f"UPDATE job SET state = state + 1 WHERE id = {key}"]
    name, event, body = f"g{other % 3}", draw.choice(changelog.OPERATIONS), draw.choice(bodies)
    when = f"{'old' if event == 'delete' else 'new'}.id > 0"
    create = f"CREATE TRIGGER {name} AFTER {event} ON job WHEN {when} BEGIN {body}; END" if body else ""
    return f"DROP TRIGGER IF EXISTS {name}; {create}"


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 30))])
def test_a_cache_that_follows_a_watch_equals_the_table_unless_changes_missed_is_raised(play, seed):
    draw = random.Random(seed)

    async def story(db):
        async def keys():
            return {key for (key,) in await db.read("SELECT id FROM job WHERE id > 0")}

        changes, cache, followed = await started(db), set(), 0
        for _ in range(30):
            await db.executescript(";".join(random_step(draw) for _ in range(3)))
            if draw.random() < 0.05:
                await rebuild(db, "id % 2")
            seen = None
            with contextlib.suppress(dbaccessor.ChangesMissed):
                seen = await so_far(db, changes)
            await db.execute("DELETE FROM job WHERE id = -1")
            if seen is None:
                changes, cache = await started(db), await keys()
                continue
            for operation, key in seen:
                assert (key in cache) == (operation != "insert"), seen
                (cache.discard if operation == "delete" else cache.add)(key)
            assert cache == await keys()
            assert (await anext(changes)).key == (-1,)
            followed += 1
        assert followed >= 10

    play(story)


@pytest.mark.long
def test_a_watch_may_be_100_000_changes_behind(play):
    numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?)"

    async def story(db):
        position = await db.watch("job").start()

        await db.execute(f"{numbers} INSERT INTO job SELECT i, 0 FROM n", [100_000], deadline_seconds=50)
        assert (await anext(db.watch("job", after=position))).key == (1,)
        await db.execute("INSERT INTO job VALUES (0, 0)")
        with pytest.raises(dbaccessor.ChangesMissed):
            await anext(db.watch("job", after=position))

    play(story)
