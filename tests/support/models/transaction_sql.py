"""The schema and the statements for `transaction_twins`.

A non-deterministic value is called *made up* here. It is always stored in a `made` column, next to a `label` that
identifies the evaluation that produced it. In a statement, `:label` is a string that is unique to that statement.
"""

import random
from typing import NamedTuple

LARGEST_ROWID = 2**63 - 1
# Each gets a table with this default, a view and a trigger.
_MAKERS = {
    "number": "random()",
    "bytes": "randomblob(6)",
    "second": "CURRENT_TIMESTAMP",
    "instant": "strftime('%Y-%m-%d %H:%M:%f', 'now')",
    "day": "julianday()",
    "zone": "datetime(86400, 'unixepoch', 'localtime')",
}
_PLAIN_SCHEMA = """
CREATE TABLE item (
    id INTEGER PRIMARY KEY, name TEXT UNIQUE, size INTEGER NOT NULL DEFAULT 1 CHECK (size < 90), anything,
    half REAL AS (size / 2.0) STORED, shout AS (upper(name))
);
CREATE INDEX item_by_half ON item (half + 1) WHERE size > 2;
CREATE TABLE part (id INTEGER PRIMARY KEY AUTOINCREMENT, item REFERENCES item DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE tag (
    name TEXT COLLATE NOCASE, item REFERENCES item ON DELETE CASCADE ON UPDATE CASCADE, uses REAL DEFAULT 0,
    PRIMARY KEY (name, item)
) WITHOUT ROWID;
CREATE TABLE history (id INTEGER PRIMARY KEY, item INTEGER, size INTEGER) STRICT;
CREATE TRIGGER resized AFTER UPDATE OF size ON item BEGIN
    INSERT INTO history (item, size) VALUES (new.id, old.size);
END;
CREATE TRIGGER checked BEFORE INSERT ON part BEGIN
    SELECT CASE new.item WHEN -1 THEN raise(IGNORE) WHEN -2 THEN raise(ABORT, 'no')
        WHEN -3 THEN raise(ROLLBACK, 'no') END;
END;
CREATE VIEW names AS SELECT id, name FROM item;
CREATE TRIGGER renamed INSTEAD OF UPDATE ON names BEGIN
    UPDATE OR IGNORE item SET name = new.name WHERE id = old.id;
END;
CREATE VIRTUAL TABLE search USING fts5 (body);
CREATE TABLE page (id INTEGER PRIMARY KEY, body TEXT);
CREATE TRIGGER indexed AFTER INSERT ON page BEGIN INSERT INTO search VALUES (new.body); END;
CREATE TABLE bulk (id INTEGER PRIMARY KEY, data BLOB);
CREATE TABLE skew (id INTEGER PRIMARY KEY, a, b, place);
CREATE INDEX skew_by_a ON skew (a, place);
CREATE INDEX skew_by_b ON skew (b, place DESC);
WITH RECURSIVE n (i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n WHERE i < 59)
INSERT INTO skew SELECT i, 0, i / 3, i FROM n;
INSERT INTO item (name) VALUES ('a'), ('b'), ('c');
INSERT INTO search VALUES ('a b');
"""
_MADE_UP_SCHEMA = """
CREATE TABLE drawn (label TEXT, made);
CREATE TABLE crowded (made INTEGER PRIMARY KEY, label TEXT);
CREATE TABLE request (kind TEXT, label TEXT);
CREATE TRIGGER for_rowid AFTER INSERT ON request WHEN new.kind = 'rowid' BEGIN
    INSERT INTO crowded (label) VALUES (new.label);
END;
CREATE TABLE counted (label TEXT);
CREATE TRIGGER for_counters AFTER INSERT ON counted BEGIN
    INSERT INTO drawn VALUES (new.label, total_changes() || '/' || changes() || '/' || last_insert_rowid());
END;
CREATE TABLE owner (id INTEGER PRIMARY KEY);
CREATE TABLE owned (owner REFERENCES owner ON DELETE CASCADE, label TEXT);
CREATE TRIGGER orphaned AFTER DELETE ON owned BEGIN
    INSERT INTO drawn VALUES (old.label || (SELECT serial FROM clock), random());
END;
CREATE TABLE clock (serial TEXT);
INSERT INTO clock VALUES ('');
"""
_FOR_EACH_MAKER = """
CREATE TABLE default_{name} (label TEXT PRIMARY KEY, made NOT NULL DEFAULT ({maker}));
CREATE VIEW view_{name} AS SELECT {maker} AS value;
CREATE TABLE trigger_{name} (label TEXT, is_due INTEGER);
CREATE TRIGGER make_{name} AFTER INSERT ON trigger_{name} WHEN new.is_due BEGIN
    INSERT INTO drawn VALUES (new.label, {maker});
END;
"""
SCHEMA = (
    _PLAIN_SCHEMA
    + _MADE_UP_SCHEMA
    + "".join(_FOR_EACH_MAKER.format(name=name, maker=maker) for name, maker in _MAKERS.items())
)

