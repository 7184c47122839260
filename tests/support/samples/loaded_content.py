"""A database with everything that loading it into a running cluster must preserve, and a way to compare the result."""

import contextlib
from pathlib import Path

from dbaccessor.backup import archive

EVERYTHING = """
PRAGMA user_version = 7;
PRAGMA application_id = 9;
CREATE TABLE child (id INTEGER PRIMARY KEY AUTOINCREMENT, parent REFERENCES parent ON DELETE CASCADE, at DATETIME);
CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT UNIQUE, twice AS (id * 2), kept AS (id + 1) STORED);
CREATE TABLE "odd ""name" (rowid, "select");
CREATE TABLE keyed (k TEXT PRIMARY KEY, v ANY) STRICT, WITHOUT ROWID;
CREATE TABLE log (what);
CREATE INDEX by_parent ON child (parent + 1) WHERE parent > 0;
CREATE VIEW names AS SELECT name FROM parent;
CREATE TRIGGER logged AFTER INSERT ON child BEGIN INSERT INTO log VALUES (new.id); END;
CREATE VIRTUAL TABLE words USING fts5(name, content=parent, content_rowid=id);
CREATE VIRTUAL TABLE old_words USING fts4(content=names);
CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
CREATE TABLE old_words_source (id INTEGER PRIMARY KEY DESC, a);
CREATE TABLE notes_content (a);
CREATE VIRTUAL TABLE notes USING fts4(content=notes_content);
CREATE VIRTUAL TABLE sources USING fts4(content=old_words_source);
INSERT INTO old_words_source (rowid, id, a) VALUES (7, 3, 'x');
INSERT INTO parent VALUES (5, 'quick fox'), (9, 'é');
INSERT INTO child VALUES (1, 5, NULL), (2, 404, 1.5), (70, 9, '2026-01-01');
DELETE FROM child WHERE id = 70;
INSERT INTO "odd ""name" (_rowid_, rowid, "select") VALUES (-3, x'', 9e999), (8, CAST(x'ff' AS TEXT), 1 << 62);
INSERT INTO keyed VALUES ('a', '1'), ('b', 1.0);
INSERT INTO words (words) VALUES ('rebuild');
INSERT INTO boxes VALUES (1, 2, 3);
ANALYZE;
-- Some Pythons' SQLite also stores samples for its planner, which the engine neither writes nor reads.
DROP TABLE IF EXISTS sqlite_stat4;
"""


def content(backup, name):
    """Return the schema, the header's numbers and all rows with their types."""
    with archive.scratch_folder() as folder:
        file = archive.unpack(Path(backup), Path(folder))[1][name]
        with contextlib.closing(archive.open_database(file)) as database:
            database.text_factory = lambda data: ("text", data)
            own = "('schema_incarnation', 'schema_commit_mark')"
            schema = database.execute(f"SELECT name, sql, rootpage FROM sqlite_schema WHERE tbl_name NOT IN {own}")
            found = {"header": database.execute("SELECT * FROM pragma_user_version, pragma_application_id").fetchall()}
            for (_, table), sql, _ in schema.fetchall():
                rows = None
                if sql and sql[1].startswith(b"CREATE TABLE"):
                    rowid = "" if b"WITHOUT ROWID" in sql[1] else "_rowid_, "
                    quoted = table.decode().replace('"', '""')
                    rows = repr(database.execute(f'SELECT {rowid}* FROM "{quoted}"').fetchall())
                found[table] = sql, rows
            return found
