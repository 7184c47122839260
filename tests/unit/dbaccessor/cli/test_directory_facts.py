"""What `dbaccessor status` finds in the state directory."""

import contextlib
import sqlite3
from pathlib import Path

import pytest

from dbaccessor.cli import directory_facts
from dbaccessor.client.local_reads import shared_state


@pytest.mark.parametrize(("sql", "is_local"), [("CREATE TABLE t (a)", True), ("CREATE TABLE t (a) NEW SYNTAX", False)])
def test_reads_are_local_only_if_sqlite_can_parse_the_schema(tmp_path, monkeypatch, sql, is_local):
    folder = tmp_path / shared_state.FOLDER / "1"
    folder.mkdir(parents=True)
    with contextlib.closing(sqlite3.connect(shared_state.file_of(folder, "main"))) as db:
        db.executescript(f"CREATE TABLE t (a); PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = '{sql}'")
    document = {"local-reads": {"on": True}}
    monkeypatch.chdir(tmp_path)

    directory_facts.add_to(document, Path())

    assert document["local-reads"]["on"] is is_local
