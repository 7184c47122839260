"""In the engine's SQLite, REPLACE fires the delete triggers of a watch, and otherwise behaves as usual."""

import contextlib
import random
import sqlite3

import pytest

from dbaccessor.client.aio import changelog
from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.guard import Guard

KEYS = ("k INTEGER PRIMARY KEY", "k INTEGER PRIMARY KEY ON CONFLICT REPLACE", "k INT PRIMARY KEY", "k TEXT PRIMARY KEY")
COLUMNS_A = ("a", "a INT UNIQUE", "a TEXT UNIQUE ON CONFLICT REPLACE", "a NOT NULL DEFAULT 1 UNIQUE")
COLUMNS_B = ("b", "b UNIQUE", "b REFERENCES t ON DELETE CASCADE", "b UNIQUE REFERENCES t ON DELETE SET NULL")
ADDITIONS = (
    "CREATE UNIQUE INDEX by_case ON t (CASE WHEN a = '1' THEN b END)",
    "CREATE UNIQUE INDEX by_half ON t (k / 2, a) WHERE b > 1",
    "CREATE UNIQUE INDEX by_twice ON t (twice)",
    "CREATE TRIGGER gone AFTER DELETE ON t BEGIN INSERT INTO note VALUES (old.k); END",
    "CREATE TRIGGER saved BEFORE DELETE ON t WHEN old.a = 2 BEGIN SELECT RAISE(IGNORE); END",
    "CREATE TRIGGER moved BEFORE INSERT ON t BEGIN UPDATE t SET a = new.a WHERE k = 3; END",
    "CREATE TRIGGER copied AFTER INSERT ON t WHEN new.k = 2 BEGIN REPLACE INTO t (k, a) VALUES (5, new.b); END",
    "PRAGMA foreign_keys = ON",
    "PRAGMA foreign_keys = ON",
)
WRITES = (
    "REPLACE INTO t (k, a, b) VALUES ({k}, {a}, {b})",
    "REPLACE INTO t (k, a, b) VALUES ({k}, {a}, NULL), ({k} + 1, {b}, {a}) RETURNING k",
    "REPLACE INTO t (k, a, b) SELECT k + 1, {a}, b FROM t WHERE k < {k}",
    "INSERT INTO t (k, a, b) VALUES ({k}, {a}, {b})",
    "INSERT OR REPLACE INTO t (k, a, b) VALUES ({k}, {a}, {b}) ON CONFLICT (k) DO UPDATE SET b = NULL",
    "UPDATE OR REPLACE t SET a = {a}, b = {b} WHERE k = {k}",
    "UPDATE OR REPLACE t SET a = a, b = {b} WHERE k = {k}",
    "UPDATE OR REPLACE t SET k = {k} WHERE a = {a}",
    "UPDATE t SET a = {a} WHERE k = {k}",
    "DELETE FROM t WHERE k = {k}",
)


@contextlib.contextmanager
def engine():
    """Yield a function that runs statements on an empty database, and returns the rows of the last one."""
    guard = Guard()
    guard.allows_all = True
    with contextlib.closing(library.connect(":memory:", 0, guard)) as connection:
        yield lambda *statements: [list(connection.query(sql)) for sql in statements][-1]


def watch(run):
    table = changelog.Table.parse("t", run(changelog.COLUMNS.replace(":table", "'t'")))
    run(changelog.CREATE, *changelog.renewal(table, changelog.Triggers.BROKEN))


