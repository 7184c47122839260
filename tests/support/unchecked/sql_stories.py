"""Scenarios with well-formed requests whose SQL our client rejects or rewrites. Each is quick."""

from __future__ import annotations

import random
import re

from samples import random_sql
from unchecked.steps import Connect, Leave, Steps, Story, either, execute, listed, numbers, query, rows

VALUES = (None, 0, 1, -1, 7, 2**31, 2**63 - 1, -(2**63), 0.5, float("nan"), float("inf"), "", "x", "größe", "$[0]")
VALUES += ("2026-01-02 03:04:05", '{"a": [1]}', "%s%n%999d", "x" * 5000, b"", b"\xff\0", b"\1" * 8, b"\x7c" * 5000)
_STATEMENTS = (
    "SELECT 1",
    "PRAGMA delete_database",
    "COMMIT",
    "DELETE FROM plain RETURNING *",
    "(",
    "SELECT * FROM plain",
)
_PLAIN = "CREATE TABLE IF NOT EXISTS plain (a INTEGER PRIMARY KEY, b)"
_NEXT_WRITE = "REPLACE INTO plain VALUES (1, random())"
_NAME_OF_CREATED = re.compile(r'(?:CREATE (?:VIRTUAL )?(TABLE|VIEW)|RENAME TO) ("(?:[^"]|"")+")')


def _anew(table: str, columns: str) -> str:
    return f"DROP TABLE IF EXISTS {table}; CREATE TABLE {table} {columns}; {_PLAIN}"


def returning_in_an_exec_request(r: random.Random) -> Steps:
    yield execute(f"{_PLAIN}; {_NEXT_WRITE}")
    begin = r.choice(("", "", "BEGIN; ", "SAVEPOINT s; "))
    write = r.choice(("REPLACE INTO plain VALUES (2, 2), (3, 3)", "UPDATE plain SET b = 1", "DELETE FROM plain"))
    yield execute(f"{begin}{write} RETURNING *")
    yield r.choice((execute(_NEXT_WRITE), execute("COMMIT"), Leave()))


def returning_in_a_query(r: random.Random) -> Steps:
    yield execute(_anew("returned", "(a UNIQUE)"))
    if r.random() < 0.5:
        yield execute("BEGIN")
    value = r.choice(("i", "i % 1500", "abs(-9223372036854775807 - (i = 1500))"))
    verb = r.choice(("INSERT", "INSERT OR FAIL"))
    sql = f"{numbers(2000)} {verb} INTO returned SELECT {value} FROM n RETURNING a, zeroblob(99)"
    if r.random() < 0.5:
        yield query(sql, answers=0)
        yield Leave(after_bytes=r.choice((0, 8, 5000)))
    else:
        yield query(sql)
    yield execute(_NEXT_WRITE)


def shared_writes(r: random.Random) -> Steps:
    """Several connections run this concurrently, so their requests share one transaction."""
    yield execute(f"{_PLAIN}; {_NEXT_WRITE}")
    statements = (*_STATEMENTS, *[_NEXT_WRITE] * 6, "", "ROLLBACK", "RELEASE guest", "SAVEPOINT guest", "VACUUM")
    statements += (
        "INSERT OR ROLLBACK INTO plain VALUES (1, 1)",
        "INSERT OR FAIL INTO plain VALUES (NULL, 1), (1, 1)",
        "REPLACE INTO plain VALUES (2, ?) RETURNING b, ha_controller_shared_outcome()",
        f"UPDATE plain SET b = 1 RETURNING {listed('a', r.choice((1, 20, 100)))}",
        f"{numbers()} UPDATE plain SET b = (SELECT max(i) FROM n)",
        "CREATE TEMP TABLE plain (a)",
        f"EXPLAIN {_NEXT_WRITE}",
    )
    for _ in range(8):
        body = "; ".join(r.choices(statements, k=r.randrange(3)))
        limit = r.choice(("1", "300") if "max(i)" in body else ("0", "1", "-1", "", "x", "9" * 30))
        before = r.choice(("", "", "", "", "BEGIN;", "SAVEPOINT s;", f"{_NEXT_WRITE};"))
        sql = f"{before}BEGIN IMMEDIATE; SHARE {limit} {body}"
        if r.random() < 0.1:
            yield execute(sql, answers=0)
            yield Leave(after_seconds=r.choice((0, 0.01)))
            return
        yield r.choice((execute, execute, execute, query))(sql, *r.choices(VALUES, k=r.randrange(3)))
        yield execute("ROLLBACK")


