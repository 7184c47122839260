"""The SQL that each API runs, with one statement a line."""

SCHEMA = """
CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT UNIQUE, n INTEGER DEFAULT 0 CHECK (n >= 0));
CREATE TABLE tag (name TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE audit (id INTEGER PRIMARY KEY AUTOINCREMENT, what);
CREATE TABLE child (item REFERENCES item, later REFERENCES item DEFERRABLE INITIALLY DEFERRED);
CREATE VIEW named AS SELECT name FROM item;
CREATE TRIGGER naming INSTEAD OF INSERT ON named BEGIN INSERT INTO item (name) VALUES (new.name); END;
CREATE TRIGGER auditing AFTER DELETE ON item BEGIN INSERT INTO audit (what) VALUES (old.name); END;
CREATE TRIGGER guarding BEFORE INSERT ON item WHEN new.n = 13 BEGIN SELECT RAISE(ABORT, 'unlucky'); END;
CREATE TRIGGER skipping BEFORE INSERT ON item WHEN new.n = 14 BEGIN SELECT RAISE(IGNORE); END;
INSERT INTO item VALUES (1, 'nut', 1), (2, 'bolt', 2);
"""

WRITES = """\
INSERT INTO item (name) VALUES ('a')
INSERT INTO item (name) VALUES ('b'), ('c') -- two rows
INSERT OR IGNORE INTO item (name) VALUES ('a')
INSERT INTO item (name) VALUES ('a') ON CONFLICT DO NOTHING
INSERT INTO item (name) VALUES ('a') ON CONFLICT (name) DO UPDATE SET n = 5
INSERT INTO item (name) VALUES ('new') ON CONFLICT (name) DO UPDATE SET n = 5
REPLACE INTO item (name) VALUES ('b');
INSERT INTO audit (what) VALUES (last_insert_rowid())
INSERT INTO item (name) SELECT 'none' WHERE 0
INSERT INTO item (name, n) VALUES ('skipped', 14)
INSERT INTO tag VALUES ('red')
INSERT INTO tag VALUES ('blue') ON CONFLICT DO UPDATE SET name = 'x'
INSERT INTO named VALUES ('through a view')
INSERT INTO item (id, name) VALUES (0, 'zero')
INSERT INTO item (id, name) VALUES (-9223372036854775808, 'least') RETURNING id
WITH one (x) AS (VALUES ('with')) INSERT INTO item (name) SELECT x FROM one
/* first */ insert into item (name) values ('semi;colon -- /*') /* open
INSERT INTO item (name) VALUES ('d') RETURNING id, n AS "a b", id * 2, id
INSERT INTO item (name) VALUES ('e') RETURNING *
INSERT INTO item (name) VALUES ('f') RETURNING NULL, 1.0, '1', x'31'
INSERT OR IGNORE INTO item (name) VALUES ('f') RETURNING id
UPDATE item SET n = n + 1 WHERE id > 2 RETURNING id, iif(id < 6, n, name)
INSERT INTO audit (what) VALUES (changes())
UPDATE item SET n = 7 WHERE 0
DELETE FROM item WHERE name = 'c' RETURNING id
INSERT INTO audit (what) VALUES (date('2020-01-31', '+1 month')), (typeof(random())), (sin(1))
INSERT INTO audit (what) WITH c (x) AS (SELECT 1 UNION SELECT x + 1 FROM c LIMIT 900) SELECT x FROM c RETURNING id
DELETE FROM audit WHERE id > 10
DELETE FROM tag""".splitlines()

FAILURES = """\
INSERT INTO item (name) VALUES ('before')
INSERT INTO item (name) VALUES ('undone'), ('nut')
INSERT INTO item (name) VALUES ('nut') RETURNING id
INSERT OR FAIL INTO item (name) VALUES ('kept'), ('nut')
INSERT INTO item (id) VALUES (1)
INSERT INTO item (id) VALUES ('text')
INSERT INTO item (n) VALUES (-1)
INSERT INTO item (n) VALUES (13)
INSERT INTO item (name) VALUES (json('{'))
INSERT INTO item (n) VALUES (abs(-9223372036854775808))
INSERT INTO item (name) VALUES (?)
INSERT INTO item (name) VALUES (unknown(1))
INSERT INTO item (name) VALUES (
INSERT INTO item (name) VALUES ('open
UPDATE item SET
INSERT INTO item (missing) VALUES (1)
INSERT INTO missing VALUES (1)
INSERT INTO tag VALUES (NULL)
INSERT INTO child (item) VALUES (99)
DELETE FROM named
DELETE FROM tag; DELETE FROM item
INSERT INTO item (name) VALUES ('after')""".splitlines()

DEFINITIONS = """\
INSERT INTO item (name) VALUES ('before')
ALTER TABLE item ADD COLUMN due DATETIME DEFAULT '2020-01-02 03:04:05'
UPDATE item SET n = 3 WHERE id = 1 RETURNING *
CREATE INDEX by_n ON item (n)
CREATE TABLE item (again)
CREATE TABLE copied AS SELECT name FROM item
ALTER TABLE copied RENAME TO renamed
CREATE TABLE typed (a INTEGER, b INTEGER AS (a * 2)) STRICT
INSERT INTO typed VALUES ('4') RETURNING b
INSERT INTO typed VALUES ('four')
CREATE VIRTUAL TABLE found USING fts5 (body)
INSERT INTO found VALUES ('opened the café')
INSERT INTO audit (what) SELECT rowid FROM found WHERE found MATCH 'cafe'
DROP TABLE found
VACUUM
ATTACH ':memory:' AS other""".splitlines()

QUERIES = """\
SELECT * FROM item ORDER BY id
SELECT rowid, item.name, n + 1, n AS "ü" FROM item WHERE id = 1
SELECT * FROM item WHERE 0
SELECT 1e999, -0.0, 0.1 + 0.2, 9223372036854775807, x'', '', NULL, 'café ☕'
SELECT CAST(x'ff' AS TEXT)
SELECT "no column", 'a' LIKE 'A', 5 / 2, 1 / 0, CAST(0.1 AS TEXT)
SELECT sum(n) OVER (ORDER BY id), json_object('n', name) ->> 'n' FROM item
SELECT value FROM json_each('[1, 2.5, "x", null]')
SELECT date('2020-02-29', '+1 year'), length(current_timestamp), sqlite_version()
SELECT 'abc' REGEXP 'b', NULL REGEXP 'b'
SELECT length(zeroblob(3000000)), length(printf('%.*c', 3000000, 'x'))
WITH c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 12000) SELECT x, iif(x % 7, x * 0.5, 'é') FROM c
SELECT name FROM pragma_table_info('item')
PRAGMA foreign_key_list(child)
PRAGMA integrity_check
SELECT json(name) FROM item
SELECT missing FROM item
SELECT FROM""".splitlines()
