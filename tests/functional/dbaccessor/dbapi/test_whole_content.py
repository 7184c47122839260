"""A watch, an export and SQLAlchemy show all of a user's tables and text, and none of our internal tables."""

import asyncio
import contextlib
import sqlite3

import pytest
import sqlalchemy as sa

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.cli import backups


@pytest.fixture
def db(alone, empty):
    with contextlib.closing(alone.connect(autocommit=True)) as connection:
        connection.execute("DROP TABLE IF EXISTS schema_change")
        yield connection
        connection.execute("DROP TABLE IF EXISTS schema_change")


def shown(arguments):
    engine = sa.create_engine(f"dbaccessor:///main?members={arguments['members'][0]}&tls={arguments['tls']}")
    try:
        return sa.inspect(engine).get_table_names()
    finally:
        engine.dispose()


def exported(members, file):
    backups.export(members.root / "0", file, "main")
    with contextlib.closing(sqlite3.connect(file)) as database:
        return [name for (name,) in database.execute("SELECT name FROM sqlite_schema ORDER BY name")]


def test_users_table_is_shown_and_exported(alone, db, tmp_path):
    db.execute("CREATE TABLE schema_change (script)")

    assert shown(alone.outside) == exported(alone, tmp_path / "out") == ["schema_change"]


def test_only_what_a_watch_has_made_is_left_out(alone, db, tmp_path):
    async def watch():
        async with await dbaccessor.connect_async(**alone.outside) as database:
            await database.watch("job").start()

    db.execute("CREATE TABLE job (name TEXT PRIMARY KEY) WITHOUT ROWID")
    db.execute("CREATE TRIGGER schema_change_audit AFTER INSERT ON job BEGIN SELECT 1; END")
    asyncio.run(watch())

    assert shown(alone.outside) == ["job"]
    assert exported(alone, tmp_path / "out") == ["job", "schema_change_audit"]


def test_table_with_a_reserved_name_is_refused(db):
    with pytest.raises(dbapi.ProgrammingError, match="the name schema_patch is reserved"):
        db.execute("CREATE TABLE IF NOT EXISTS Schema_Patch (number INTEGER, name TEXT)")


def test_watch_and_export_keep_a_text_with_nul_whole(alone, db, tmp_path):
    async def watch():
        async with await dbaccessor.connect_async(**alone.outside) as database, asyncio.timeout(60):
            changes = database.watch("job")
            await changes.start()
            await database.execute("INSERT INTO job VALUES (CAST(? AS TEXT))", (b"a\0b",))
            return await anext(changes)

    db.execute("CREATE TABLE job (name TEXT PRIMARY KEY)")

    assert asyncio.run(watch()).key == ("a\0b",)
    exported(alone, tmp_path / "out")
    with contextlib.closing(sqlite3.connect(tmp_path / "out")) as database:
        assert database.execute("SELECT name FROM job").fetchall() == [("a\0b",)]