def concurrent_transactions(r: random.Random) -> Steps:
    """Several connections run this concurrently. Any step may be missing, or come at the wrong time."""
    begin, end, repeat = (f"ha_controller_{name}()" for name in ("begin_concurrent", "end_concurrent", "repeat"))
    statements = (*_STATEMENTS, "ROLLBACK", "BEGIN IMMEDIATE", "VACUUM", "ANALYZE", "PRAGMA user_version = 1")
    statements += ("SAVEPOINT s", "ROLLBACK TO s", "RELEASE s", "SAVEPOINT guest", "RELEASE guest")
    statements += (
        *["INSERT INTO plain (b) VALUES (?), (random()) RETURNING a"] * 5,
        *["UPDATE plain SET b = datetime() WHERE a = 1"] * 5,
        "INSERT OR ROLLBACK INTO plain VALUES (1, 1)",
        "INSERT OR FAIL INTO plain VALUES (NULL, 1), (1, 1)",
        f"REPLACE INTO plain VALUES ({2**63 - 1 - r.choice((0, 1, 2500))}, 1)",
        "INSERT INTO words VALUES (?)",
        "SELECT rank FROM words WHERE words MATCH 'x'",
        f"{numbers(500)} INSERT INTO plain (b) SELECT randomblob(3000) FROM n RETURNING b",
        "CREATE TEMP TABLE plain (a, b)",
        f"BEGIN IMMEDIATE; SHARE 0 {_NEXT_WRITE}",
        *(f"SELECT {call}" for call in (begin, end, repeat)),
        *(f"INSERT INTO plain (b) SELECT {call} FROM plain LIMIT 2" for call in (begin, end, repeat)),
    )
    commits = (
        *[f"BEGIN IMMEDIATE; SHARE 0 SELECT 1 WHERE {repeat}; {_NEXT_WRITE}"] * 4,
        f"BEGIN IMMEDIATE; SHARE 0 SELECT {repeat}, {repeat}",
        f"BEGIN IMMEDIATE; SELECT 1 WHERE {repeat}; COMMIT",
        f"BEGIN IMMEDIATE; UPDATE plain SET b = {repeat}; COMMIT",
    )
    yield execute("CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (x)")
    yield execute(f"{_PLAIN}; DELETE FROM plain; {_NEXT_WRITE}")
    for _ in range(8):
        steps = [f"SELECT 1 WHERE {begin}", *r.choices(statements, k=r.randrange(6)), f"SELECT 1 WHERE {end}"]
        for sql in steps:
            if r.random() < 0.95:
                yield either(r, sql, *r.sample(VALUES, sql.count("?")))
        yield execute(r.choice(commits), answers=(answers := int(r.random() < 0.9)))
        yield execute("ROLLBACK") if answers else Leave(after_seconds=r.choice((0, 0.002)))


def watched_changes(r: random.Random) -> Steps:
    """The node digests the changes of any statement here, while our client sends only plain writes."""
    columns = "(a, b AS (a || 'x'), c PRIMARY KEY)" + r.choice(("", " WITHOUT ROWID"))
    yield execute(f"{_anew('watched', columns)}; INSERT INTO watched VALUES (1, 1), (zeroblob(9000), 2)")
    statements = (
        "SELECT 1 WHERE ha_controller_expect(?, ?)",
        "UPDATE watched SET a = ha_controller_watch() || ha_controller_grant() || ha_controller_expect(0, 7)",
        "SELECT 1 WHERE ha_controller_watch(?, ?)",
        "SELECT 1 WHERE ha_controller_watch(randomblob(20), ha_controller_time() + 1000)",
        "UPDATE watched SET a = datetime('now', '+1 day') || randomblob(9) || ha_controller_watch(a, 0) || random()",
        "UPDATE watched SET a = ha_controller_has_changes() || time('now', 'localtime')",
        "UPDATE watched SET a = ha_controller_token(iif(random() > 0, zeroblob(32), a)) || time('now', 'utc')",
        "REPLACE INTO watched (a, c) VALUES (?, 2)",
        "UPDATE watched SET c = c + 2, a = ?",
        "DELETE FROM watched",
        "ALTER TABLE watched ADD COLUMN d DEFAULT 1.5",
        "ALTER TABLE watched DROP COLUMN b",
        "CREATE VIRTUAL TABLE IF NOT EXISTS watched_words USING fts5(a); INSERT INTO watched_words VALUES (?)",
        "ANALYZE",
        "ROLLBACK",
    )
    yield execute("BEGIN IMMEDIATE; SELECT 1 WHERE ha_controller_watch()")
    for sql in r.choices(statements, k=6):
        yield execute(sql, *r.choices(VALUES, k=sql.count("?")))
    yield query("SELECT ha_controller_grant()")
    yield r.choice((execute("COMMIT"), Leave()))


