"""Generates seeded scripts that use all of SQLite's features, and describes databases so that they can be compared.

Many statements fail on purpose, for example on a constraint. They must then fail everywhere.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from dbaccessor.sql import internal_tables
from dbaccessor.sql.tokens import quoted

Statement = tuple[str, tuple[object, ...]]
# Returns the rows of a query, or None if SQLite rejects it.
Query = Callable[[str], list[tuple[object, ...]] | None]

_NAMES = ("t", "Order", "a b", 'q"t', "it's", "größe", "表", "without", "a,b", "select", "schema_change_", "x(y)")
_TYPES = ("", "INTEGER", "TEXT", "REAL", "BLOB", "NUMERIC", "VARCHAR(5)", "BOOLEAN", "DATE", "DATETIME", "TIMESTAMP")
_STRICT_TYPES = ("INT", "TEXT", "REAL", "BLOB", "ANY", "ANY", "ANY")
_DEFAULTS = ("0", "-1.5", "'x'", "x'00ff'", "true", "NULL", "'7'", "9e999", "(1 + 1)", "plain")
_EXPRESSIONS = (
    *("{}", "typeof({})", "length({})", "{} + 1", "{} * 0.1", "hex({})", "{} IS NULL", "hex({}) || 'é'", "abs({})"),
    *("json_extract(hex({}), '$.a')", "json_valid(quote({}))", "{} COLLATE NOCASE", "coalesce({}, 'none')"),
    *("quote({}) REGEXP '[1-5]'", "CASE WHEN {} > 0 THEN 'y' END", "date(quote({}))", "{} IN (1, 'a', NULL)"),
)
_CONDITIONS = ("{} IS NOT 3", "length({}) < 9000", "typeof({}) != 'real'", "hex({}) REGEXP '^[0-9A-F]*$'", "{} > ''")
_VALUES = (
    *(None, 0, 1, -1, 3, 2**63 - 1, -(2**63), 2**53 + 1, 0.1, -0.0, 1e308, 5e-324, float("inf"), 3.0),
    *("", "a", "A", "a ", "7", "1e3", "größe 表 😀", "it's\n\t", '{"a": 1}', "2026-01-02 03:04:05"),
    *(b"", b"\0", b"\xff\0a"),
)
_WORDS = ("red", "green", "running", "größe", "a")
_MODULES = (
    *("fts5 (a, b)", "fts5 (a, b UNINDEXED, tokenize = porter)", "fts5 (a, b, tokenize = trigram)", "fts4 (a, b)"),
    *("fts3 (a, b)", "fts5 (a, b, content = '')", "rtree (id, a, b)", "rtree_i32 (id, a, b)"),
)
# This column holds the time of the write, which differs between runs. Its CHECK becomes false a second later.
_CLOCK = "clock"


@dataclass
class _Table:
    name: str
    columns: list[str] = field(default_factory=list)
    is_strict: bool = False
    expires: bool = False
    is_parent: bool = False


class Script:
    """An endless series of statements. Its triggers write to the table `trigger_log`."""

    def __init__(self, seed: int, trigger_log: str = "schema_change") -> None:
        self._trigger_log = trigger_log
        self._random = random.Random(seed)
        self._tables: list[_Table] = []
        self._virtual: list[tuple[str, str]] = []
        self._others: list[str] = []
        self._count = 0

    def take(self, count: int) -> list[Statement]:
        makers = {self._table: 4, self._insert: 24, self._change: 5, self._index: 4, self._alter: 5, self._view: 1}
        makers |= {self._trigger: 1, self._module: 1, self._search: 4, self._drop: 1, self._rare: 2}
        found: list[Statement] = []
        while len(found) < count:
            (make,) = self._random.choices(list(makers), list(makers.values())) if self._tables else (self._table,)
            found += ((each, ()) if isinstance(each, str) else each for each in make())
        return found

    def _pick(self, *choices: str) -> str:
        return self._random.choice(choices)

    def _maybe(self, text: str, chance: float = 0.15) -> str:
        return text if self._random.random() < chance else ""

    def _name(self) -> str:
        self._count += 1
        return quoted(f"{self._pick(*_NAMES)}{self._count}")

    def _of(self, table: _Table, forms: tuple[str, ...] = ("{}",)) -> str:
        return self._pick(*forms).format(self._pick(*table.columns))

    def _value(self, limit: int = 20000) -> object:
        size = min(limit, self._random.choice((1, 50, 4000, 20000)))
        made = (self._random.randint(-99, 99), self._random.random(), self._random.randbytes(size), "word " * size)
        return self._random.choice(self._random.choice((_VALUES, made)))

    def _column(self, table: _Table) -> str:
        """Return a column's definition, and record its name unless it is generated."""
        name, kind = self._name(), self._pick(*(_STRICT_TYPES if table.is_strict else _TYPES))
        rules = self._maybe(" NOT NULL", 0.1) + self._maybe(f" COLLATE {self._pick('NOCASE', 'RTRIM')}")
        if table.columns and self._maybe("generated", 0.25):
            return f"{name} {kind} AS ({self._of(table, _EXPRESSIONS)}){self._maybe(' STORED', 0.3)}{rules}"
        table.columns.append(name)
        rules += self._maybe(f" DEFAULT {self._pick(*_DEFAULTS)}", 0.4)
        return f"{name} {kind}{rules}{self._maybe(f' CHECK ({self._pick(*_CONDITIONS).format(name)})')}"

    def _table(self) -> Iterator[str]:
        table = _Table(self._name(), is_strict=bool(self._maybe("strict")))
        parts = [self._column(table) for _ in range(self._random.choice((1, 2, 3, 5, 12)))]
        options = ["STRICT"] * table.is_strict
        if self._maybe("expires", 0.3):
            table.expires = True
            parts.append(f"{_CLOCK} TEXT DEFAULT CURRENT_TIMESTAMP CHECK ({_CLOCK} >= CURRENT_TIMESTAMP)")
        if (parents := [t.name for t in self._tables if t.is_parent]) and self._maybe("refers", 0.4):
            action = self._pick("ON DELETE CASCADE", "ON DELETE SET NULL", "DEFERRABLE INITIALLY DEFERRED")
            parts.append(f"parent INT DEFAULT 1 REFERENCES {self._pick(*parents)} {action}")
        match self._pick("rowid", "alias", "key", "without"):
            case "alias":
                parts.append(f"id INTEGER PRIMARY KEY{self._maybe(' AUTOINCREMENT', 0.5)}")
                table.is_parent = True
            case "key" | "without" as kind:
                parts.append(f"PRIMARY KEY ({self._of(table)}{self._maybe(' DESC')}, {self._of(table)})")
                options += ["WITHOUT ROWID"] * (kind == "without")
        if self._maybe("unique"):
            parts.append(f"UNIQUE ({self._of(table)}) ON CONFLICT {self._pick('REPLACE', 'IGNORE', 'ABORT')}")
        self._tables.append(table)
        yield f"CREATE TABLE {table.name} ( -- a comment\n{', '.join(parts)}) {', '.join(options)}"

    def _insert(self) -> Iterator[Statement]:
        table = self._random.choice(self._tables)
        columns = self._random.sample(table.columns, self._random.randint(1, len(table.columns)))
        verb = f"INSERT {self._pick('', 'OR REPLACE', 'OR IGNORE')} INTO {table.name} ({', '.join(columns)})"
        if self._maybe("many", 0.1):
            many = "WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 400)"
            values = ", ".join(self._pick("n", "n * 0.5", "printf('%0*d', n, n)", "zeroblob(n)") for _ in columns)
            yield f"{many} {verb} SELECT {values} FROM s", ()
        else:
            upsert = self._maybe(f" ON CONFLICT DO UPDATE SET {columns[0]} = excluded.{columns[0]}")
            yield f"{verb} VALUES ({', '.join('?' * len(columns))}){upsert}", tuple(self._value() for _ in columns)

    def _change(self) -> Iterator[Statement]:
        table = self._random.choice(self._tables)
        where = self._maybe(f" WHERE {self._of(table, ('length({}) % 2', '{} % 3 = 1', *_CONDITIONS))}", 0.9)
        if self._maybe("deletes", 0.4):
            yield f"DELETE FROM {table.name}{where}", ()
        else:
            # Writing a large value to a thousand rows would make a transaction big enough to depose the leader.
            yield f"UPDATE OR IGNORE {table.name} SET {self._of(table)} = ?{where}", (self._value(300),)

    def _index(self) -> Iterator[str]:
        table, name = self._random.choice(self._tables), self._name()
        terms = (self._of(table, self._random.choice((("{}", "{} DESC"), _EXPRESSIONS))) for _ in range(2))
        where = self._maybe(f" WHERE {self._of(table, _CONDITIONS)}", 0.4)
        self._others.append(f"INDEX {name}")
        yield f"CREATE {self._maybe('UNIQUE ')}INDEX {name} ON {table.name} ({', '.join(terms)}){where}"

    def _alter(self) -> Iterator[str]:
        table = self._random.choice(self._tables)
        match self._pick("add", "add", "add", "add", "rename", "rename column", "drop"):
            # ADD may check all rows again. The result would then depend on the clock.
            case "add" if not table.expires:
                # The statement may be rejected, so later statements do not rely on the column.
                yield f"ALTER TABLE {table.name} ADD {self._column(_Table('', [*table.columns], table.is_strict))}"
            case "rename":
                old, table.name = table.name, self._name()
                yield f"ALTER TABLE {old} RENAME TO {table.name}"
            case "rename column":
                old, table.columns[0] = table.columns[0], self._name()
                yield f"ALTER TABLE {table.name} RENAME {old} TO {table.columns[0]}"
            case "drop" if len(table.columns) > 1:
                yield f"ALTER TABLE {table.name} DROP COLUMN {table.columns.pop()}"

    def _view(self) -> Iterator[str]:
        table, name = self._random.choice(self._tables), self._name()
        value = self._of(table, (*_EXPRESSIONS, "rank() OVER (ORDER BY {})", "count(DISTINCT {})"))
        self._others.append(f"VIEW {name}")
        yield f"CREATE VIEW {name} (a) AS SELECT {value} FROM {table.name}"
        yield f"CREATE TRIGGER {self._name()} INSTEAD OF INSERT ON {name} BEGIN SELECT RAISE(ABORT, 'no; no'); END"

    def _trigger(self) -> Iterator[str]:
        table, name = self._random.choice(self._tables), self._name()
        event, row = self._random.choice((("AFTER INSERT", "new"), ("BEFORE UPDATE", "new"), ("AFTER DELETE", "old")))
        self._others.append(f"TRIGGER {name}")
        yield f"CREATE TABLE IF NOT EXISTS {self._trigger_log} (script)"
        body = f"INSERT INTO {self._trigger_log} VALUES (typeof({row}.{self._of(table)}));"
        yield f"CREATE TRIGGER {name} {event} ON {table.name} BEGIN {body} END"

    def _module(self) -> Iterator[str]:
        self._virtual.append((self._name(), self._pick(*_MODULES)))
        yield "CREATE VIRTUAL TABLE {} USING {}".format(*self._virtual[-1])

    def _search(self) -> Iterator[Statement]:
        if self._virtual:
            name, module = self._random.choice(self._virtual)
            texts = (" ".join(self._random.choices(_WORDS, k=self._random.choice((1, 3, 900)))) for _ in range(2))
            values = sorted(self._random.uniform(-99, 99) for _ in range(2)) if "rtree" in module else texts
            yield f"INSERT INTO {name} (a, b) VALUES (?, ?)", tuple(values)
            if self._maybe("deletes"):
                yield f"DELETE FROM {name} WHERE rowid = 2", ()

    def _drop(self) -> Iterator[str]:
        if self._others and self._maybe("other", 0.6):
            yield f"DROP {self._others.pop(self._random.randrange(len(self._others)))}"
        elif not (table := self._random.choice(self._tables)).is_parent:
            self._tables.remove(table)
            yield f"DROP TABLE {table.name}"

    def _rare(self) -> Iterator[str]:
        table = self._random.choice(self._tables)
        yield self._pick(
            f"ANALYZE {table.name}",
            f"REINDEX {table.name}",
            f"PRAGMA user_version = {self._random.randrange(2**31)}",
            f"CREATE TABLE {self._name()} AS SELECT {self._of(table)}, {self._of(table, _EXPRESSIONS)} AS b"
            f" FROM {table.name} NOT INDEXED",
            f"CREATE TABLE {self._name()} (a CHECK (a < 0x1ffffffffffffffff))",
            f"CREATE TABLE {self._name()} (a CHECK (a COLLATE missing != ''))",
        )


