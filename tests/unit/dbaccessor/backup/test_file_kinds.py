"""`dbaccessor import` and `restore` refuse an empty or foreign file, and name the right command."""

import gzip
import sqlite3
from contextlib import closing

import pytest

from dbaccessor.backup import archive
from dbaccessor.cli import entry_point
from dbaccessor.sqlite3 import marker


def database(script):
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(script)
        return connection.serialize()


SQLITE = database("CREATE TABLE t (n)")
DUMP = b"PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t (n);\nCOMMIT;\n"


@pytest.mark.parametrize(
    ("command", "content", "said"),
    [
        ("import", b"", "is empty"),
        ("import", database("PRAGMA user_version = 1"), "has no tables"),
        ("import", marker._content(), "dbaccessor export"),
        ("import", DUMP, "sqlite3 NEW_FILE < FILE"),
        ("import", gzip.compress(SQLITE), "decompress it first"),
        ("import", archive.header("main", len(SQLITE)) + SQLITE, "use `dbaccessor restore`"),
        ("import", b"<html>Not Found</html>", "is not a SQLite file"),
        ("restore", b"", "is empty"),
        ("restore", SQLITE, "use `dbaccessor import`"),
        ("restore", DUMP, "then pass the new file to `dbaccessor import`"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_empty_or_foreign_file_is_refused_with_the_remedy(tmp_path, capsys, command, content, said):
    (file := tmp_path / "input").write_bytes(content)

    status = entry_point.main([command, str(tmp_path / "state"), str(file), "--member", "127.0.0.1"])

    assert (status, said in capsys.readouterr().err) == (1, True)
    assert not list(tmp_path.glob("state/dqlite"))