def wrong_request_for_the_statement(r: random.Random) -> Steps:
    yield execute(_PLAIN)
    statements = (_NEXT_WRITE, "SELECT * FROM plain", "BEGIN", "COMMIT", "", ";", "-- only", "EXPLAIN " + _NEXT_WRITE)
    statements += (
        "ANALYZE",
        "REINDEX",
        "VACUUM",
        "ATTACH ':mem' || 'ory:' AS m",
        "DETACH m",
        "PRAGMA user_version = 1",
    )
    for _ in range(10):
        yield either(r, "; ".join(r.choices(statements, k=r.choice((1, 1, 2, 5)))))


def conflicts(r: random.Random) -> Steps:
    """OR FAIL commits the earlier rows although the statement fails."""
    action = r.choice(("FAIL", "FAIL", "ROLLBACK", "ABORT", "IGNORE"))
    yield execute(_anew("conflicting", "(a UNIQUE, b REFERENCES plain DEFERRABLE INITIALLY DEFERRED)"))
    raised = action if action == "IGNORE" else f"{action}, 'no'"
    yield execute(f"CREATE TRIGGER no AFTER INSERT ON conflicting WHEN new.a = 9 BEGIN SELECT RAISE({raised}); END")
    for values in r.sample(("(1, NULL), (2, NULL), (1, NULL)", "(8, NULL), (9, NULL)", "(5, -77)"), 3):
        begin, end = r.choice((("", ""), ("BEGIN; ", "; COMMIT")))
        yield execute(f"{begin}INSERT OR {action} INTO conflicting VALUES {values}{end}")
        yield execute(r.choice((_NEXT_WRITE, "COMMIT")))


def explained_deletion_of_the_database(r: random.Random) -> Steps:
    yield execute(f"{_PLAIN}; BEGIN IMMEDIATE")
    yield either(r, r.choice(("EXPLAIN PRAGMA delete_database", "PRAGMA delete_database")))
    yield execute(r.choice(("COMMIT", f"{_NEXT_WRITE}; COMMIT", "ROLLBACK")))
    yield execute(f"{_PLAIN}; {_NEXT_WRITE}")


def wrong_types_in_boolean_and_date_columns(r: random.Random) -> Steps:
    yield execute(_anew("typed", f"(a {r.choice(('BOOLEAN', 'boolean', 'DATE', 'DATETIME', 'TIMESTAMP', 'TIME'))})"))
    for value in r.sample(VALUES, 5):
        yield execute("REPLACE INTO typed (rowid, a) VALUES (1, ?)", value)
        yield query("SELECT a FROM typed")


def long_column_names(r: random.Random) -> Steps:
    count, length = r.choice(((1, 4100), (1, 900_000), (500, 20), (2000, 3), (1, r.randrange(4060, 4100))))
    yield query(f"{numbers(3)} SELECT {listed('i AS ' + 'c' * length + '{0}', count)} FROM n")


def wide_rows(r: random.Random) -> Steps:
    """The first row ends shortly before the end of the node's buffer, which doubles from 4 KiB."""
    count = r.choice((17, 33, 100, 200))
    columns = listed("NULL AS c", count - 1)
    for size in range(0, 4096, 8):
        yield query(f"{numbers(3)} SELECT zeroblob({size}) AS c, {columns} FROM n")


def leaving_within_an_answer(r: random.Random) -> Steps:
    yield execute(f"{_PLAIN}; {_NEXT_WRITE}")
    yield query(f"{numbers(r.choice((100, 50_000)))} SELECT zeroblob(1000), b FROM n, plain", answers=0)
    yield Leave(after_seconds=r.choice((0, 0.01, 0.2)), after_bytes=r.choice((0, 1, 5000, 50_000)))
    yield execute(_NEXT_WRITE)


