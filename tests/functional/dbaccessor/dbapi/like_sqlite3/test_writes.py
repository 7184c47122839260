"""The rows that `executemany` and dumps leave, and the counts and rowids of writes."""

import contextlib
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import pytest

from dbaccessor import dbapi
from samples.sqlite3_stories import INSERT, TABLE, outcome


@pytest.mark.parametrize(
    "sql",
    [
        *(f"INSERT {how} INTO t (name) VALUES (?)" for how in ("", "OR FAIL", "OR IGNORE", "OR REPLACE")),
        "INSERT INTO t (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET name = name || '+' -- comment",
        "INSERT INTO t (name) VALUES (? || (SELECT count(*) FROM t))",
    ],
)
def test_executemany_leaves_the_rows_that_sqlite3_leaves(same, sql):
    def story(db):
        def rows():
            yield from [("x",), ("y",)] * 3
            yield db.execute("SELECT count(*) FROM t").fetchone()
            yield from [(f"z{n}",) for n in range(5)]
            raise LookupError

        db.execute(TABLE)
        yield outcome(db.executemany, sql, [(n,) for n in (1, 2, 3, 4, 2, 5)])
        yield outcome(db.executemany, sql, [(name,) for name in "abcde"])  # No error, so the batch stands.
        with contextlib.suppress(LookupError, sqlite3.IntegrityError):
            db.executemany(sql, rows())
        yield db.execute("SELECT * FROM t ORDER BY id").fetchall()

    same(story, isolation_level="")


def test_executemany_consumes_no_iterator_row_after_a_failing_one(same):
    def story(db):
        db.execute(TABLE)
        rows = ((n,) for n in (1, 2, 1, 3, 4, 3, 5, 6))
        for _ in range(3):
            yield outcome(db.executemany, INSERT, rows)
        yield db.execute("SELECT * FROM t ORDER BY id").fetchall()

    same(story, isolation_level="")


def test_executemany_never_raises_its_error_inside_its_iterator(same):
    def story(db):
        def rows():
            for name in "aab":
                with contextlib.suppress(sqlite3.IntegrityError):
                    db.execute(INSERT, ("parent",))
                yield (name,)

        db.execute(TABLE)
        yield outcome(db.executemany, INSERT, rows())

    same(story, isolation_level="")


def test_executemany_sends_many_rows_in_one_statement(db, sent):
    cursor = db.executemany("INSERT INTO t VALUES (:id, :name)", [{"name": f"n{n}", "id": n} for n in range(1001)])

    assert (cursor.rowcount, len(sent) < 20) == (1001, True)
    assert db.execute("SELECT count(*) FROM t WHERE name = 'n' || id").scalar() == 1001
    with pytest.raises(dbapi.IntegrityError):
        db.executemany("INSERT OR ROLLBACK INTO t (name) VALUES (?)", [("a",)] * 9)


@pytest.mark.parametrize(
    ("schema", "verb", "rows"),
    [
        ("CREATE TABLE n (id PRIMARY KEY, up REFERENCES N)", "INSERT", [(1, None), (2, 3), (3, 1), (4, 1)]),
        (
            "CREATE TABLE p (id PRIMARY KEY); CREATE TABLE n (id PRIMARY KEY, up REFERENCES p)",
            "REPLACE",
            [(1, None), (2, 9), (2, None), (4, None)],
        ),
        (
            (
                "CREATE TABLE p (id PRIMARY KEY); CREATE TABLE n (id, up REFERENCES p);"
                " CREATE TRIGGER g AFTER INSERT ON n BEGIN INSERT INTO p VALUES (new.id); END"
            ),
            "INSERT",
            [(1, None), (2, 3), (3, 1), (4, 1)],
        ),
    ],
    ids=["own parent", "replace", "trigger"],
)
def test_a_later_row_of_executemany_does_not_hide_a_missing_parent(same, schema, verb, rows):
    def story(db):
        db.executescript(f"PRAGMA foreign_keys = ON; {schema}")
        with pytest.raises(sqlite3.IntegrityError):
            db.executemany(f"{verb} INTO n VALUES (?, ?)", rows)
        return db.execute("SELECT id FROM n").fetchall()

    same(story)


