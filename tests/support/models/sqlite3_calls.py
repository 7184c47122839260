"""Hypothesis strategies for the calls that a sqlite3 program makes, on the schema of `sqlite3_twins`."""

from hypothesis import strategies as st

_LEVELS = ("", None, "DEFERRED", "IMMEDIATE", "exclusive")


def _texts(*templates):
    """Return a strategy that fills each {field} of one of the templates."""
    return st.sampled_from(templates).flatmap(
        lambda text: st.builds(text.format, **{name: it for name, it in _FIELDS.items() if f"{{{name}}}" in text})
    )


_FIELDS = {
    "id": st.integers(0, 4),
    "name": st.sampled_from(["'a'", "'b'", "'c'", "'d'", "NULL"]),
    "size": st.sampled_from([2, 5, 9, "NULL"]),
    "conflict": st.sampled_from(["", "", "OR IGNORE", "OR REPLACE", "OR ROLLBACK", "OR FAIL"]),
    "savepoint": st.sampled_from(["one", "One", '"two"']),
    "switch": st.sampled_from(["ON", "OFF"]),
    "level": st.sampled_from([*map(repr, _LEVELS), "'wrong'", "1"]),
    "mode": st.sampled_from([True, False, -1]),
}
_VALUES = st.one_of(
    st.sampled_from(["'a'", "None", "True", "1", "2**63", "[]", "bytearray(b'x')", "float('nan')", "1e999"]),
    st.one_of(st.integers(-(2**63), 2**63 - 1), st.floats(-1e300, 1e300), st.binary(max_size=9)).map(repr),
    st.text(max_size=9).map(repr),
)
_QUERIES = _texts(
    "SELECT * FROM item ORDER BY id",
    "SELECT count(*), max(size) AS most, avg(size) FROM item",
    "SELECT name FROM item WHERE id = {id};",
    "WITH a AS (SELECT * FROM part) SELECT * FROM a LEFT JOIN tag USING (item) ORDER BY id, name",
    "SELECT * FROM extra",
    "SELECT * FROM names",
    "SELECT 1, 'a', 1.5, x'00', NULL",
    "VALUES (1), (2)",
    "SELECT last_insert_rowid(), changes()",
    "SELECT type, name, sql FROM sqlite_master ORDER BY name",
    "SELECT * FROM sqlite_sequence",
    "SELECT json(name) FROM item WHERE id = {id} AND name IN ('a', 1)",
    "PRAGMA table_info(extra)",
    "PRAGMA user_version",
    "PRAGMA foreign_keys",
    "PRAGMA foreign_key_check(part)",
)
_WRITES = _texts(
    "INSERT {conflict} INTO item (name, size) VALUES ({name}, {size})",
    "insert {conflict} into item (id, name) values ({id}, {name})",
    "INSERT {conflict} INTO item (name) VALUES (NULL), ({name})",
    "INSERT INTO item (name) VALUES ({name}) RETURNING id, size",
    "INSERT INTO item (name) VALUES ({name}) ON CONFLICT (name) DO UPDATE SET size = size + 1",
    "/* why */ INSERT INTO part (item) VALUES ({id})",
    "WITH a AS (SELECT {id}) INSERT INTO part (item) SELECT * FROM a",
    "REPLACE INTO tag VALUES ({name}, {id})",
    "UPDATE {conflict} item SET size = size + {size}",
    "-- why\nUPDATE item SET name = {name} WHERE id = {id}",
    "DELETE FROM item WHERE id = {id}",
    "DELETE FROM part RETURNING item",
    "INSERT INTO extra (day) VALUES ('2026-01-02')",
)
_DEFINITIONS = _texts(
    "CREATE TABLE extra (day DATE, done BOOLEAN DEFAULT 2)",
    "CREATE INDEX IF NOT EXISTS by_size ON item (size)",
    "CREATE VIEW names AS SELECT name FROM item ORDER BY id",
    "CREATE TRIGGER no_zero BEFORE INSERT ON part WHEN new.item = 0 BEGIN SELECT raise(ROLLBACK, 'zero'); END",
    "ALTER TABLE extra ADD COLUMN note TEXT",
    "DROP TABLE extra",
    "PRAGMA user_version = {id}",
    "PRAGMA foreign_keys = {switch}",
    "PRAGMA query_only = {switch}",
)
_CONTROL = _texts(
    *(
        "BEGIN",
        "BEGIN",
        "begin deferred transaction",
        "BEGIN IMMEDIATE",
        "BEGIN EXCLUSIVE",
        "COMMIT",
        "END",
        "ROLLBACK",
    ),
    *("SAVEPOINT {savepoint}", "RELEASE {savepoint}", "ROLLBACK TO SAVEPOINT {savepoint}"),
)
_MISTAKES = _texts(
    *("CHOOSE 1", "SELECT 1; SELECT 2", "SELECT 'open", "SELECT missing FROM item", "SELECT ?"),
    *("BEGIN NOW", "COMMIT ALL", "SAVEPOINT", "RELEASE the one", "DELETE FROM", "DELETE FROM part; DELETE FROM tag"),
    *("INSERT INTO item (id) VALUES ('a')", "INSERT INTO part (item) VALUES (?)", "UPDATE item SET size = json('a')"),
)
_FETCHES = st.sampled_from(["cursor.fetchone()", "cursor.fetchmany()", "cursor.fetchmany(2)", "list(cursor)"])


