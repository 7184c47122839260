"""Generates seeded cases, which are short series of calls whose results could silently differ from those of a file.

Keys and values come from small sets, so that many rows conflict. A case may fail, or be rejected by the cluster.
"""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from typing import Literal, NamedTuple

from samples import random_queries, random_sql
from samples.random_sql import Statement

# Each of these has the primary key `id`, and accepts a row that has nothing else.
WATCHED_TABLES = ("item", "token", "login")
# SQLite versions disagree on how to round and format reals, and on JSON escapes.
_PRICE_EXPRESSIONS = ("round(price, 2)", "CAST(price / 3 AS TEXT)", "printf('%.2f', price)", "cents")
_SCHEMA = f"""
CREATE TABLE product (
    id INTEGER PRIMARY KEY, price REAL, cents AS (round(price, 2) * 100), label AS (price || '') STORED
);
{"".join(f"CREATE INDEX by_price_{n} ON product ({each});" for n, each in enumerate(_PRICE_EXPRESSIONS))}
CREATE INDEX rounded_up ON product (id) WHERE round(price, 2) > price;
CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT UNIQUE, size INT CHECK (size < 9), half AS (size / 2.0) STORED);
CREATE TABLE part (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, size REFERENCES item ON DELETE CASCADE);
CREATE TABLE token (id PRIMARY KEY, name TEXT, size UNIQUE ON CONFLICT REPLACE) WITHOUT ROWID;
CREATE UNIQUE INDEX by_name ON token (lower(name));
CREATE TABLE tree (id INTEGER PRIMARY KEY, name TEXT, size REFERENCES tree ON DELETE SET NULL);
CREATE TRIGGER pruned AFTER DELETE ON tree BEGIN INSERT INTO part (name) VALUES (old.name); END;
CREATE TRIGGER grown AFTER INSERT ON tree WHEN new.name = 'b' BEGIN INSERT INTO part (name) VALUES (new.id); END;
CREATE TRIGGER skipped BEFORE INSERT ON tree WHEN new.name = 'c' BEGIN SELECT RAISE(IGNORE); END;
CREATE VIEW shelf AS SELECT id, name, size FROM item;
CREATE TRIGGER shelved INSTEAD OF INSERT ON shelf BEGIN INSERT INTO item VALUES (new.id, new.name, new.size); END;
CREATE TABLE login (id INTEGER PRIMARY KEY, name TEXT, size INT);
CREATE UNIQUE INDEX one_large ON login (CASE WHEN size > '2' THEN name END);
CREATE UNIQUE INDEX by_parity ON login (size, id % 2) WHERE size < 3;
CREATE TABLE customer (id INTEGER PRIMARY KEY);
INSERT INTO customer VALUES {", ".join(f"({n})" for n in range(9))};
CREATE TABLE purchase (id INTEGER PRIMARY KEY, name TEXT, size REFERENCES customer);
CREATE TABLE orphan (purchase INTEGER REFERENCES purchase);
INSERT INTO orphan VALUES {", ".join(f"({n})" for n in range(15, 400, 5))};
CREATE TABLE invoice (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, size INT);
CREATE TABLE journal (invoice, previous, name);
CREATE TRIGGER noted BEFORE INSERT ON invoice BEGIN
    INSERT INTO journal SELECT max(seq) + 1, (SELECT max(id) FROM invoice), new.name
    FROM sqlite_sequence WHERE name = 'invoice';
END;
CREATE TABLE document (id INTEGER PRIMARY KEY, body TEXT, name AS (body ->> 'name'), copy);
CREATE INDEX by_document_name ON document (name);
CREATE TABLE event (id INTEGER PRIMARY KEY, modifier, at DEFAULT (datetime(86400, 'unixepoch', 'localtime')));
CREATE VIEW local_event AS SELECT id, datetime(id, 'unixepoch', 'localtime') AS at FROM event;
CREATE TRIGGER moved AFTER UPDATE OF modifier ON event BEGIN UPDATE event SET at = datetime(at, 'utc'); END;
INSERT INTO event (modifier) VALUES ('localtime'), ('+1 day');
{random_queries.SCHEMA}
"""
_PRICES = tuple(n / 1000 for n in range(5, 3000, 50))
_NAMES = ("a", "A", "b", "c", "d", "e", "f", "it's; --", "größe 😀", "7", None)
_JSON_STRINGS = ("admin", "admin\0x", "\0", "é😀", 'a"b\\', "\\u0000", "line\n\t", "\ud83d", "\x7f\x01", "a/b")
_JSON_EXPRESSIONS = (
    *("{} ->> 'name'", "{} -> 'name'", "json_extract({}, '$.name')", "json({})", "json(jsonb({}))"),
    *("length({} ->> 'name')", "hex({} ->> 'name')", "json_quote({} ->> 'name')", "json_set({}, '$.b', 'é\\')"),
    *("(SELECT max(value) FROM json_each({}))", "(SELECT max(key) FROM json_tree({}))"),
)
_TIMES = (
    *("datetime(0, 'unixepoch', 'localtime')", "time('2026-07-01 12:00', 'UTC')", "datetime(id, 'unixepoch')"),
    *("datetime(0, 'unixepoch', 'local' || 'time')", "datetime(0, 'unixepoch', modifier)", "date(0, '+1 day')"),
)
_CONFLICT_CLAUSES = ("", "", "OR REPLACE", "OR REPLACE", "OR IGNORE", "OR FAIL")
_COMMENTS = ("", "", "", " /* a; 'b */", " -- c; END\n")
_UPSERTS = ("", "", "", " ON CONFLICT DO NOTHING", " ON CONFLICT DO UPDATE SET size = excluded.size")


