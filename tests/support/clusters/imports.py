"""Writes SQLite files, and imports them into a running cluster as `dbaccessor import` does."""

import asyncio
import contextlib
import sqlite3
from pathlib import Path

import pytest

from dbaccessor.backup import archive, importing, loading, sqlite_files
from dbaccessor.backup.page_requests import Target

ITEMS = """
PRAGMA user_version = 7;
CREATE TABLE item (n UNIQUE, content);
WITH RECURSIVE c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT {rows})
INSERT INTO item SELECT n, randomblob(1000) FROM c;
"""
SUMMARY = "SELECT count(*), (SELECT * FROM pragma_user_version) FROM item"
# With this value for `loading.STEP_PAGES`, 1,500 items are staged in three steps.
SHORT_STEP_PAGES = 150


def write(path, script, module=sqlite3):
    with contextlib.closing(module.connect(path)) as database:
        database.executescript(script)
    return path


def open_file(file):
    with archive.scratch_folder(file.parent) as folder:
        return sqlite_files.to_loadable(file, Path(folder))


async def add(databases, file, name="new", *, old_copy=None, is_killed=False):
    """Import the file. With `is_killed`, nothing is cleaned up after a cancellation."""
    with pytest.MonkeyPatch.context() as patch:
        if is_killed:
            patch.setattr(importing, "_undoing", lambda work, _undo: work)
        async with loading.open_source(lambda: open_file(file)) as source:
            await importing.Import(databases, name, old_copy=old_copy).run(source)


async def wait_for_commits(databases, name):
    """A write waits for the commit that was on its way."""
    for database in ("controller", name):
        with contextlib.closing(Target(databases.connector, database)) as target:
            await target.connect()
            await target._execute("BEGIN IMMEDIATE")
            await target._execute("ROLLBACK")


def lower_transaction_limit(patch):
    """Make a replacement with 1,000 items too large for one transaction."""
    patch.setattr(Target, "read_transaction_limit", lambda _: asyncio.sleep(0, 1 << 20))


def after_first_step(patch, action):
    """Call the coroutine function `action` once, when an import has staged some of its pages."""
    real = loading.Load._transact
    pending = [action]

    async def transact(load, step):
        result = await real(load, step)
        if pending and getattr(step, "func", None) == load._stage:
            await pending.pop()()
        return result

    patch.setattr(loading.Load, "_transact", transact)


async def kill_while_loading(databases, file, name="new"):
    async def kill():
        raise asyncio.CancelledError

    with pytest.MonkeyPatch.context() as patch, pytest.raises(asyncio.CancelledError):
        after_first_step(patch, kill)
        await add(databases, file, name, is_killed=True)
    assert await databases.unlisted(name).scalar("PRAGMA freelist_count") > 100
