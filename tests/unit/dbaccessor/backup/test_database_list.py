"""`database_list.complete`: the rows that are added to an unpacked archive's database list before a restore."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from dbaccessor import errors
from dbaccessor.backup import database_list
from dbaccessor.client.aio import schema


def file(folder: Path, name: str, *statements: str) -> Path:
    path = folder / f"{name}.sqlite"
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.execute("PRAGMA journal_mode = WAL")
        for statement in statements:
            database.execute(statement)
    return path


def made_for(folder: Path, name: str, incarnation: str, *statements: str) -> Path:
    return file(
        folder,
        name,
        "CREATE TABLE schema_incarnation (incarnation TEXT NOT NULL PRIMARY KEY)",
        f"INSERT INTO schema_incarnation VALUES ('{incarnation}')",
        "CREATE TABLE schema_patch (number INTEGER NOT NULL PRIMARY KEY, name TEXT NOT NULL)",
        *statements,
    )


def ask(path: Path, question: str) -> list[tuple]:
    with closing(sqlite3.connect(path)) as database:
        return database.execute(question).fetchall()


ROWS = "SELECT namespace, incarnation, needs FROM namespace_list ORDER BY namespace"
LIST = "CREATE TABLE namespace_list (namespace TEXT NOT NULL PRIMARY KEY, incarnation TEXT NOT NULL UNIQUE, needs)"


@pytest.mark.parametrize("empty", [False, True])
def test_complete_creates_a_missing_list_with_the_controller_schema(tmp_path: Path, empty: bool):
    needs = "CREATE TABLE schema_needs (number INTEGER NOT NULL PRIMARY KEY, version INTEGER NOT NULL)"
    files = {"acts": made_for(tmp_path, "acts", "i1", needs, "INSERT INTO schema_needs VALUES (2, 7), (1, 3)")}
    controller = tmp_path / "controller.sqlite"
    if empty:
        controller.touch()
        files["controller"] = controller

    databases, entered = database_list.complete(files, controller)

    assert (list(databases), entered) == (["controller", "acts"], ("acts",))
    assert ask(controller, ROWS) == [("acts", "i1", 7)]
    assert ask(controller, "SELECT max(number) FROM schema_patch") == [(len(schema.controller_patches()),)]
    assert {path.name for path in tmp_path.iterdir()} == {"controller.sqlite", "acts.sqlite"}


def test_complete_updates_a_stale_list_from_the_archived_databases(tmp_path: Path):
    rows = "INSERT INTO namespace_list VALUES ('same', 'i1', 4), ('again', 'old', 5), ('absent', 'i9', 0)"
    files = {
        "controller": file(tmp_path, "controller", LIST, rows),
        "same": made_for(tmp_path, "same", "i1"),
        "again": made_for(tmp_path, "again", "i2"),
        "new": made_for(tmp_path, "new", "i3"),
        # The rest of one that is deleted, one of no incarnation, and one that was never made.
        "rest": file(
            tmp_path,
            "rest",
            "CREATE TABLE schema_incarnation (incarnation TEXT)",
            "INSERT INTO schema_incarnation VALUES ('i4')",
            'CREATE TABLE "deleted schema_patch" (number INTEGER)',
        ),
        "plain": file(tmp_path, "plain", "CREATE TABLE t (n)"),
    }
    (tmp_path / "never.sqlite").touch()
    files["never"] = tmp_path / "never.sqlite"

    databases, entered = database_list.complete(files, tmp_path / "unused")

    assert (databases, entered) == (files, ("again", "new"))
    assert ask(files["controller"], ROWS) == [
        ("absent", "i9", 0),
        ("again", "i2", 5),
        ("new", "i3", 0),
        ("same", "i1", 4),
    ]


def test_complete_creates_no_list_if_no_row_is_needed(tmp_path: Path):
    files = {"plain": file(tmp_path, "plain", "CREATE TABLE t (n)")}

    assert database_list.complete(files, tmp_path / "controller.sqlite") == (files, ())
    assert not (tmp_path / "controller.sqlite").exists()


def test_complete_raises_refused_if_a_row_cannot_be_inserted(tmp_path: Path):
    rows = "INSERT INTO namespace_list VALUES ('one', 'i1', 0)"
    files = {"controller": file(tmp_path, "controller", LIST, rows), "two": made_for(tmp_path, "two", "i1")}

    with pytest.raises(errors.Refused, match="cannot update the database list.*UNIQUE"):
        database_list.complete(files, tmp_path / "unused")


def test_unlist_missing_deletes_only_the_rows_of_databases_that_the_archive_lacks(tmp_path: Path):
    rows = "INSERT INTO namespace_list VALUES ('saved', 'i1', 0), ('absent', 'i2', 0), ('begun', 'i3', 0)"
    files = {"controller": file(tmp_path, "controller", LIST, rows), "saved": made_for(tmp_path, "saved", "i1")}
    files["begun"] = tmp_path / "begun.sqlite"
    files["begun"].touch()

    assert database_list.unlist_missing(files) == ("absent",)
    assert ask(files["controller"], ROWS) == [("begun", "i3", 0), ("saved", "i1", 0)]
    assert not list(tmp_path.glob("*-wal")), "a restore reads only the main file"
