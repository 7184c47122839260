"""Erasing unused space removes deleted values from every kind of page, and changes nothing that is in use."""

import random
import sqlite3
from contextlib import closing

import pytest

from dbaccessor.backup import archive, unused_space

SECRET = b"secret!"
TABLES = {
    "table": "CREATE TABLE t (n, a)",
    "index": "CREATE TABLE t (n, a); CREATE INDEX i ON t (a COLLATE backwards)",
    "without rowid": "CREATE TABLE t (n, a, PRIMARY KEY (a, n)) WITHOUT ROWID",
    "auto_vacuum": "PRAGMA auto_vacuum = INCREMENTAL; CREATE TABLE t (n, a)",
}


def connect(path):
    database = sqlite3.connect(path, isolation_level=None)
    database.create_collation("backwards", lambda one, other: (one < other) - (one > other))
    database.executescript("PRAGMA secure_delete = OFF; PRAGMA synchronous = OFF")
    return closing(database)


def content(path):
    with connect(path) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        has_rowid = not database.execute("SELECT wr FROM pragma_table_list('t')").fetchone()[0]
        return database.execute(f"SELECT {'rowid, ' * has_rowid}* FROM t").fetchall()


@pytest.mark.parametrize("kind", TABLES)
@pytest.mark.parametrize("max_bytes", [100, 1500, 20_000])
def test_deleted_values_are_erased_and_live_rows_are_unchanged(tmp_path, monkeypatch, kind, max_bytes):
    monkeypatch.setattr(unused_space, "_CHUNK_PAGES", 7)
    path, generator = tmp_path / "main", random.Random(max_bytes)
    with connect(path) as database:
        database.executescript(f"{TABLES[kind]}; CREATE TABLE [{SECRET.decode()}] (a); BEGIN")
        for round_ in range(3):
            for n in range(400):
                word = SECRET if n % 3 else b"public."
                value = word * generator.randint(1, max_bytes // len(word))
                database.execute("INSERT INTO t VALUES (?, ?)", (round_ * 1000 + n, value))
            database.execute("DELETE FROM t WHERE instr(a, ?)", (SECRET,))
        database.executescript(f"DROP TABLE [{SECRET.decode()}]")
    before = content(path)
    assert SECRET in path.read_bytes()

    unused_space.erase("main", path)

    assert SECRET[:4] not in path.read_bytes()
    assert content(path) == before


@pytest.mark.parametrize("kind", ["table", "without rowid"])
def test_rows_of_every_size_survive_in_reused_overflow_pages(tmp_path, kind):
    path = tmp_path / "main"
    with connect(path) as database:
        database.executescript(f"{TABLES[kind]}; PRAGMA cache_size = -99999; BEGIN")
        database.execute("INSERT INTO t VALUES (0, ?)", (SECRET * 3_000_000,))
        database.execute("DELETE FROM t WHERE n = 0")
        sizes = [*range(980, 1020), *range(4030, 4110), *range(4550, 4600), *range(5070, 5110), *range(8130, 8170)]
        database.executemany("INSERT INTO t VALUES (?, ?)", [(size, b"\xff" * size) for size in [*sizes, 16_400]])
        if kind == "table":
            database.execute("INSERT INTO t (rowid, a) VALUES (-1, ?)", (b"\xff" * 4100,))  # The longest varint.
        database.execute("COMMIT")
    before = content(path)

    unused_space.erase("main", path)

    assert SECRET not in path.read_bytes()
    assert content(path) == before


def test_pages_after_the_last_one_are_removed(tmp_path):
    with connect(tmp_path / "main") as database:
        database.execute(TABLES["table"])
    original = (tmp_path / "main").read_bytes()
    (tmp_path / "main").write_bytes(original + SECRET * archive.PAGE_BYTES)

    unused_space.erase("main", tmp_path / "main")

    assert (tmp_path / "main").read_bytes() == original


def test_free_list_with_a_loop_is_reported_as_damage(tmp_path):
    with connect(tmp_path / "main") as database:
        database.executescript("CREATE TABLE t (a); DROP TABLE t")
    with (tmp_path / "main").open("r+b") as file:
        file.seek(archive.PAGE_BYTES)
        file.write((2).to_bytes(4))

    with pytest.raises(archive.BadArchive, match="main is damaged"):
        unused_space.erase("main", tmp_path / "main")
