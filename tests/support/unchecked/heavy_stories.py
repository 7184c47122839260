"""Scenarios whose SQL needs more memory, stack or time than a member has. Each takes several seconds."""

from __future__ import annotations

import random

from unchecked.steps import Connect, Leave, Steps, Story, execute, failure, listed, numbers, query

_MB = 1_000_000
LARGEST_COMMIT_BYTES = 20 * _MB
# A missing join condition turns 2 MB of data into 4 GB.
_JOINED = f"{numbers(2000)}, t AS MATERIALIZED (SELECT i, hex(zeroblob(500)) AS a FROM n) SELECT {{}} FROM t, t AS u"
_STATEMENTS_PER_REQUEST = 250


def row_of_2_gib(r: random.Random) -> Steps:
    size = r.choice((120, 60, 2)) * _MB
    yield query(f"SELECT {listed(f'zeroblob({size}) AS c', 2200 * _MB // size)}")


def value_of_1_gb(r: random.Random) -> Steps:
    values = (
        "hex(zeroblob(450000000))",
        "printf('%900000000d', 1)",
        "replace(hex(zeroblob(15000)), 0, hex(zeroblob(15000)))",
    )
    yield query(f"SELECT length({r.choice(values)})")


def many_large_values(r: random.Random) -> Steps:
    size, count = r.choice(((50 * _MB, 20), (5 * _MB, 200), (400_000, 999)))
    yield query(f"SELECT length(max({listed(f'hex(zeroblob({size} + {{0}}))', count)})) AS a")


def many_small_values(r: random.Random) -> Steps:
    """No single allocation is large."""
    size = r.choice((10_000, 30_000))
    yield query(f"SELECT 0 IN ({listed(f'length(hex(zeroblob({size} + {{0}})) || 1)', 20_000)}) AS a")


def large_values_on_many_connections(r: random.Random) -> Steps:
    sql = r.choice(("SELECT hex(zeroblob(30000000))", "SELECT zeroblob(60000000)"))
    for _ in range(20):
        yield Connect()
        yield query(sql, answers=0)
    yield Leave(after_seconds=3)


def large_parameters_on_many_connections(r: random.Random) -> Steps:
    request = query("SELECT length(?)", r.choice((b"x", "x")) * 60 * _MB)
    for _ in range(12):
        yield Connect()
        yield request