class Call(NamedTuple):
    """One method call. `statements` lists what it runs: one for each row of `executemany`, or line of a script.

    A `flush` has an INSERT for each object, and stands for a SQLAlchemy session that adds them and commits.
    """

    method: Literal["query", "execute", "executemany", "executescript", "flush"]
    statements: list[Statement]
    has_begin: bool = False

    @property
    def arguments(self) -> tuple[object, ...]:
        if self.method == "executescript":
            script = "".join(f"{sql};\n" for sql, _ in self.statements)
            return (f"BEGIN;\n{script}COMMIT" if self.has_begin else script,)
        if self.method == "executemany":
            return self.statements[0][0], [values for _, values in self.statements]
        return self.statements[0]


class Case(NamedTuple):
    """Writes, and the queries that follow them. If it is not repeatable, the writes may only be committed once."""

    writes: list[Call]
    queries: list[Call]
    is_repeatable: bool = True


def query(sql: str, *values: object) -> Call:
    return Call("query", [(sql, values)])


def execute(sql: str, *values: object) -> Call:
    return Call("execute", [(sql, values)])


class Cases:
    """The initial content of a database, and an endless series of cases for it."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._pick = self._random.choice
        self._script = random_sql.Script(seed, trigger_log="trigger_log")  # The default name would prevent watches.
        self.schema = _SCHEMA
        self.content: list[Statement] = [
            *(("INSERT INTO product (price) VALUES (?)", (price,)) for price in _PRICES),
            *((random_queries.INSERT, (value,)) for value in random_queries.VALUES),
            *(("INSERT INTO document (body) VALUES (?)", (self._document(),)) for _ in range(4)),
            *(self._insert(table) for table in ("item", "part", "token", "tree", "login", "purchase", "invoice") * 6),
            *self._script.take(25),
        ]

    def __iter__(self) -> Iterator[Case]:
        """Yield rounds that have every kind of case, so that a short run omits none."""
        makers = [self._rows, self._rows, self._many, self._many, self._lines, self._prices, self._json, self._time]
        makers += [self._any_statement, self._any_statement, self._any_queries]
        makers += [self._load, self._load, self._flush, self._flush]
        while True:
            for make in self._random.sample(makers, len(makers)):
                yield make()

    def _table(self) -> str:
        return self._pick(("item", "item", "token", "token", "part", "tree", "login", "login", "purchase", "invoice"))

    def _row(self, table: str) -> tuple[object, ...]:
        key = self._random.randint(0, 12)
        is_generated = table != "token" and self._random.random() < 0.4
        return None if is_generated else key, self._pick(_NAMES), self._pick((None, *range(10)))

    def _insert(self, table: str) -> Statement:
        target, upsert = table, self._pick(_UPSERTS)
        if table == "item" and self._random.random() < 0.2:
            target, upsert = "shelf", ""
        verb = f"INSERT {self._pick(_CONFLICT_CLAUSES)} INTO {target} (id, name, size)"
        return f"{verb} VALUES (?, ?, ?){upsert}", self._row(table)

    def _change(self, table: str) -> Statement:
        update = f"UPDATE {self._pick(_CONFLICT_CLAUSES)} {table} SET"
        sql = self._pick(
            (
                f"{update} name = ?2, size = ?3 WHERE id = ?1",
                f"{update} size = ?3 WHERE id > ?1 OR name = ?2",
                f"{update} id = id + 1 WHERE id = ?1 OR name = ?2 OR size = ?3",
                f"DELETE FROM {table} WHERE id = ?1 OR name = ?2 OR size = ?3",
            )
        )
        return sql, self._row(table)

    def _write(self, table: str) -> Statement:
        return self._pick((self._insert, self._insert, self._change))(table)

    def _with_counters(self, *writes: Call) -> Case:
        """Follow each write with a call that returns or stores a counter."""
        calls = []
        for write in writes:
            counter = self._pick(("changes()", "last_insert_rowid()"))
            row = f"(NULL, {counter} || '')"
            stores = (
                execute(f"UPDATE document SET copy = {counter} WHERE id = 1"),
                execute(f"INSERT INTO part (id, name) VALUES {row}, {row}"),
                Call("executemany", [(f"INSERT INTO part (size, name) VALUES (?, {counter})", (None,))] * 5),
            )
            calls += [write, self._pick((query(f"SELECT {counter}"), self._pick(stores)))]
        return Case(calls, [])

    def _rows(self) -> Case:
        table = self._table()
        (first, first_values), (second, second_values) = self._write(table), self._write(table)
        ending = self._pick(("", " RETURNING id, name"))
        rows = (*self._row(table), *self._row(table))
        pair = f"INSERT {self._pick(_CONFLICT_CLAUSES)} INTO {table} (id, name, size) VALUES (?, ?, ?), (?, ?, ?)"
        last = self._pick((execute(pair, *rows), execute(second, *second_values)))
        return self._with_counters(execute(first + ending, *first_values), last)

    def _many(self) -> Case:
        table = self._table()
        sql, _ = self._write(table)
        rows = [self._row(table) for _ in range(self._pick((1, 3, 5, 8, 20)))]
        if self._random.random() < 0.1:
            rows[-1] = rows[-1][:2]
        return self._with_counters(Call("executemany", [(sql, row) for row in rows]))

    def _lines(self) -> Case:
        table = self._table()
        writes = [self._write(table) for _ in range(3)]
        lines = [(_with_literals(self._pick(writes)[0], self._row(table)), ()) for _ in range(self._pick((2, 5, 12)))]
        lines = [(sql + self._pick(_COMMENTS), ()) for sql, _ in lines]
        return self._with_counters(Call("executescript", lines, has_begin=self._random.random() < 0.3))

    def _new_rows(self) -> list[Statement]:
        """Return INSERTs of rows with generated ids. Some purchases have no customer, and some adopt an orphan."""
        table = self._pick(("purchase", "purchase", "invoice", "invoice", "part", "login"))
        verb = "REPLACE" if table == "login" else "INSERT"
        rows = [(None, *self._row(table)[1:]) for _ in range(self._pick((4, 8, 12)))]
        return [(f"{verb} INTO {table} (id, name, size) VALUES (?, ?, ?)", row) for row in rows]

    def _load(self) -> Case:
        statements = self._new_rows()
        lines = [(_with_literals(*statement), ()) for statement in statements]
        return self._with_counters(self._pick((Call("executemany", statements), Call("executescript", lines))))

    def _flush(self) -> Case:
        statements = [(sql.replace("REPLACE", "INSERT"), row) for sql, row in self._new_rows()]
        if self._random.random() < 0.3:
            first_id = self._random.randrange(500)
            statements = [(sql, (first_id + n, *row[1:])) for n, (sql, row) in enumerate(statements)]
        return Case([Call("flush", statements)], [])

    def _prices(self) -> Case:
        def condition() -> str:
            term = self._pick(_PRICE_EXPRESSIONS)
            return f"{term} IN (SELECT {term} FROM product NOT INDEXED WHERE id % 7 = {self._random.randrange(7)})"

        write = self._pick(
            (
                execute("REPLACE INTO product (id, price) VALUES (?, ?)", self._random.randint(1, 60), 2.675),
                execute(f"UPDATE product SET price = price + 0.01 WHERE {condition()} RETURNING cents, label"),
                execute("DELETE FROM product WHERE round(price, 2) = round(?, 2)", self._pick(_PRICES)),
            )
        )
        rounded_up = query("SELECT id FROM product INDEXED BY rounded_up WHERE round(price, 2) > price")
        return Case([write], [query(f"SELECT * FROM product WHERE {condition()}"), rounded_up])

    def _document(self) -> str:
        name, key = self._random.choices(_JSON_STRINGS, k=2)
        return json.dumps({"name": name, key: 1})

    def _json(self) -> Case:
        key = self._random.randint(1, 4)
        stored, selected, given = self._random.choices(_JSON_EXPRESSIONS, k=3)
        ending = self._pick(("", " RETURNING name"))
        writes = [
            execute(f"REPLACE INTO document (id, body) VALUES (?, ?){ending}", key, self._document()),
            execute(f"UPDATE document SET copy = {stored.format('body')} WHERE id = ?", key),
        ]
        queries = [
            query(f"SELECT {selected.format('body')}, copy FROM document WHERE id = ?", key),
            query(f"SELECT {given.format('?')}", self._document()),
            query("SELECT id FROM document WHERE name = ? ->> 'name'", self._document()),
        ]
        return Case(writes, queries)

    def _time(self) -> Case:
        modifier = self._pick(("localtime", "utc", "+1 hour"))
        write = self._pick(
            (
                execute("REPLACE INTO event (id, modifier) VALUES (2, ?)", modifier),
                execute("UPDATE event SET modifier = ? WHERE id = 2", modifier),
                execute(f"UPDATE event SET at = {self._pick(_TIMES)}"),
                Call(
                    "executemany", [("UPDATE event SET at = datetime(0, ?)", (each,)) for each in ("+1 day", modifier)]
                ),
            )
        )
        queries = (
            query(f"SELECT {self._pick(_TIMES)} FROM event"),
            query("SELECT datetime(0, 'unixepoch', ?)", modifier),
            query("SELECT * FROM local_event"),
        )
        return Case([write], [self._pick(queries)])

    def _any_statement(self) -> Case:
        return Case([Call("execute", [statement]) for statement in self._script.take(2)], [], is_repeatable=False)

    def _any_queries(self) -> Case:
        return Case([], [query(sql, *values) for sql, values in random_queries.take(5, self._random.getrandbits(32))])


def _with_literals(sql: str, row: tuple[object, ...]) -> str:
    for number, value in enumerate(row, 1):
        literal = "'" + value.replace("'", "''") + "'" if isinstance(value, str) else json.dumps(value)
        sql = sql.replace(f"?{number}", literal) if f"?{number}" in sql else sql.replace("?", literal, 1)
    return sql