def outcome(run, sql):
    try:
        result = run(sql), run("SELECT changes(), last_insert_rowid()")
    except sqlite3.Error as error:
        result = str(error)
    return result, run("SELECT * FROM t ORDER BY k"), run("SELECT * FROM note")


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_the_log_follows_the_table_and_the_patch_changes_no_result(seed):
    draw = random.Random(seed)
    deletions = 0
    for _ in range(60):
        columns = f"twice AS (2 * a), {draw.choice(COLUMNS_A)}, {draw.choice(KEYS)}, {draw.choice(COLUMNS_B)}"
        schema = [f"CREATE TABLE t ({columns}) {draw.choice(('', '', 'WITHOUT ROWID'))}", "CREATE TABLE note (k)"]
        schema += draw.sample(ADDITIONS, draw.randrange(5))
        with engine() as run, engine() as run_unpatched:
            run(*schema)
            run_unpatched(*schema)
            watch(run)
            watch(run_unpatched)
            run_unpatched(f"DROP INDEX {changelog.mark('t')}")  # SQLite no longer recognizes the triggers.
            cache, history = set(), [*schema]
            for _ in range(30):
                a, b = draw.choices(("NULL", 1, 2, 3, 4), k=2)
                history.append(sql := draw.choice(WRITES).format(k=draw.randrange(1, 6), a=a, b=b))

                assert outcome(run, sql) == outcome(run_unpatched, sql), ";\n".join(history)

                entries = run("SELECT operation, key FROM schema_change ORDER BY seq")
                keys = set(run("SELECT k FROM t"))
                if any(operation == changelog.DOUBT for operation, _ in entries):
                    cache, entries = keys, []
                for operation, key in entries:
                    (cache.remove if operation == "delete" else cache.add)(changelog.decode(key))
                    deletions += operation == "delete" and "DELETE" not in sql
                assert cache == keys, ";\n".join(history)
                run("DELETE FROM schema_change")
            assert run("PRAGMA integrity_check") == run_unpatched("PRAGMA integrity_check"), ";\n".join(history)
    assert deletions > 100


@pytest.mark.parametrize("has_watch", [False, True])
def test_a_trigger_that_only_has_the_name_of_a_watchs_does_not_fire(has_watch):
    with engine() as run:
        run("CREATE TABLE t (k PRIMARY KEY, a UNIQUE)", "CREATE TABLE note (k)")
        if has_watch:
            watch(run)
            run("DROP TRIGGER schema_change_delete_t")
        else:
            run("CREATE TABLE schema_change (k)")
        target = "note" if has_watch else "schema_change"
        run(f"CREATE TRIGGER schema_change_delete_t AFTER DELETE ON t BEGIN INSERT INTO {target} VALUES (1); END")

        run("REPLACE INTO t VALUES (1, 'a'), (2, 'a')")

        assert run(f"SELECT * FROM {target}") == []


def test_a_trigger_on_the_log_cannot_get_a_duplicate_into_a_unique_index():
    with engine() as run:
        run("CREATE TABLE t (k PRIMARY KEY, a UNIQUE)", "INSERT INTO t VALUES (1, 'a')")
        watch(run)
        run("CREATE TRIGGER g AFTER INSERT ON schema_change BEGIN INSERT INTO t VALUES (9, 'a'); END")

        with pytest.raises(sqlite3.Error, match="UNIQUE.*t.a"):
            run("REPLACE INTO t VALUES (2, 'a')")

        assert run("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize(
    ("definition", "doubts"),
    [
        ("(k INTEGER PRIMARY KEY, a); CREATE INDEX i ON t (a)", 0),
        ("(k PRIMARY KEY, a) WITHOUT ROWID", 0),
        ("(k, a)", 0),
        ("(k INTEGER PRIMARY KEY, a UNIQUE)", 2),
        ("(k INTEGER PRIMARY KEY, a); create unique index i ON T (-a)", 2),
        ("(k PRIMARY KEY, a)", 2),
        ("(k, a, PRIMARY KEY (k COLLATE NOCASE)) WITHOUT ROWID", 2),
    ],
)
def test_a_stock_sqlite_logs_a_doubt_wherever_replace_can_delete_another_key(definition, doubts):
    with contextlib.closing(sqlite3.connect(":memory:")) as stock:
        stock.executescript(f"CREATE TABLE t {definition}")
        watch(lambda *statements: [stock.execute(sql).fetchall() for sql in statements][-1])

        stock.executescript("INSERT INTO t VALUES (1, 1); UPDATE t SET a = 2; DELETE FROM t")

        count = stock.execute("SELECT count(*) FROM schema_change WHERE operation = ?", [changelog.REPLACE_DOUBT])
        assert count.fetchone() == (doubts,)
