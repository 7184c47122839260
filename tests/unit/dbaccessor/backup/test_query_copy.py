"""A copy that is made with queries has the same content as its source, or is refused."""

import random
import sqlite3
from contextlib import closing

import pytest

from dbaccessor.backup import query_copy
from dbaccessor.client.local_reads.queries import decode_text

TABLES = {
    "plain": "(a, b)",
    "counted": "(id INTEGER PRIMARY KEY AUTOINCREMENT, a TEXT, b REAL, c AS (a || 1) STORED, d AS (b))",
    "shadowed": "(rowid DEFAULT 'same', a UNIQUE ON CONFLICT IGNORE, b)",
    "keyed": "(a COLLATE NOCASE, b, PRIMARY KEY (a, b)) WITHOUT ROWID",
    "other collation": "(a COLLATE NOCASE, b, PRIMARY KEY (a COLLATE BINARY DESC, b)) WITHOUT ROWID",
    "strict": "(a ANY, b ANY) STRICT",
}
VALUES = ["NULL", "1", "1.0", "-9e999", "'1'", "'a'", "'A'", "x'61'", "x''", "char(97, 0, 98)", "CAST(x'ff' AS TEXT)"]


def copy(source, path):
    source.text_factory = decode_text
    query_copy.write(lambda sql, values: source.execute(sql, values).fetchall(), path, lambda _: None, lambda: None)
    return closing(sqlite3.connect(path))


def content(database):
    database.text_factory = decode_text
    schema = sorted(database.execute("SELECT name, type, tbl_name, sql FROM sqlite_schema"))
    result = {"": (schema, database.execute("SELECT * FROM pragma_user_version, pragma_encoding").fetchall())}
    for name, kind, _, sql in schema:
        if kind in ("table", "view") and name != "sqlite_stat4":  # Members have no such samples.
            columns = "*" if kind == "view" or "WITHOUT ROWID" in sql else "oid, *"
            rows = database.execute(f'SELECT {columns} FROM "{name}"')
            result[name] = [[(type(value), value) for value in row] for row in rows]
    return result


@pytest.mark.parametrize("seed", range(5))
def test_random_rows_are_copied_exactly(tmp_path, seed, monkeypatch):
    monkeypatch.setattr(query_copy, "_MAX_BATCH_ROWS", seed + 1)
    generator = random.Random(seed)
    with closing(sqlite3.connect(":memory:")) as source:
        for name, definition in TABLES.items():
            source.execute(f'CREATE TABLE "{name}" {definition}')
            for _ in range(60):
                source.execute(
                    f'INSERT OR IGNORE INTO "{name}" (a, b) VALUES ({", ".join(generator.sample(VALUES, 2))})'
                )
            source.execute(f'DELETE FROM "{name}" WHERE b = {generator.choice(VALUES)}')
        source.executescript(
            "DELETE FROM counted WHERE id > 50; UPDATE plain SET rowid = -rowid WHERE rowid % 2;"
            " PRAGMA user_version = -7;"
            " CREATE INDEX i ON plain (length(a)) WHERE b > 0; CREATE VIEW v AS SELECT count(*) FROM plain; ANALYZE;"
            " CREATE VIRTUAL TABLE texts USING fts5 (body); INSERT INTO texts VALUES ('green tea');"
            " CREATE TRIGGER r AFTER INSERT ON plain BEGIN DELETE FROM keyed; END"
        )

        with copy(source, tmp_path / "copy") as target:
            assert content(target) == content(source)
            assert target.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            assert target.execute("SELECT body FROM texts WHERE texts MATCH 'tea'").fetchall() == [("green tea",)]


def test_the_encoding_and_rows_that_violate_constraints_are_kept(tmp_path):
    with closing(sqlite3.connect(":memory:")) as source:
        source.executescript(
            "PRAGMA encoding = 'UTF-16be'; PRAGMA ignore_check_constraints = ON;"
            " CREATE TABLE t (a CHECK (a = 1) REFERENCES missing); INSERT INTO t VALUES ('é表')"
        )

        with copy(source, tmp_path / "copy") as target:
            assert content(target) == content(source)


@pytest.mark.parametrize(
    "script",
    [
        "CREATE TABLE t (rowid, oid, _rowid_)",
        (
            "CREATE TABLE t (a BLOB); INSERT INTO t VALUES (1); PRAGMA writable_schema = ON;"
            " UPDATE sqlite_schema SET sql = 'CREATE TABLE t (a TEXT)'"
        ),
        (
            "CREATE TABLE t (a, b AS (a + 1) STORED); INSERT INTO t VALUES (1); PRAGMA writable_schema = ON;"
            " UPDATE sqlite_schema SET sql = replace(sql, '+ 1', '+ 2')"
        ),
    ],
    ids=["hidden rowid", "changed affinity", "stored column that is computed differently"],
)
def test_a_table_that_would_differ_is_refused(tmp_path, script):
    with closing(sqlite3.connect(":memory:")) as source:
        source.executescript(script)

        with pytest.raises(query_copy.CannotCopy, match="table t"):
            copy(source, tmp_path / "copy")


def test_source_is_released_before_the_indexes_are_built(tmp_path):
    steps = []
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as source:
        source.executescript(
            "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a); CREATE INDEX i ON t (a);"
            " INSERT INTO t (a) VALUES (1), (2); ANALYZE"
        )

        def release():
            source.close()  # Any later query raises.
            steps.append("released")

        query_copy.write(lambda *query: source.execute(*query).fetchall(), tmp_path / "copy", steps.append, release)

    assert steps[-2:] == ["released", "building the indexes"]
    with closing(sqlite3.connect(tmp_path / "copy")) as target:
        assert target.execute("SELECT idx, stat FROM sqlite_stat1").fetchall() == [("i", "2 1")]