_MADE_UP_TABLES = ("drawn", "crowded", *(f"default_{name}" for name in _MAKERS))
MADE_UP_CONTENT = " UNION ALL ".join(f"SELECT label, made FROM {table}" for table in _MADE_UP_TABLES) + " ORDER BY 1"
PLAIN_CONTENT = """
    SELECT 'item', id, name, quote(anything) || size || '/' || half || quote(shout) FROM item
    UNION ALL SELECT 'part', id, item, 0 FROM part
    UNION ALL SELECT 'tag', name, item, uses FROM tag
    UNION ALL SELECT 'history', id, item, size FROM history
    UNION ALL SELECT 'search', rowid, body, 0 FROM search
    UNION ALL SELECT 'bulk', count(*), sum(id), sum(length(data)) FROM bulk
    UNION ALL SELECT 'skew', sum(a), sum(b), 0 FROM skew
    UNION ALL SELECT 'sequence', name, seq, 0 FROM sqlite_sequence WHERE name = 'part'
    ORDER BY 1, 2, 3
"""
PYTHON_QUERY = "SELECT twice(id), name FROM item ORDER BY id"

_QUERIES = (
    PLAIN_CONTENT,
    MADE_UP_CONTENT,
    MADE_UP_CONTENT,
    PYTHON_QUERY,
    PYTHON_QUERY,
    "SELECT * FROM item WHERE id = :id",
    "SELECT id, sum(size) OVER (ORDER BY id) FROM item WHERE size > 2 AND half + 1 > 0 ORDER BY id",
    "SELECT * FROM names LEFT JOIN tag ON item = id ORDER BY 1, 3",
    "SELECT rowid, highlight(search, 0, '[', ']') FROM search WHERE search MATCH 'a' ORDER BY rowid",
    "SELECT :label AS label, value AS made FROM view_{name}",
)
# These are deterministic and rarely fail.
_PLAIN_WRITES = (
    "INSERT INTO item (name, anything) VALUES (:label, :value)",
    "INSERT INTO item (name, size) VALUES (:label, :size), (NULL, 3) RETURNING *",
    "INSERT OR IGNORE INTO item (id, name) VALUES (:id, :name)",
    "INSERT OR REPLACE INTO item (id, name, size) VALUES (:id, :label, NULL)",
    "INSERT INTO item (name) VALUES (:name) ON CONFLICT (name) DO UPDATE SET size = size % 9 + 1 RETURNING id, half",
    "UPDATE item SET size = :size, anything = :value WHERE id = :id",
    "UPDATE item SET size = size % 7 + 2 WHERE id > :id RETURNING id, size",
    "UPDATE item SET anything = anything WHERE id = :id",
    "UPDATE item SET anything = n FROM (SELECT count(*) AS n FROM tag) WHERE id = :id",
    "UPDATE item SET anything = json_object('a', :size / 3.0, 'b', ';') WHERE id = :id -- a comment",
    "UPDATE OR IGNORE item SET id = id + 1 WHERE id = :id AND id NOT IN (SELECT item FROM part)",
    "UPDATE names SET name = :name WHERE id = :id",
    "DELETE FROM item WHERE id = :id AND id NOT IN (SELECT item FROM part) RETURNING name",
    "INSERT INTO part (item) SELECT id FROM item WHERE id = :id",
    "INSERT INTO part (item) VALUES (-1)",
    "DELETE FROM part",
    "DELETE FROM history;",
    "INSERT INTO tag SELECT 'a', id, 1 FROM item WHERE id <= :id ON CONFLICT DO UPDATE SET uses = uses + 1 RETURNING *",
    "REPLACE INTO tag (name, item) SELECT 'A', id FROM item WHERE id = :id",
    "DELETE FROM tag WHERE item = :id",
    "REPLACE INTO bulk VALUES (:id, zeroblob(:size * 1500))",
    "DELETE FROM bulk",
    "UPDATE skew SET a = b, b = a",
    "INSERT INTO crowded (label) VALUES (:label)",
    "DELETE FROM crowded",
    "INSERT INTO default_{name} VALUES (:label, 7)",
    # The row depends on the index that the planner picks, which depends on the statistics that the connection has
    # loaded.
    "INSERT INTO drawn SELECT :label, id FROM skew WHERE a = 0 AND b = 0 LIMIT 1 RETURNING label, made",
    "REPLACE INTO owner VALUES (100 + :id)",
)
_MADE_UP_WRITES = (
    "INSERT INTO default_{name} (label) VALUES (:label)",
    "INSERT INTO default_{name} (label) VALUES (:label), (:label || '+') RETURNING label, made",
    "INSERT OR REPLACE INTO default_{name} VALUES (:label, NULL) RETURNING label, made",
    "INSERT INTO trigger_{name} VALUES (:label, :size > 2)",
    "INSERT INTO drawn SELECT :label, value FROM view_{name} RETURNING label, made",
    "UPDATE drawn SET label = :label || rowid, made = (SELECT value FROM view_{name}) WHERE rowid = :id",
    "INSERT INTO drawn VALUES (:label, randomblob(4)) RETURNING label, made",
    "INSERT INTO drawn VALUES (:label, julianday(:now)) RETURNING label, made",
    "INSERT INTO drawn SELECT :label, id FROM skew ORDER BY random() LIMIT 1 RETURNING label, made",
    "INSERT INTO drawn VALUES (:label, last_insert_rowid() || '/' || changes()) RETURNING label, made",
    "INSERT INTO counted VALUES (:label)",
    f"REPLACE INTO crowded VALUES ({LARGEST_ROWID}, :label)",
    f"REPLACE INTO crowded VALUES ({LARGEST_ROWID}, :label), (NULL, :label || '+') RETURNING label, made",
    "INSERT INTO crowded (label) VALUES (:label) RETURNING label, made",
    "INSERT INTO request VALUES ('rowid', :label)",
    "INSERT OR IGNORE INTO owner VALUES (1); INSERT INTO owned VALUES (1, :label)",
    "UPDATE clock SET serial = :label; DELETE FROM owner",
)
# These often fail, or can only run on the leader.
_OTHERS = (
    "INSERT {conflict} INTO item (name, size) VALUES (:label, 1), (:name, :size)",
    "UPDATE {conflict} item SET size = size + 85",
    "INSERT INTO part (item) VALUES (:id)",
    "INSERT INTO part (item) VALUES (-2 - :id % 2)",
    "INSERT INTO tag (name, item) VALUES ('b', :id)",
    "INSERT INTO history (size) VALUES (:name)",
    "DELETE FROM item WHERE id = :id",
    "UPDATE item SET anything = json(:name)",
    "UPDATE item SET anything = date('2026-01-31', '+1 month') WHERE id = :id",
    "UPDATE item SET anything = :value WHERE id = :id /* a comment without its end",
    "SELECT count(*) FROM pragma_foreign_key_check('part')",
    "INSERT INTO missing VALUES (1)",
    "INSERT INTO search VALUES ('a ' || :label)",
    "INSERT INTO page (body) VALUES ('a page ' || :label)",
    "INSERT {conflict} INTO page VALUES (NULL, 'a ' || :label), (:id, 'b')",
    "UPDATE search SET body = :name || ' a' WHERE rowid = :id",
    "DELETE FROM search WHERE rowid = :id",
    "ANALYZE",
    "ANALYZE skew",
    "UPDATE skew SET a = b, b = a; ANALYZE skew",
    "DROP INDEX IF EXISTS extra; CREATE INDEX extra ON history (size)",
    "PRAGMA defer_foreign_keys = ON",
    "REPLACE INTO bulk VALUES (:id, zeroblob(2500000)); UPDATE bulk SET data = x'01' WHERE id = :id",
)
_SERIES = (
    "INSERT INTO item (name, anything) VALUES (:label, :value)",
    "INSERT INTO item (name) VALUES (:name) ON CONFLICT DO NOTHING",
    "UPDATE item SET size = :size WHERE id = :id",
    "INSERT INTO tag (name, item) VALUES (:label, :id)",
    "INSERT INTO default_{name} (label) VALUES (:label)",
)
_SAVEPOINTS = ("SAVEPOINT one", "SAVEPOINT two", "RELEASE one", "RELEASE two", "ROLLBACK TO one", "ROLLBACK TO two")
_VALUES = (None, 0, -(2**63), 1.0, -0.0, 0.1 + 0.2, 1e300, "", "1", "née 🐍", b"", b"\0\xff", "long " * 1500)


