"""`redirect` sends the named files to the cluster, and nothing else."""

import contextlib
import sqlite3
from pathlib import Path
from sqlite3 import connect as imported_earlier

import pytest

from dbaccessor import dbapi
from dbaccessor.sqlite3 import redirect


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def is_replicated(connection):
    connection.close()
    return isinstance(connection, dbapi.Connection)


def run(file, script):
    with contextlib.closing(sqlite3.connect(file, uri=True)) as db:
        db.executescript(script)


def test_each_spelling_of_the_file_is_redirected(empty, tmp_path):
    file = tmp_path / "my app.db"
    Path("link").symlink_to(tmp_path)
    spellings = ["my app.db", b"./my app.db", file, "link/my app.db", file.as_uri(), "file:my%20app.db?cache=shared"]

    with redirect("my app.db", **empty):
        for spelling in [*spellings, f"file://localhost{file}#part"]:
            assert is_replicated(sqlite3.connect(spelling, uri=True)), spelling
        assert is_replicated(sqlite3.dbapi2.connect(database=file))
        assert is_replicated(imported_earlier(file, 1.0))

    assert not file.exists()


def test_a_tilde_means_the_home_directory(empty, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))

    with redirect("~/app.db", **empty):
        assert is_replicated(sqlite3.connect(tmp_path / "app.db"))


def test_other_files_stay_with_sqlite3(empty, monkeypatch):
    Path("folder").mkdir()

    with redirect("app.db", **empty):
        for name in ("other.db", ":memory:", "", "file:app.db?mode=memory"):
            assert not is_replicated(sqlite3.connect(name, uri=True)), name
        monkeypatch.chdir("folder")
        assert not is_replicated(sqlite3.connect("app.db"))
        assert is_replicated(sqlite3.connect("../app.db"))


def test_undo_ends_only_its_own_redirection(empty):
    original = sqlite3.connect
    first = redirect({"a.db": "a", "b.db": "b"}, **empty)

    with redirect("c.db", **empty):
        first.undo()
        first.undo()
        assert not is_replicated(sqlite3.connect("b.db"))
        assert is_replicated(sqlite3.connect("c.db"))

    assert sqlite3.connect is original
    assert imported_earlier is original


def test_a_read_only_uri_refuses_writes(empty):
    with redirect("app.db", **empty), pytest.raises(sqlite3.OperationalError, match="readonly database$"):
        run("file:app.db?mode=ro", "PRAGMA query_only = OFF; CREATE TABLE t (a)")


def test_a_file_with_data_needs_an_import_while_the_cluster_has_none(empty):
    run("app.db", "CREATE TABLE t (a)")

    with redirect("app.db", **empty):
        remedies = r"\.dump \| dbaccessor sql DIRECTORY --database main .* import DIRECTORY \S+/app.db --database main"
        with pytest.raises(sqlite3.OperationalError, match=remedies):
            sqlite3.connect("app.db")
        with contextlib.closing(dbapi.connect(**empty)) as db:
            db.executescript("CREATE TABLE t (a)")
        assert is_replicated(sqlite3.connect("app.db"))


def test_a_file_without_tables_needs_no_import(empty):
    run("app.db", "PRAGMA journal_mode = WAL")

    with redirect("app.db", **empty):
        assert is_replicated(sqlite3.connect("app.db"))


def test_a_call_that_bypasses_the_redirection_is_refused(empty):
    kept = sqlite3.connect

    with redirect("app.db", **empty):
        for opener in (kept, sqlite3.Connection):
            with pytest.raises(sqlite3.NotSupportedError, match="would open the file itself"):
                opener("app.db")


@pytest.mark.parametrize(
    ("file", "problem"),
    [
        (":memory:", "is not a file"),
        (".", "is not a file"),
        ({"a.db": "a/b"}, "cannot be a database's name"),
        ({"a.db": "a", "./a.db": "b"}, "redirected already"),
        ({"a.db": "main", "b.db": "main"}, "would share the database main"),
    ],
)
def test_a_wrong_call_redirects_nothing(file, problem):
    with pytest.raises(sqlite3.ProgrammingError, match=problem):
        redirect(file, "data")

    assert not is_replicated(sqlite3.connect("a.db"))
