"""Programs that use the standard `sqlite3`, with a redirected path."""

import contextlib
import os
import sqlite3
import tempfile
from concurrent.futures import ThreadPoolExecutor

import dbaccessor.sqlite3
from programs.compared import facts
from programs.compared.facts import attempt, note

_WRITE = "CREATE TABLE IF NOT EXISTS note (text); INSERT INTO note VALUES ('milk')"


@contextlib.contextmanager
def _redirected(path):
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        with dbaccessor.sqlite3.redirect(path, **facts.arguments()):
            yield
        note("files afterwards", sorted(os.listdir()))


def _write(path, **options):
    with contextlib.closing(sqlite3.connect(path, **options)) as db:
        return db.executescript(_WRITE).execute("SELECT count(*) FROM note").fetchone()


def leftovers_are_removed_first(_):
    """This program comes first, while the database is new."""
    with _redirected("notes.db"):
        note("exists", os.path.exists("notes.db"))
        for name in ("notes.db", "notes.db-wal", "notes.db-shm"):
            attempt(name, lambda name=name: os.remove(name) if os.path.exists(name) else None)
        attempt("write", _write, "notes.db")


def spellings(_):
    with _redirected("notes.db"):
        os.symlink("notes.db", "link.db")
        for path in ("notes.db", b"./notes.db", "link.db", "other.db", ":memory:"):
            attempt(repr(path), _write, path)
        for mode in ("ro", "rw", "rwc", "memory"):
            attempt(mode, lambda mode=mode: _write(f"file:notes.db?mode={mode}", uri=True))
        note("exists with tables", os.path.exists("notes.db"))


def folder_is_made_later(_):
    with _redirected("data/notes.db"):
        attempt("mkdir", os.mkdir, "data")
        attempt("write", _write, "data/notes.db")


def folder_is_missing(_):
    with _redirected("data/notes.db"):
        attempt("write", _write, "data/notes.db")


def tuning(_):
    with _redirected("notes.db"), contextlib.closing(sqlite3.connect("notes.db")) as db:
        for setting in ("journal_mode = WAL", "synchronous = 1", "busy_timeout = 900", "case_sensitive_like = 1"):
            attempt(setting, db.execute, f"PRAGMA {setting}")
            attempt(f"after {setting}", db.execute, f"PRAGMA {setting.split()[0]}")
        db.executescript(_WRITE)
        attempt("LIKE", db.execute, "SELECT text LIKE 'MILK' FROM note")
        attempt("schema", db.execute, "SELECT name, sql FROM sqlite_master")
        with ThreadPoolExecutor(1) as pool:
            note("another thread", type(pool.submit(db.execute, "SELECT 1").exception()).__name__)