def _executed(statements):
    return st.builds("[cursor.execute({!r}), {}, cursor.fetchall()]".format, statements, _FETCHES)


OPTIONS = st.fixed_dictionaries(
    {"isolation_level": st.sampled_from(_LEVELS)},
    optional={"autocommit": st.booleans()},
)
QUERY = _executed(_QUERIES)
WRITE = _executed(_WRITES)
CONTROL = _executed(_CONTROL) | st.sampled_from(["db.commit()", "db.rollback()"])
DEFINITION = _executed(_DEFINITIONS)
# For an empty statement, sqlite3 can raise the connection's previous error again. So a query goes first.
MISTAKE = _executed(_MISTAKES) | _executed(_texts("", "-- nothing")).map("[list(db.execute('SELECT 1')), {}]".format)
BINDING = st.builds(
    lambda sql, mark, holder, value: f"cursor.execute({sql.format(mark)!r}, {holder.format(value)}).fetchall()",
    st.sampled_from(["SELECT {}", "INSERT INTO item (name) VALUES ({}) RETURNING name"]),
    st.sampled_from(["?", "?1", ":a", "$a"]),
    st.sampled_from(["[{}]", "({},)", "dict(a={})", "dict(b={})", "[{}, 1]", "{}"]),
    _VALUES,
)
SEVERAL = st.one_of(
    st.builds(
        "cursor.executemany({!r}, {}({}))".format,
        _texts(
            "INSERT {conflict} INTO item (name) VALUES (?)",
            "INSERT INTO part (item) VALUES (?)",
            "UPDATE item SET size = size + 3 WHERE id = ?",
            "WITH a AS (SELECT ?) INSERT INTO item (name) SELECT * FROM a",
            "SELECT ?",
        ),
        st.sampled_from(["list", "iter"]),
        st.lists(st.sampled_from([(1,), (2,), (None,), (None,), (None,), ("a",), ()]), max_size=6),
    ),
    st.lists(_WRITES | _CONTROL | _DEFINITIONS, max_size=3).map(lambda it: f"cursor.executescript({'; '.join(it)!r})"),
    _WRITES.map("block(db, {!r})".format),
)
SETTING = _texts(
    "setattr(db, 'isolation_level', {level})",
    "setattr(cursor, 'row_factory', sqlite3.Row)",
    "setattr(db, 'row_factory', lambda cursor, row: (cursor.description, row))",
    "setattr(db, 'text_factory', bytes)",
    "setattr(cursor, 'arraysize', 2)",
    "(cursor := db.cursor())",
    "[cursor.close(), (closed := cursor), (cursor := db.cursor()), closed.fetchone()]",
    "[setattr(db, 'autocommit', {mode}), db.autocommit]",
)