def test_a_dump_loads_without_the_samples_of_analyze(db):
    db.executescript(
        "BEGIN; ANALYZE sqlite_schema; INSERT INTO sqlite_stat1 VALUES('t','sqlite_autoindex_t_1','9 1');"
        "INSERT INTO sqlite_stat4 VALUES('t','sqlite_autoindex_t_1','1 1','0 0','0 0',X'030f0961'); COMMIT;"
    )

    assert db.execute("SELECT stat FROM sqlite_stat1").scalar() == "9 1"


def test_virtual_table_that_does_not_match_its_storage_is_not_a_retryable_error(db):
    db.executescript("CREATE VIRTUAL TABLE f USING fts5 (a); INSERT INTO f VALUES ('word'); DELETE FROM f_content")

    with pytest.raises(dbapi.OperationalError, match="so rebuild it") as raised:
        db.execute("SELECT a FROM f WHERE f MATCH 'word'").fetchall()
    assert not isinstance(raised.value, dbapi.Unavailable)


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_single_round_trip_write_counts_its_rows_despite_a_full_text_index(db, monkeypatch, module):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 60)
    db.executescript(
        f"CREATE VIRTUAL TABLE words USING {module}(name);"
        "CREATE TRIGGER indexing AFTER INSERT ON t BEGIN INSERT INTO words VALUES (new.name); END"
    )
    try:
        cursor = db.execute("INSERT INTO t VALUES (5, 'a'), (6, 'b'), (7, 'c')")

        assert (cursor.rowcount, cursor.lastrowid) == (3, 7)
        assert db.execute("DELETE FROM words WHERE name < 'c'").rowcount == 2
    finally:
        db.execute("DROP TABLE words")


def test_rowids_and_counts_are_never_those_of_another_connection(db, connect):
    db.execute("INSERT INTO t VALUES (5, 'a') ON CONFLICT DO UPDATE SET id = id")
    connect(autocommit=True).execute("INSERT INTO t VALUES (8, 'b'), (9, 'c')")

    assert db.execute("SELECT total_changes()").scalar() == 1
    with db.transaction():
        assert db.execute("SELECT last_insert_rowid()").scalar() == 5
        db.execute("INSERT INTO t VALUES (6, 'd') ON CONFLICT DO UPDATE SET id = id")
        assert db.execute("SELECT last_insert_rowid(), total_changes()").fetchall() == [(6, 2)]


def test_every_spelling_of_a_counter_reads_the_connections_own(db, connect):
    db.execute("INSERT INTO t VALUES (5, 'a')")
    connect(autocommit=True).execute("INSERT INTO t VALUES (8, 'b'), (9, 'c')")
    spellings = ('"{}"()', "[{}] ( )", "`{}`()", "{}/**/()", "{}(-- c\n)", "{}(*)", "{}(ALL)")

    for counter, value in (("changes", 1), ("total_changes", 1), ("last_insert_rowid", 5)):
        for call in (spelling.format(counter) for spelling in spellings):
            cursor = db.execute(f"SELECT {call}")
            assert (cursor.description[0][0], cursor.scalar()) == (call, value)


@pytest.mark.parametrize("level", [None, ""])
def test_last_insert_rowid_follows_the_rows_of_its_own_statement(same, level):
    def story(db):
        db.executescript("CREATE TABLE n (id INTEGER PRIMARY KEY, previous); INSERT INTO n VALUES (5, NULL)")
        db.execute("INSERT INTO n (previous) VALUES (last_insert_rowid()), (last_insert_rowid())")
        db.execute("INSERT INTO n (previous) SELECT last_insert_rowid() FROM (VALUES (1), (2))")
        cursor = db.execute("INSERT INTO n DEFAULT VALUES RETURNING last_insert_rowid()")
        yield cursor.fetchall(), cursor.description
        yield db.execute("SELECT * FROM n").fetchall()

    same(story, isolation_level=level)


