"""Generates long and deep SQL, with a shape for each recursion in SQLite that a statement can drive.

A shape takes a size and a source of randomness, and returns statements for a database that has `SCHEMA`. Any of them
may fail. The sizes reach beyond what a stack of 8 MiB holds, unless SQLite has a limit of its own.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator

Shape = Callable[[int, random.Random], list[str]]

SCHEMA = (
    "CREATE TABLE t (x UNIQUE, y)",
    "INSERT INTO t VALUES (1, 1), (2, 2)",
)
MAX_SIZES: dict[Shape, int] = {}

# Each of these puts a query with the single column x into another one.
_QUERIES = (
    "SELECT x FROM ({})",
    "SELECT DISTINCT x FROM ({}) LIMIT 5",
    "SELECT count(*) AS x FROM ({})",
    "SELECT x FROM t WHERE x IN ({})",
    "SELECT x FROM t WHERE EXISTS ({})",
    "SELECT ({}) AS x",
    "SELECT 1 AS x UNION ALL SELECT x FROM ({})",
    "SELECT x FROM ({}) UNION SELECT 1 ORDER BY 1",
    "SELECT sum(x) OVER (ORDER BY x) AS x FROM ({})",
    "SELECT x FROM (SELECT 1 AS x) RIGHT JOIN ({}) USING (x)",
    "WITH w AS MATERIALIZED ({}) SELECT x FROM w",
)
_EXPRESSIONS = (
    "{} + 1",
    "{} AND 1",
    "{} OR x = 7",
    "{} COLLATE nocase",
    "{} IS NOT NULL",
    "- {}",
    "NOT {}",
    "abs({})",
    "coalesce({}, 1)",
    "CAST({} AS TEXT)",
    "CASE WHEN {} THEN 1 END",
    "({}) IN (1, 2, 3)",
)


def generate(shape: Shape, seed: int) -> list[str]:
    """Return the statements of a shape. The seed 0 gives its largest size, and the others mostly large ones."""
    chance = random.Random(f"{shape.__name__}/{seed}")
    size = MAX_SIZES[shape] if seed == 0 else max(2, int(MAX_SIZES[shape] / 100 ** chance.random() ** 2))
    return shape(size, chance)


def _up_to(max_size: int) -> Callable[[Shape], Shape]:
    def register(shape: Shape) -> Shape:
        MAX_SIZES[shape] = max_size
        return shape

    return register


def _nest(templates: tuple[str, ...], core: str, depth: int, chance: random.Random) -> str:
    """Wrap `core` in one or two of the templates, `depth` times."""
    kinds = [template.split("{}") for template in chance.sample(templates, min(len(templates), chance.randint(1, 2)))]
    layers = chance.choices(kinds, k=depth)
    return "".join(before for before, _ in layers) + core + "".join(after for _, after in reversed(layers))


def _listed(template: str, count: int, separator: str = ", ") -> str:
    return separator.join(_numbered(template, count))


def _numbered(template: str, count: int) -> Iterator[str]:
    return (template.format(n=n + 1, previous=n) for n in range(count))


def _mixed_rows(count: int) -> str:
    """SQLite compiles such rows as a chain of UNION ALL."""
    return f"VALUES {_listed('(random())', count)}, (1), (2)"


@_up_to(20_000)
def inserted_rows(size, _chance):
    return [f"INSERT INTO t (y) {_mixed_rows(size)}"]


@_up_to(20_000)
def selected_rows(size, chance):
    query = f"SELECT column1 AS x FROM ({_mixed_rows(size)})"
    return [_nest(_QUERIES, query, 1, chance), f"{_mixed_rows(size)} UNION SELECT 1 ORDER BY 1"]


@_up_to(150_000)
def counted_rows(size, _chance):
    """SQLite turns this count into a sum with a term for each row."""
    return [f"SELECT count(*) FROM (VALUES {_listed('(random())', size)})"]


@_up_to(20_000)
def stored_rows(size, _chance):
    return [
        f"CREATE VIEW v AS {_mixed_rows(size)}",
        "SELECT max(column1) FROM v",
        f"CREATE TRIGGER filling AFTER DELETE ON t BEGIN INSERT INTO t (y) {_mixed_rows(size)}; END",
        "DELETE FROM t",
        "ALTER TABLE t RENAME y TO z",
    ]


@_up_to(60_000)
def nested_queries(size, chance):
    queries = [_nest(_QUERIES, "SELECT 1 AS x", depth, chance) for depth in (size, size // 200)]
    return [*queries, _nest(("SELECT * FROM ({})",), "SELECT 1", size, chance)]


@_up_to(100_000)
def nested_expressions(size, chance):
    return [f"SELECT 1 FROM t WHERE {_nest(_EXPRESSIONS, 'x', depth, chance)}" for depth in (size, size // 101)]


@_up_to(300_000)
def collations(size, _chance):
    """COLLATE does not count towards the depth of an expression."""
    return [f"SELECT x{' COLLATE nocase' * size} FROM t ORDER BY 1"]


@_up_to(250)
def stacked_expressions(size, chance):
    """SQLite's count of an expression's depth starts again within each of these."""
    templates = (
        "({}) COLLATE nocase",
        "(SELECT 1 FROM (SELECT {}))",
        "(WITH w AS (SELECT {}) SELECT 1)",
        "count() FILTER (WHERE {})",
        "count() OVER (ORDER BY {})",
        "sum(1 ORDER BY {})",
    )
    return [f"SELECT {_nest((template + '+1' * 900,), '1', size, chance)}" for template in templates]


@_up_to(8_000)
def chained_tables(size, chance):
    link = chance.choice(_QUERIES).format("SELECT x FROM c{previous}")
    return [f"WITH c0 AS (SELECT 1 AS x), {_listed(f'c{{n}} AS ({link})', size)} SELECT x FROM c{size}"]


@_up_to(2_000)
def chained_views(size, chance):
    link = _nest(_QUERIES, "SELECT x FROM v{previous}", 5, chance)
    return [
        "CREATE VIEW v0 AS SELECT x FROM t",
        *_numbered(f"CREATE VIEW v{{n}} AS {link}", size),
        f"SELECT x FROM v{size}",
    ]


@_up_to(60)
def flattened_expressions(size, chance):
    """Flattening substitutes each table's expression into the next one, past the limit on their depth."""
    expression = _nest(_EXPRESSIONS[:2], "x", 900, chance)
    tables = _listed(f"c{{n}} AS (SELECT {expression} AS x FROM c{{previous}})", size)
    return [f"WITH c0 AS (SELECT x FROM t), {tables} SELECT {chance.choice(['x', '1'])} FROM c{size} WHERE x"]