def describe(query: Query) -> dict[str, object]:
    """Return the schema, each table's rows with their types and rowids, and the result of SQLite's own check."""

    def rows(sql: str) -> list[str] | None:
        found = query(sql)
        return None if found is None else sorted(map(repr, found))

    found: dict[str, object] = {"user_version": rows("PRAGMA user_version")}
    schema = query("SELECT type, name, tbl_name, sql FROM sqlite_schema")
    assert schema is not None
    virtual = tuple(f"{name}_" for _, name, _, sql in schema if str(sql).startswith("CREATE VIRTUAL"))
    for kind, name, table, sql in (row for row in schema if row[2] not in internal_tables.RESERVED):
        found[f"{kind} {name}"] = table, str(sql)
        source = quoted(str(name))
        if str(name).startswith(virtual):
            continue  # How a virtual table stores its rows depends on the page size.
        if name == "sqlite_stat1":
            found[f"rows of {name}"] = rows("SELECT * FROM sqlite_stat1")
        elif kind in ("table", "view"):
            columns = [c for c in query(f"PRAGMA table_xinfo({source})") or () if c[1] != _CLOCK and c[6] != 1]
            stored = ", ".join(quoted(str(c[1])) for c in columns if c[6] != 2)
            key = "" if kind == "view" or "WITHOUT ROWID" in str(sql) else "rowid, "
            found[f"rows of {name}"] = rows(f"SELECT {key}{stored} FROM {source}")
            for column in (c[1] for c in columns if c[6] == 2):  # Each of these may fail.
                found[f"{column} of {name}"] = rows(f"SELECT {quoted(str(column))} FROM {source}")
        if "USING fts" in str(sql):
            found[f"matches in {name}"] = rows(f"SELECT rowid FROM {source} WHERE {source} MATCH 'green'")
        elif kind == "table" and _CLOCK not in str(sql):
            found[f"check of {name}"] = rows(f"PRAGMA integrity_check({source})")
    return found
