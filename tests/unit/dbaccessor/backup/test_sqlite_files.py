"""Import and export: missing functions, and tables with our reserved names."""

import contextlib
import sqlite3

import pytest

from dbaccessor import errors
from dbaccessor.backup import archive, checking, sqlite_files
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.epoch import Epoch
from dbaccessor.sql import column_types
from message_facts import has_facts, with_facts
from samples import awkward_content

MANIFEST = archive.Manifest(
    made="", version="0", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


def connect(path):
    database = sqlite3.connect(path, isolation_level=None)
    database.create_function("year", 1, lambda text: int(text[:4]), deterministic=True)
    database.create_function("regexp", 2, lambda *_: True, deterministic=True)
    return contextlib.closing(database)


@pytest.fixture(
    params=[
        "CREATE TABLE t (day CHECK (day REGEXP '2'))",
        "CREATE TABLE t (day); CREATE INDEX i ON t (year(day))",
        "CREATE TABLE t (day, y NOT NULL AS (YEAR (day)))",
    ]
)
def source(request, tmp_path):
    with connect(tmp_path / "source") as database:
        database.executescript(f"{request.param}; INSERT INTO t (day) VALUES ('2026-01-02')")
    return tmp_path / "source"


def test_database_with_custom_function_is_checked_and_restored(source):
    archive.check_database("main", source)

    restored = sqlite_files.compact("main", source)

    with connect(restored) as database:
        assert database.execute("SELECT day FROM t WHERE year(day) = 2026").fetchall() == [("2026-01-02",)]
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


def test_check_database_finds_damage_despite_a_custom_function(source):
    with source.open("r+b") as file:
        file.seek(4096 + 3)
        file.write(b"\xff\xff")

    with pytest.raises(archive.BadArchive):
        archive.check_database("main", source)


def imported(folder, script):
    with connect(folder / "plain") as database:
        database.executescript(script)
    return sqlite_files.to_backup(folder / "plain", "main", MANIFEST, folder)


@pytest.mark.parametrize(
    "script",
    [
        "CREATE TABLE Schema_Incarnation (incarnation); INSERT INTO schema_incarnation VALUES ('mine')",
        "CREATE TABLE schema_patch (number, name)",
        "CREATE VIEW SCHEMA_NEEDS AS SELECT 1 AS version",
    ],
)
def test_import_refuses_a_reserved_name(tmp_path, script):
    with pytest.raises(errors.Refused, match="(?i)the name schema_.* is reserved.*different name"):
        imported(tmp_path, script)


@pytest.mark.parametrize("name", ["schema_change", "Schema_Change", "application_patch"])
def test_users_table_and_trigger_with_our_names_are_counted_and_exported(tmp_path, name):
    script = f"""CREATE TABLE {name} (script); INSERT INTO {name} VALUES ('add users'); CREATE TABLE t (a);
        CREATE TRIGGER "schema_change_insert_t" AFTER INSERT ON t BEGIN INSERT INTO {name} VALUES (1); END"""
    content = checking.unpack(imported(tmp_path, script), tmp_path)

    sqlite_files.make_plain(content.databases["main"])

    assert content.rows["main"][name] == 1
    with connect(content.databases["main"]) as exported, connect(tmp_path / "plain") as plain:
        assert list(exported.iterdump()) == list(plain.iterdump())


@pytest.mark.parametrize("columns", ["a CHECK (a > 0)", "a CHECK (a > 0), b AS (a + 1)"])
def test_import_and_restore_keep_rowids_and_drop_free_pages(tmp_path, columns):
    script = f"""PRAGMA page_size = 512; CREATE TABLE t ({columns}); INSERT INTO t (rowid, a) VALUES (7, 1);
        CREATE TABLE gone AS SELECT zeroblob(99999)"""
    unpacked = checking.unpack(imported(tmp_path, script), tmp_path).databases["main"]
    with connect(unpacked) as database:
        database.execute("DROP TABLE gone")

    with connect(sqlite_files.compact("main", unpacked)) as database:
        assert database.execute("SELECT rowid, a FROM t").fetchall() == [(7, 1)]
        assert database.execute("PRAGMA freelist_count").fetchall() == [(0,)]


@pytest.mark.parametrize(
    ("deleted", "is_full", "is_rewritten"),
    [
        ("rowid < 30", False, False),
        ("rowid < 30", True, True),
        ("rowid < 500", False, True),
        ("rowid % 3 = 0", False, True),
    ],
    ids=["dense", "at the size limit", "free pages", "gaps in all pages"],
)
def test_restore_rewrites_a_large_database_only_if_that_saves_space(
    tmp_path, monkeypatch, deleted, is_full, is_rewritten
):
    script = f"""CREATE TABLE t AS SELECT zeroblob(390) FROM json_each('{[0] * 2000}'); DELETE FROM t WHERE {deleted}"""
    size = (path := awkward_content.write(tmp_path / "main", script)).stat().st_size
    monkeypatch.setattr(sqlite_files, "_LARGE_BYTES", size)
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", size if is_full else 2 * size)

    assert (sqlite_files.compact("main", path).stat().st_size < size) == is_rewritten


def test_import_names_this_sqlite_if_it_cannot_parse_the_schema(tmp_path):
    with connect(tmp_path / "source") as database:
        database.executescript(
            "CREATE TABLE t (n); PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = sql || ' OF THE FUTURE'"
        )

    with pytest.raises(errors.Refused, match=with_facts("Python", "newer", sqlite3.sqlite_version)):
        sqlite_files.to_backup(tmp_path / "source", "main", MANIFEST, tmp_path)


def test_import_refuses_a_damaged_page(tmp_path):
    source = awkward_content.write(tmp_path / "plain", "CREATE TABLE t AS SELECT zeroblob(9000)")
    with source.open("r+b") as file:
        file.seek(awkward_content.PAGE)
        file.write(b"\xff")

    with pytest.raises(errors.Refused, match="cannot be imported.*damaged"):
        sqlite_files.to_backup(source, "main", MANIFEST, tmp_path)


def exported(backup, folder):
    path = checking.unpack(backup, folder).databases["main"]
    sqlite_files.make_plain(path)
    return connect(path)


@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16le", "UTF-16be"])
def test_names_and_types_come_back_as_they_were_imported(tmp_path, encoding):
    create = "CREATE TABLE t (pragma_id DATETIME NOT NULL, b boolean, c DECIMAL(0), d DEFAULT 'DATE(0)')"

    with exported(imported(tmp_path, f"PRAGMA encoding = '{encoding}'; {create}"), tmp_path) as database:
        assert database.execute("SELECT sql FROM sqlite_schema").fetchall() == [(create,)]


def test_export_restores_the_types_that_0_11_0_has_changed(tmp_path):
    with exported(imported(tmp_path, "CREATE TABLE t (a DATETIME(0) NOT NULL, b boolean(0))"), tmp_path) as database:
        assert database.execute("SELECT sql FROM sqlite_schema").fetchall() == [
            ("CREATE TABLE t (a DATETIME NOT NULL, b boolean)",)
        ]


@pytest.mark.parametrize("wrong", ["CREATE TABLE t (", "CREATE TABLE t (a TEXT)"])
def test_export_keeps_the_stored_types_if_the_original_ones_would_change_a_table(tmp_path, monkeypatch, wrong):
    monkeypatch.setattr(column_types, "undo", lambda *_: wrong)

    with exported(imported(tmp_path, "CREATE TABLE t (a DATE(0))"), tmp_path) as database:
        assert database.execute("SELECT sql FROM sqlite_schema").fetchall() == [("CREATE TABLE t (a DATE(0))",)]


_STEPS = ", ".join(f"c{n + 1} AS (SELECT a FROM c{n} UNION ALL SELECT a FROM c{n})" for n in range(29))
_DOUBLING = f"SELECT * FROM (WITH c0(a) AS (SELECT 1), {_STEPS} SELECT * FROM c29)"


def _virtual(definition):
    entry = f"'table', 't', 't', 0, 'CREATE VIRTUAL TABLE t USING {definition}'"
    return f"PRAGMA writable_schema = ON; INSERT INTO sqlite_schema VALUES ({entry})"


@pytest.mark.parametrize(
    ("script", "features"),
    [
        ("CREATE TABLE t (a COLLATE [OWN] CHECK (own(a)))", ["collation own", "function own"]),
        ("CREATE TABLE t (a); CREATE INDEX i ON t (a COLLATE own) WHERE own(a)", ["function own", "collation own"]),
        ("CREATE TABLE t (a, b AS (own(a)))", ["function own"]),
        (f"CREATE TABLE t (a); CREATE TRIGGER g AFTER INSERT ON t BEGIN {_DOUBLING}; END", ["memory"]),
        ("CREATE TABLE T (a); CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT own(1); END", ["function own"]),
        ("CREATE TABLE t (a, b); CREATE TRIGGER g AFTER UPDATE OF b ON t BEGIN SELECT own(1); END", ["function own"]),
        ("CREATE TABLE t (a); CREATE TRIGGER g AFTER DELETE ON t BEGIN SELECT lower(1, 2); END", ["function lower"]),
        (_virtual("vec0 (v)"), ["module vec0"]),
        (_virtual("fts5 (v, tokenize = own)"), ["tokenizer own"]),
        (_virtual("fts4 (v, tokenize=own)"), ["tokenizer own"]),
    ],
)
def test_what_members_lack_is_named_in_the_refusal_of_an_import_and_the_warning_of_a_restore(
    tmp_path, script, features
):
    source = awkward_content.write(tmp_path / "source", script)

    with pytest.raises(errors.Refused, match=with_facts(*features, "used by t")):
        sqlite_files.to_backup(source, "main", MANIFEST, tmp_path)
    with pytest.raises(errors.Refused, match=with_facts(*features, "used by t")):
        sqlite_files.to_loadable(source, tmp_path)
    assert has_facts(*sqlite_files.feature_warnings("main", source), *features)


def test_import_accepts_the_functions_of_frameworks_and_any_in_a_view_or_a_default(tmp_path):
    imported(
        tmp_path,
        f"""CREATE TABLE t (a COLLATE NoCase CHECK (a REGEXP 'b'), b DEFAULT (uuidv4()), c DEFAULT 'own() COLLATE own');
        CREATE VIEW v AS SELECT year(a) FROM t; CREATE VIRTUAL TABLE f USING fts5 (a, tokenize = porter);
        CREATE TABLE u (id NOT NULL DEFAULT (own())); CREATE VIEW nested AS {_DOUBLING}""",
    )


def test_import_refuses_a_schema_that_a_member_could_not_hold(tmp_path, monkeypatch):
    monkeypatch.setattr(size_limits, "MIN_STATEMENTS_BYTES", 4 << 20)

    with pytest.raises(errors.Refused, match=with_facts("memory", "the schema")):
        imported(tmp_path, f"CREATE VIEW v AS SELECT 1 IN {tuple(range(100_000))}")


def test_an_oversized_file_is_refused_before_it_is_copied(tmp_path, monkeypatch):
    source = awkward_content.write(tmp_path / "source", "CREATE TABLE t AS SELECT zeroblob(2000000)")
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", 1 << 20)

    with pytest.raises(errors.Refused, match=with_facts("limit is 1 MiB")):
        sqlite_files.to_loadable(source, tmp_path)
    assert list(tmp_path.iterdir()) == [source]


def unvacuumable(path):
    """Open a database with a collation that only this connection has."""
    database = sqlite3.connect(path, isolation_level=None)
    database.create_collation("own", lambda one, other: (one > other) - (one < other))
    return contextlib.closing(database)


def fill(path, collation, mode="NONE"):
    with unvacuumable(path) as database:
        database.execute(f"PRAGMA auto_vacuum = {mode}")
        database.execute(f"CREATE TABLE t (key TEXT COLLATE {collation} UNIQUE, body)")
        database.execute("INSERT INTO t VALUES ('a', zeroblob(100000))")
    return path


@pytest.mark.parametrize("mode", ["FULL", "INCREMENTAL"])
@pytest.mark.parametrize(
    ("collation", "mode_after", "is_import"), [("BINARY", 0, True), ("BINARY", 0, False), ("own", 2, False)]
)
def test_no_commit_shrinks_an_imported_or_restored_database(tmp_path, mode, collation, mode_after, is_import):
    path = fill(tmp_path / "plain", collation, mode)
    if is_import:
        path = archive.unpack(sqlite_files.to_backup(path, "main", MANIFEST, tmp_path), tmp_path)[1]["main"]

    with unvacuumable(sqlite_files.compact("main", path)) as database:
        pages = database.execute("PRAGMA page_count").fetchone()
        assert database.execute("DELETE FROM t").rowcount == 1

        assert database.execute("PRAGMA page_count").fetchone() == pages
        assert database.execute("PRAGMA auto_vacuum").fetchone() == (mode_after,)
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


@pytest.mark.parametrize(
    "numbers",
    [{1_000_001: 0}, {28: 0}, {28: 1, 92: 12345}, {48: 1_000_000}],
    ids=["bytes after the last page", "no page count", "an outdated page count", "a large default cache"],
)
def test_a_restored_file_has_exactly_the_pages_and_settings_of_an_ordinary_one(tmp_path, numbers):
    ordinary = fill(tmp_path / "ordinary", "own")
    odd = fill(tmp_path / "odd", "own")
    with odd.open("r+b") as file:
        for offset, number in numbers.items():
            file.seek(offset)
            file.write(number.to_bytes(4))
    archive.check_database("main", odd)

    assert sqlite_files.compact("main", odd).read_bytes() == sqlite_files.compact("main", ordinary).read_bytes()