def writing_beside_an_unread_answer(r: random.Random) -> Steps:
    yield execute(_anew("busy", "(a); INSERT INTO busy VALUES (1)"))
    yield query(f"{numbers(50_000)} SELECT zeroblob(1000) FROM n, busy", answers=0)
    yield Connect()
    for _ in range(r.choice((3, 30))):
        yield execute("UPDATE busy SET a = randomblob(50000)")
    yield execute("DROP TABLE busy")


def rows_that_fail_a_check(r: random.Random) -> Steps:
    """The rows are kept, so that a later snapshot contains them."""
    yield execute("CREATE TABLE IF NOT EXISTS expired (at DEFAULT CURRENT_TIMESTAMP CHECK (at >= CURRENT_TIMESTAMP))")
    yield execute("INSERT INTO expired DEFAULT VALUES")
    yield execute("CREATE TABLE IF NOT EXISTS failing (a); INSERT INTO failing VALUES ('{')")
    yield execute(f"ALTER TABLE failing ADD b AS ({r.choice(('json(a)', 'abs(-9223372036854775808)'))})")


def spilled_transactions(r: random.Random) -> Steps:
    """SQLite's cache holds 2 MB."""
    yield execute(_anew("spilled", "(a)"))
    yield execute(f"PRAGMA cache_spill = {r.choice(('ON', '10', 'OFF'))}")
    yield execute("BEGIN; INSERT INTO spilled VALUES (1); SAVEPOINT s")
    value = r.choice(("zeroblob(3000)", "zeroblob(3000 + abs(-9223372036854775807 - (i = 1200)) % 2)"))
    yield execute(f"{numbers(1200)} INSERT INTO spilled SELECT {value} FROM n")
    yield r.choice((execute("ROLLBACK TO s"), execute("ROLLBACK TO s"), execute("ROLLBACK"), Leave()))
    yield execute("COMMIT")
    yield execute(_NEXT_WRITE)
    yield execute("DELETE FROM spilled")


def shrinking_database(r: random.Random) -> Steps:
    yield execute(f"PRAGMA auto_vacuum = {r.choice(('FULL', 'INCREMENTAL'))}")
    yield execute("VACUUM")
    yield execute(_anew("shrinking", "AS SELECT zeroblob(3000000) AS a"))
    yield execute("DROP TABLE shrinking")
    yield either(r, "PRAGMA incremental_vacuum")
    yield execute(_NEXT_WRITE)


def transactions(r: random.Random) -> Steps:
    statements = ("BEGIN", "BEGIN IMMEDIATE", "BEGIN EXCLUSIVE", "COMMIT", "ROLLBACK", "SAVEPOINT s", "RELEASE s")
    statements += ("ROLLBACK TO s", _NEXT_WRITE, _NEXT_WRITE, "SELECT * FROM plain", _anew("other", "(a)"))
    yield execute(_PLAIN)
    for _ in range(20):
        yield either(r, r.choice(statements))


def pragmas(r: random.Random) -> Steps:
    """The engine lists them, so that none is missed. An application may use only some."""
    names = [str(name) for (name,) in rows((yield query("PRAGMA pragma_list")))]
    yield execute(_PLAIN)
    for name in r.sample(names, len(names)):
        value = r.choice(("", "", " = 0", " = 1", " = -1", " = 2147483648", "(plain)", " = FULL", " = 'x'"))
        forms = (f"PRAGMA {name}{value}", f"PRAGMA temp.{name}{value}", f"EXPLAIN PRAGMA {name}{value}")
        yield either(r, r.choice((forms[0], *forms, f"SELECT * FROM pragma_{name}")))
        yield execute(r.choice((_NEXT_WRITE, "BEGIN", "COMMIT")))


def temporary_tables(r: random.Random) -> Steps:
    yield execute(f"{_PLAIN}; CREATE TEMP TABLE scratch (a)")
    yield execute("CREATE TEMP TRIGGER copy AFTER INSERT ON scratch BEGIN REPLACE INTO plain VALUES (4, new.a); END")
    statements = ("BEGIN", "COMMIT", "ROLLBACK", "INSERT INTO scratch VALUES (1)", "DROP TRIGGER copy", _NEXT_WRITE)
    statements += (f"{numbers(1000)} INSERT INTO scratch SELECT zeroblob(3000) FROM n", "SELECT count(*) FROM scratch")
    statements += ("CREATE VIRTUAL TABLE temp.words USING fts5 (a)", "CREATE TEMP TABLE plain (a, b)")
    for _ in range(10):
        yield either(r, r.choice(statements))