@_up_to(300)
def generated_columns(size, chance):
    columns = _listed(f"g{{n}} AS ({_nest(_EXPRESSIONS[:2], 'g{previous}', 400, chance)})", size)
    return [f"CREATE TABLE g (g0, {columns})", f"SELECT g{size} FROM g", f"DELETE FROM g WHERE g{size}"]


@_up_to(150)
def natural_joins(size, _chance):
    """The join condition gets a level for each column of each table."""
    return [
        f"CREATE TABLE wide ({_listed('c{n}', 1500)})",
        f"SELECT 1 FROM {_listed('wide AS w{n}', size, ' NATURAL JOIN ')}",
    ]


@_up_to(500)
def windows(size, _chance):
    """Each distinct window becomes a subquery."""
    return [f"SELECT {_listed('sum(x) OVER (ORDER BY x + {n})', size)} FROM t"]


@_up_to(50_000)
def upserts(size, _chance):
    clauses = (_listed("ON CONFLICT (x) DO UPDATE SET y = {n}", count, " ") for count in (size, size // 300))
    return [
        f"CREATE TRIGGER upsert{n} AFTER DELETE ON t BEGIN INSERT INTO t VALUES (1, 1) {clause}; END"
        for n, clause in enumerate(clauses)
    ] + ["DELETE FROM t"]


@_up_to(1_500)
def chained_triggers(size, chance):
    step = chance.choice(["INSERT INTO t{n} VALUES (1)", "INSERT INTO t{n} SELECT max(x) FROM t"])
    return [
        "CREATE TABLE t0 (x)",
        *_numbered("CREATE TABLE t{n} (x)", size),
        *_numbered(f"CREATE TRIGGER r{{n}} AFTER INSERT ON t{{previous}} BEGIN {step}; END", size),
        "INSERT INTO t0 VALUES (1)",
    ]


@_up_to(70_000)
def trigger_steps(size, _chance):
    return [f"CREATE TRIGGER long AFTER DELETE ON t BEGIN {'SELECT 1; ' * size}END", "DELETE FROM t"]


@_up_to(1_500)
def chained_foreign_keys(size, _chance):
    return [
        "CREATE TABLE t0 (x PRIMARY KEY)",
        *_numbered("CREATE TABLE t{n} (x PRIMARY KEY REFERENCES t{previous} ON DELETE CASCADE)", size),
        "DELETE FROM t0",
    ]


@_up_to(24_000)
def patterns(size, chance):
    operator, wildcard = chance.choice([("LIKE", "%"), ("GLOB", "*")])
    return [f"SELECT '{'a' * size}' {operator} '{f'{wildcard}a' * size}'"]


@_up_to(150_000)
def nested_json(size, _chance):
    text = '{"a":' * size + "1" + "}" * size
    # In JSONB, each level is an object with a length of four bytes, and the key "a".
    blob = "".join(f"ec{7 * level - 4:08x}1761" for level in range(size, 0, -1)) + "00"
    path = "$" + ".a" * size
    calls = ("json({0})", "json_pretty({0})", "json_patch({0}, {0})", f"json_type({{0}}, '{path}')")
    return [
        *(f"SELECT length({call.format(value)})" for call in calls for value in (f"'{text}'", f"x'{blob}'")),
        f"SELECT length(json_set('{{}}', '{path}', 1))",
        f"SELECT json_valid(x'{blob}', 8)",
    ]


@_up_to(20_000)
def text_queries(size, chance):
    templates = ("({})", "{} OR a", "{} AND a", "{} NOT b", "a OR ({})", "{} NEAR a", "{} a", "body: ({})")
    return [
        sql
        for module in ("fts4", "fts5")
        for sql in (
            f"CREATE VIRTUAL TABLE {module} USING {module}(body)",
            f"INSERT INTO {module} VALUES ('a b')",
            f"SELECT 1 FROM {module} WHERE {module} MATCH '{_nest(templates, 'a', size, chance)}'",
        )
    ]


@_up_to(100_000)
def nested_tokenizers(size, _chance):
    return [
        f"CREATE VIRTUAL TABLE words USING fts5(body, tokenize = '{'porter ' * size}ascii')",
        "INSERT INTO words VALUES ('running')",
    ]


@_up_to(600)
def chained_modules(size, _chance):
    """Each full-text table reads its content from the previous one, with a statement of its own."""
    return [
        "CREATE VIEW f0 AS SELECT rowid, x FROM t",
        *_numbered("CREATE VIRTUAL TABLE f{n} USING fts5(x, content = f{previous}, columnsize = 0)", size),
        f"SELECT x FROM f{size}",
    ]


@_up_to(1_900)
def rectangles(size, _chance):
    return [
        "CREATE VIRTUAL TABLE area USING rtree(id, low, high)",
        f"INSERT INTO area VALUES {_listed('({n}, {previous}, {n})', size)}",
        f"SELECT count(*) FROM area WHERE {_listed('low < {n}', size // 2, ' AND ')}",
        "DELETE FROM area",
    ]