def test_a_counter_that_the_client_cannot_know_is_refused(db):
    db.execute("INSERT INTO t VALUES (5, 'a')")
    with pytest.raises(dbapi.NotSupportedError, match="CREATE TABLE AS"):
        db.execute("CREATE TABLE u AS SELECT last_insert_rowid()")

    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT INTO t VALUES (5, 'b')")
    with pytest.raises(dbapi.NotSupportedError, match="the last write failed"):
        db.execute("SELECT changes()")
    assert db.execute("SELECT last_insert_rowid()").scalar() == 5

    with db.transaction():
        with pytest.raises(dbapi.IntegrityError):
            db.execute("INSERT OR FAIL INTO t VALUES (6, 'c'), (5, 'd')")
        with pytest.raises(dbapi.NotSupportedError, match="the last insert failed"):
            db.execute("SELECT last_insert_rowid()")
    db.execute("INSERT INTO t VALUES (7, 'e')")
    assert db.execute("SELECT last_insert_rowid(), changes()").fetchall() == [(7, 1)]


def test_last_insert_rowid_outlasts_an_insert_without_rowid(same):
    def story(db):
        db.executescript(f"{TABLE}; CREATE TABLE tag (name PRIMARY KEY, t) WITHOUT ROWID")
        for rowid in (41, 0):
            db.execute("INSERT INTO t (id) VALUES (?)", [rowid])
            for name in "ab":
                db.commit()
                db.execute("INSERT INTO tag VALUES (?, last_insert_rowid())", [f"{name}{rowid}"])
        return db.execute("SELECT * FROM tag").fetchall()

    same(story)


def test_lastrowid_is_never_that_of_another_thread(db):
    class Overtaken(dbapi.Cursor):
        def _set_result(self, result):
            with ThreadPoolExecutor(1) as thread:
                thread.submit(db.execute, "INSERT INTO t VALUES (9, 'b')").result()

    assert db.cursor(Overtaken).execute("INSERT INTO t VALUES (5, 'a')").lastrowid == 5


def dump_like_the_shell(local):
    """Yield what `sqlite3 FILE .dump` prints, in the form of SQLite 3.50."""
    yield "/* WARNING: … */\nPRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nPRAGMA writable_schema=ON;"
    for name, sql, literal in local.execute("SELECT name, sql, quote(sql) FROM sqlite_schema WHERE type = 'table'"):
        if "VIRTUAL" in sql:
            columns = "type,name,tbl_name,rootpage,sql"
            yield f"INSERT INTO sqlite_schema({columns})VALUES('table','{name}','{name}',0,{literal});"
            continue
        yield sql.replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS") + ";"
        for row in local.execute(f"SELECT * FROM {name}").fetchall():
            values = (local.execute("SELECT quote(?)", (value,)).fetchone()[0] for value in row)
            yield f"INSERT INTO {name} VALUES({','.join(values)});"
    yield r"INSERT INTO plain VALUES(unistr('it''s\\\u000d\u000a'));"
    yield "PRAGMA writable_schema=OFF;\nCOMMIT;"


@pytest.mark.parametrize("order", ["SELECT 1", "VACUUM"])
def test_a_dump_with_virtual_tables_loads(connect, order):
    db = connect(autocommit=True)
    with contextlib.closing(sqlite3.connect(":memory:")) as local:
        local.executescript(
            "CREATE TABLE plain (a); CREATE TABLE gone (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE gone;"
            "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('green tea'), ('black tea');"
            f"CREATE VIRTUAL TABLE r USING rtree(id, low, high); INSERT INTO r VALUES (7, 1, 2); {order}"
        )
        db.executescript("\n".join(dump_like_the_shell(local)))

    db.executescript("INSERT INTO f VALUES ('green pea'); INSERT INTO f (f) VALUES ('integrity-check')")
    assert db.execute("SELECT rowid FROM f('green') UNION SELECT id FROM r").fetchall() == [(1,), (3,), (7,)]
    assert db.execute("SELECT a FROM plain").scalar() == "it's\\\r\n"
    db.executescript("DROP TABLE f; DROP TABLE r")
