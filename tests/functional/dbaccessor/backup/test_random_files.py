"""Seeded files with unusual schemas and values are the same after an import into a running cluster and an export."""

import contextlib
import os
import random

import pytest

import dbaccessor
from clusters import served_members
from dbaccessor.backup import loading
from dbaccessor.cli import entry_point
from dbaccessor.sql.tokens import quoted
from system import engine_sqlite3

ADDRESS = f"127.81.{os.getpid() % 250}.4"

NAMES = ("t", "Mixed Case", 'quo"te', "select", "é;--", "rowid", "x'y")
TYPES = ("", "INTEGER", "TEXT COLLATE NOCASE", "REAL", "BLOB", "DECIMAL(5, 2)", "DATETIME", "BOOLEAN")
VALUES = (
    *("NULL", "0", "-1", "1 << 62", "-9223372036854775808", "1.0", "0.1 + 0.2", "-0.0", "9e999", "5e-324"),
    *("''", "'007'", "'it''s'", "'é😀'", "'a' || char(0) || 'b'", "CAST(x'ff80' AS TEXT)", "'2026-01-01'"),
    *("x''", "x'00'", "zeroblob(9000)", "printf('%.5000c', 'x')"),
)
# Each of these is applied to some tables. {t} is the table, and {n} its number.
FEATURES = (
    "CREATE INDEX plain{n} ON {t} (c1 DESC, c0)",
    (
        "CREATE UNIQUE INDEX respelled{n} ON {t} (c0, c1); PRAGMA writable_schema = ON;"
        " UPDATE sqlite_schema SET tbl_name = upper(tbl_name) WHERE name = 'respelled{n}';"
        " PRAGMA writable_schema = RESET"
    ),
    "CREATE INDEX computed{n} ON {t} (typeof(c1)) WHERE c0 > 3",
    "CREATE VIEW view{n} AS SELECT c1 FROM {t}",
    "CREATE TRIGGER guard{n} BEFORE INSERT ON {t} BEGIN SELECT RAISE(ABORT, 'fired'); END",
    "ALTER TABLE {t} ADD COLUMN added DEFAULT 'late'",
    "ALTER TABLE {t} ADD COLUMN computed AS (typeof(c1))",
    "DELETE FROM {t} WHERE c0 % 3 = 0",
    # The values no longer have their column's affinity.
    (
        "CREATE TABLE retyped{n} (a TEXT); INSERT INTO retyped{n} VALUES ('007'); PRAGMA writable_schema = ON;"
        " UPDATE sqlite_schema SET sql = replace(sql, 'TEXT', 'INT') WHERE name = 'retyped{n}';"
        " PRAGMA writable_schema = RESET"
    ),
    (
        "CREATE TABLE expired{n} (until CHECK (until > CURRENT_DATE)); PRAGMA ignore_check_constraints = ON;"
        " INSERT INTO expired{n} VALUES ('2001-01-01')"
    ),
    (
        "CREATE TABLE orphan{n} (parent REFERENCES missing, id DEFAULT (no_such_function()));"
        " INSERT INTO orphan{n} VALUES (1, 2)"
    ),
    "CREATE VIRTUAL TABLE words{n} USING fts5(a); INSERT INTO words{n} SELECT 'word' || c0 FROM {t}",
    "CREATE VIRTUAL TABLE boxes{n} USING rtree(id, low, high); INSERT INTO boxes{n} SELECT c0, 0, c0 FROM {t}",
)


def generate(choose):
    """Yield the scripts that create a random database."""
    yield f"PRAGMA page_size = {choose.choice((512, 4096, 65536))}; PRAGMA auto_vacuum = {choose.randrange(3)}"
    yield f"PRAGMA synchronous = OFF; PRAGMA journal_mode = {choose.choice(('DELETE', 'WAL'))}"
    yield f"PRAGMA user_version = {choose.randrange(-9, 9)}; PRAGMA application_id = {choose.randrange(9)}"
    for number, name in enumerate(choose.sample(NAMES, choose.randint(1, 4))):
        width = choose.choice((1, 2, 5, 1990))
        key, options = choose.choice(
            [("", ""), ("UNIQUE", ""), ("INTEGER PRIMARY KEY AUTOINCREMENT", ""), ("PRIMARY KEY DESC", "WITHOUT ROWID")]
        )
        columns = ", ".join(f"c{n + 1} {choose.choice(TYPES)}" for n in range(width))
        yield f"CREATE TABLE {quoted(name)} (c0 {key}, {columns}) {options}"
        for row in choose.sample(range(1, 1000), choose.choice((0, 1) if width > 5 else (0, 1, 60))):
            yield f"INSERT INTO {quoted(name)} VALUES ({row}, {', '.join(choose.choices(VALUES, k=width))})"
        for feature in choose.sample(FEATURES, 5):
            yield feature.format(t=quoted(name), n=number)
    if choose.random() < 0.5:
        yield "ANALYZE"


def read_everything(file):
    with contextlib.closing(engine_sqlite3.load().connect(file)) as database:
        query = "SELECT type, name, lower(tbl_name), sql FROM sqlite_schema ORDER BY name"
        entries = database.execute(query).fetchall()
        content = {
            "": (entries, database.execute("SELECT * FROM pragma_user_version, pragma_application_id").fetchall())
        }
        database.text_factory = lambda data: ("text", data)
        for kind, name, _, sql in entries:
            if kind == "table":
                rowid = "" if "WITHOUT ROWID" in sql.upper() else "_rowid_, "
                content[name] = repr(database.execute(f"SELECT {rowid}* FROM {quoted(name)} NOT INDEXED").fetchall())
        database.execute("PRAGMA ignore_check_constraints = ON")
        content["problems"] = sorted(database.execute("PRAGMA integrity_check").fetchall())
    return content


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seeds", [range(6), pytest.param(range(6, 70), marks=pytest.mark.long)], ids=["few", "many"])
def test_export_equals_the_imported_file(tmp_path, monkeypatch, seeds):
    monkeypatch.setattr(loading, "STEP_PAGES", 20)
    directory = tmp_path / "data"

    with served_members.ready_member(directory, ADDRESS):
        for seed in seeds:
            source, exported = tmp_path / f"{seed}.sqlite", tmp_path / f"{seed}.exported"
            with contextlib.closing(engine_sqlite3.load().connect(source)) as database:
                for script in generate(random.Random(seed)):
                    database.executescript(script)
            name = f"file-{seed // 2}"  # Every second file replaces the one before it.
            options = ["--replace"] if seed % 2 else []

            assert entry_point.main(["import", str(directory), str(source), "--database", name, *options]) == 0
            assert entry_point.main(["export", str(directory), str(exported), "--database", name]) == 0

            assert read_everything(exported) == read_everything(source), f"seed {seed}"
            with contextlib.closing(dbaccessor.connect(directory, database=name)) as program, program:
                program.execute("CREATE TABLE afterwards AS SELECT zeroblob(20000)")