def virtual_tables(r: random.Random) -> Steps:
    """Write values to a virtual table's shadow tables that its module did not write."""
    modules = [str(name) for (name,) in rows((yield query("PRAGMA module_list")))]
    module = r.choice(r.choice((modules or ["fts5"], ["fts3", "fts4", "fts5", "rtree"])))
    arguments = r.choice(("a, b, c", "a, b, c", "a, b, c", "", "a, content = v", "main, v, row", "a, tokenize = none"))
    yield query(f"SELECT * FROM {module}(?) LIMIT 100", r.choice(VALUES))
    yield execute(f"DROP TABLE IF EXISTS v; CREATE VIRTUAL TABLE v USING {module} ({arguments})")
    statements = ("INSERT INTO v VALUES (1, 2, ?)", "INSERT INTO v VALUES (NULL, ?1, ?1)", "UPDATE v SET b = ?")
    statements += ("SELECT * FROM v WHERE v MATCH ?", "SELECT optimize(v), ? FROM v", "DELETE FROM v WHERE a != ?")
    statements += ("UPDATE v_data SET block = ?", "UPDATE v_segdir SET root = ?", "UPDATE v_node SET data = ?")
    statements += ("SELECT snippet(v), matchinfo(v, ?) FROM v('2')", "SELECT highlight(v, ?, '', '') FROM v('2')")
    for _ in range(15):
        yield either(r, r.choice(statements), r.choice(VALUES))
        yield either(r, "INSERT INTO v (v) VALUES (?)", r.choice(("optimize", "rebuild", "integrity-check")))
    yield execute("DROP TABLE v")


def _calls(r: random.Random, pattern: str) -> Steps:
    found = rows((yield query("SELECT DISTINCT name, narg FROM pragma_function_list WHERE name GLOB ?", pattern)))
    yield execute(_PLAIN)
    for name, wanted in r.choices(found, k=40) if found else ():
        count = wanted if isinstance(wanted, int) and wanted >= 0 else r.randrange(4)
        call = f'"{name}"({listed("?", count)})'
        values = [r.choice(r.choice((VALUES, VALUES, _STATEMENTS))) for _ in range(count)]
        forms = ("SELECT {}", "SELECT {} FROM plain", "REPLACE INTO plain VALUES (5, {})", "SELECT {} OVER ()")
        yield either(r, r.choice((forms[0], *forms)).format(call), *values)
        if r.random() < 0.2:
            yield execute(r.choice(("BEGIN", "COMMIT", _NEXT_WRITE)))


def our_functions(r: random.Random) -> Steps:
    return _calls(r, "ha_controller_*")


def all_functions(r: random.Random) -> Steps:
    return _calls(r, "*")


def tokenizer_at_an_address(r: random.Random) -> Steps:
    yield query("SELECT fts3_tokenizer('broken', ?)", r.randbytes(8))
    yield execute("CREATE VIRTUAL TABLE temp.broken USING fts3 (tokenize = broken)")


def random_statements(r: random.Random) -> Steps:
    script = random_sql.Script(r.randrange(2**32)).take(60)
    for sql, values in script:
        yield execute(sql, *values)
    for kind, name in (found for sql, _ in script for found in _NAME_OF_CREATED.findall(sql)):
        yield query(f"SELECT * FROM {name}")
        yield execute(f"DROP {kind or 'TABLE'} IF EXISTS {name}")


STORIES: tuple[Story, ...] = (
    returning_in_an_exec_request,
    returning_in_a_query,
    shared_writes,
    concurrent_transactions,
    watched_changes,
    wrong_request_for_the_statement,
    conflicts,
    explained_deletion_of_the_database,
    wrong_types_in_boolean_and_date_columns,
    long_column_names,
    wide_rows,
    leaving_within_an_answer,
    writing_beside_an_unread_answer,
    rows_that_fail_a_check,
    spilled_transactions,
    shrinking_database,
    transactions,
    pragmas,
    temporary_tables,
    virtual_tables,
    our_functions,
    all_functions,
    tokenizer_at_an_address,
    random_statements,
)