class Step(NamedTuple):
    """A statement. If `parameters` is a list, it is for `executemany`."""

    sql: str
    parameters: dict | list


class Author:
    """Generates random statements."""

    def __init__(self, choose: random.Random):
        self._choose = choose
        self._labels = 0

    def transaction(self):
        """Return a transaction's steps. About half of the transactions can run entirely on a replica."""
        kinds = {_QUERIES: 3, _PLAIN_WRITES: 6, _SAVEPOINTS: 2, _SERIES: 0.5}
        if self._choose.random() < 0.5:
            kinds |= {_MADE_UP_WRITES: 4, _OTHERS: 2}
        steps = []
        for templates in self._choose.choices(list(kinds), list(kinds.values()), k=self._choose.randint(1, 9)):
            if templates is _SAVEPOINTS and not any(step.sql.startswith("SAVEPOINT") for step in steps):
                steps += [Step("SAVEPOINT one", {}), Step("SAVEPOINT two", {})]
            else:
                steps += self._steps(templates)
        if self._choose.random() < 0.5:
            steps.append(Step(MADE_UP_CONTENT, {}))
        return steps

    def plain_write(self):
        return self._steps(_PLAIN_WRITES)[0]

    def _steps(self, templates):
        script = self._choose.choice(templates).format(
            name=self._choose.choice(list(_MAKERS)),
            conflict=self._choose.choice(("", "OR FAIL", "OR IGNORE", "OR ROLLBACK")),
        )
        if templates is _SERIES:
            return [Step(script, [self._parameters() for _ in range(self._choose.choice((1, 3, 12, 70)))])]
        return [Step(sql, self._parameters()) for sql in script.split("; ")]

    def _parameters(self):
        self._labels += 1
        return {
            "label": f"<{self._labels}>",
            "id": self._choose.randint(1, 6),
            "name": self._choose.choice("abcde"),
            "size": self._choose.randint(1, 9),
            "value": self._choose.choice(_VALUES),
            "now": "now",
        }