def long_statement(r: random.Random) -> Steps:
    """SQLite needs far more memory for a statement than the size of its text."""
    start, part, end = r.choice((("SELECT 1 IN (", "?1+1,", "1) AS a"), ("VALUES ", "(abs(1)),", "(1)")))
    yield query(start + part * (r.choice((1, 40)) * _MB // len(part)) + end)


def doubling_recursion(r: random.Random) -> Steps:
    step = r.choice(("s || s", "hex(s)", "json_array(s, s)", "concat(s, s, s)"))
    yield query(f"WITH RECURSIVE d (s) AS (SELECT 'x' UNION ALL SELECT {step} FROM d) SELECT max(length(s)) FROM d")


def text_aggregates(r: random.Random) -> Steps:
    yield query(_JOINED.format(listed("length(group_concat(t.a, '{0}'))", r.choice((1, 4, 16)))))


def json_aggregates(r: random.Random) -> Steps:
    calls = ("json_group_array(t.a)", "json_group_object(t.i, u.a)", "jsonb_group_array(t.a)")
    yield query(_JOINED.format(f"length({r.choice(calls)})"))


def huge_sort(r: random.Random) -> Steps:
    """SQLite keeps one row from each temporary file in memory while it merges them."""
    count, size = r.choice(((300_000, 1000), (70, 10 * _MB)))
    sorts = (
        "SELECT b FROM t ORDER BY -i, b",
        "SELECT DISTINCT b FROM t",
        "SELECT max(b) OVER (ORDER BY -i) AS b FROM t",
    )
    table = f"t AS (SELECT i, i || hex(zeroblob({size // 2})) AS b FROM n)"
    yield query(f"{numbers(count)}, {table} SELECT sum(length(b)) FROM ({r.choice(sorts)} LIMIT -1 OFFSET 1)")


def many_temporary_tables(r: random.Random) -> Steps:
    """Each temporary table has its own cache."""
    subquery = "(SELECT count(DISTINCT i || hex(zeroblob(400 + {0} % 2))) FROM n) AS a"
    yield query(f"{numbers(2500)} SELECT {listed(subquery, r.choice((50, 500)))}")


def chain_of_common_table_expressions(r: random.Random) -> Steps:
    count, depth = r.choice(((30_000, 0), (3000, 10), (300, 200)))
    body = "SELECT * FROM (" * depth + "SELECT * FROM c{0}" + ")" * depth
    yield query(f"WITH c0 AS (SELECT 1), {listed(f'c{{1}} AS ({body})', count)} SELECT * FROM c{count}")


def doubling_common_table_expressions(r: random.Random) -> Steps:
    body = r.choice(("SELECT a + a AS a FROM c{0}", "SELECT x.a FROM c{0} AS x, c{0}"))
    yield query(
        f"WITH c0 (a) AS (SELECT rootpage FROM sqlite_schema), {listed(f'c{{1}} AS ({body})', 40)} SELECT * FROM c40"
    )


def _chain(first: str, link: str, count: int, use: str) -> Steps:
    """The transaction is rolled back, because every later connection would have to parse the long schema."""
    yield execute(f"BEGIN; {first}")
    links = [link.format(n, n + 1) for n in range(count)]
    for start in range(0, count, _STATEMENTS_PER_REQUEST):
        if failure((yield execute("; ".join(links[start : start + _STATEMENTS_PER_REQUEST])))):
            return  # The transaction may have ended, and the next statements would then commit.
    yield query(use)
    yield execute("ROLLBACK")


def chain_of_views(r: random.Random) -> Steps:
    count, depth = r.choice(((3000, 20), (300, 200)))
    link = "CREATE VIEW v{1} AS " + "SELECT * FROM (" * depth + "SELECT * FROM v{0}" + ")" * depth
    uses = (f"SELECT * FROM v{count}", f"PRAGMA table_info(v{count})", "ALTER TABLE v0 RENAME a TO b")
    return _chain("CREATE TABLE v0 (a)", link, count, r.choice(uses))


def chain_of_triggers(r: random.Random) -> Steps:
    count = r.choice((1100, 8000))
    link = "CREATE TABLE g{1} (a); CREATE TRIGGER t{1} AFTER DELETE ON g{1} BEGIN DELETE FROM g{0}; END"
    return _chain("CREATE TABLE g0 (a)", link, count, f"DELETE FROM g{count} RETURNING a")


def chain_of_foreign_keys(r: random.Random) -> Steps:
    link = "CREATE TABLE k{1} (a INTEGER PRIMARY KEY REFERENCES k{0} ON DELETE CASCADE ON UPDATE CASCADE)"
    use = r.choice(("DELETE FROM k0 RETURNING a", "UPDATE k0 SET a = 2 RETURNING a"))
    return _chain("CREATE TABLE k0 (a INTEGER PRIMARY KEY)", link, r.choice((1100, 12_000)), use)


def chain_of_generated_columns(r: random.Random) -> Steps:
    depth = r.choice((10, 900))
    columns = listed("c{1} AS (c{0}" + " + 1" * depth + ")", 1000)
    yield execute(f"BEGIN; CREATE TABLE generated (c0, {columns})")
    yield query("SELECT c1000 FROM generated")
    yield execute("ROLLBACK")


def chain_of_search_operators(r: random.Random) -> Steps:
    module = r.choice(("fts5", "fts4"))
    yield execute(f"CREATE VIRTUAL TABLE IF NOT EXISTS {module}_text USING {module} (a)")
    yield execute(f"REPLACE INTO {module}_text (rowid, a) VALUES (1, 'a b')")
    for part in ("a NOT ", "a OR b AND ", "(", "a NEAR ", "a + "):
        yield query(f"SELECT * FROM {module}_text WHERE a MATCH replace(hex(zeroblob(100000)), '00', ?) || 'b'", part)


def deep_expressions(r: random.Random) -> Steps:
    depth = r.choice((999, 100_000))
    for before, after in (("(", ")"), ("- ", ""), ("", " + 1"), ("(SELECT ", ")"), ("", " COLLATE BINARY")):
        yield query(f"SELECT {before * depth}1{after * depth} AS a")
    yield query("SELECT 1" + " UNION SELECT 1" * depth)
    yield query("SELECT json(?), json_patch(?2, ?2)", "[" * depth + "]" * depth, '{"a":' * depth + "1" + "}" * depth)
    yield query("SELECT ? LIKE ?", "ab" * 20_000, "%a" * min(depth, 20_000))


def endless_write(r: random.Random) -> Steps:
    yield execute("CREATE TABLE IF NOT EXISTS endless (a)")
    yield execute(f"PRAGMA cache_spill = {r.choice(('ON', 'OFF'))}")
    yield execute(f"{r.choice(('', 'BEGIN; '))}{numbers()} INSERT INTO endless SELECT zeroblob(100000) FROM n")


def endless_transaction(r: random.Random) -> Steps:
    """This is a single request that stops at its first error, so no statement can commit on its own."""
    write = r.choice(("INSERT INTO endless VALUES (zeroblob(20000000))", "SAVEPOINT s; UPDATE endless SET a = a || 1"))
    yield execute("CREATE TABLE IF NOT EXISTS endless (a)")
    yield execute(f"BEGIN; INSERT INTO endless VALUES (hex(zeroblob(10000000))); {listed(write, 40, '; ')}")
    yield execute("ROLLBACK")


def endless_temporary_table(r: random.Random) -> Steps:
    yield execute(f"PRAGMA temp.cache_spill = {r.choice(('ON', 'OFF'))}")
    yield execute(f"CREATE TEMP TABLE large AS {numbers(7000)} SELECT zeroblob(100000) FROM n")


def large_commit(r: random.Random) -> Steps:
    yield execute("CREATE TABLE IF NOT EXISTS large (a)")
    size = r.choice((_MB, LARGEST_COMMIT_BYTES))
    yield execute(f"{numbers(size // 100_000)} INSERT INTO large SELECT zeroblob(100000) FROM n")
    yield execute("DELETE FROM large")


def abandoned_reads(r: random.Random) -> Steps:
    """A node has 64 threads."""
    for _ in range(r.choice((1, 1, 70))):
        yield query(f"{numbers()} SELECT count(*) FROM n", answers=0)
        yield Leave(after_seconds=0.02)


def abandoned_write(r: random.Random) -> Steps:
    yield execute("CREATE TABLE IF NOT EXISTS endless (a)")
    yield execute(f"{r.choice(('', 'BEGIN; '))}{numbers()} INSERT INTO endless SELECT count(*) FROM n", answers=0)
    yield Leave(after_seconds=r.choice((0, 0.01, 1)))


STORIES: tuple[Story, ...] = (
    row_of_2_gib,
    value_of_1_gb,
    many_large_values,
    many_small_values,
    large_values_on_many_connections,
    large_parameters_on_many_connections,
    long_statement,
    doubling_recursion,
    text_aggregates,
    json_aggregates,
    huge_sort,
    many_temporary_tables,
    chain_of_common_table_expressions,
    doubling_common_table_expressions,
    chain_of_views,
    chain_of_triggers,
    chain_of_foreign_keys,
    chain_of_generated_columns,
    chain_of_search_operators,
    deep_expressions,
    endless_write,
    endless_transaction,
    endless_temporary_table,
    large_commit,
    abandoned_reads,
    abandoned_write,
)
