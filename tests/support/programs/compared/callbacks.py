"""Programs whose own code is called by the library: functions, converters and traces."""

import functools
import re
import sqlite3

from programs.compared import facts
from programs.compared.facts import attempt, note

_SCHEMA = "CREATE TABLE mail (address); INSERT INTO mail VALUES ('ann@example.com'), ('Bob@example.org')"
_compile = functools.cache(re.compile)


def _guarded(pattern, text):
    try:
        return bool(re.search(pattern, text))
    except TypeError:
        return False


_REGEXPS = {
    "is not None": lambda pattern, text: re.search(pattern, text) is not None,
    "!= None": lambda pattern, text: re.search(pattern, text) != None,  # noqa: E711
    "number": lambda pattern, text: 1 if re.search(pattern, text) else 0,
    "cached": lambda pattern, text: bool(_compile(pattern).search(text)),
    "findall": lambda pattern, text: len(re.findall(pattern, text)) > 0,
    "starred": lambda *both: bool(re.search(*both)),
    "guarded": _guarded,
    "or empty": lambda pattern, text: bool(re.search(pattern, text or "")),
    "ignoring case": lambda pattern, text: bool(re.search(pattern, text, re.IGNORECASE)),
    "match": lambda pattern, text: bool(re.match(pattern, text)),
}


def regexp(connect):
    connect().executescript(_SCHEMA)
    for name, function in _REGEXPS.items():
        db = connect()
        attempt(f"{name} is defined", db.create_function, "regexp", 2, function)
        attempt(f"{name} in a query", db.execute, "SELECT address REGEXP 'bob|com' FROM mail")
        attempt(f"{name} in a write", db.execute, "UPDATE mail SET address = address WHERE address REGEXP 'bob|com'")
        db.commit()


def regexp_with_side_effects(connect):
    def recording(pattern, text):
        seen.append(text)
        return re.search(pattern, text) is not None

    seen = []
    connect().executescript(_SCHEMA)
    db = connect()
    attempt("is defined", db.create_function, "regexp", 2, recording)
    note("values after the definition", seen)
    if "directory" in facts.arguments():  # Only a replica can call the function.
        attempt("query", db.execute, "SELECT address REGEXP 'com' FROM mail")
        note("values after the query", seen)


def regexp_in_a_check(connect):
    connect().executescript("CREATE TABLE user (address CHECK (address REGEXP '@'))")
    for name, function in _REGEXPS.items():
        db = connect()
        attempt(f"{name} is defined", db.create_function, "regexp", 2, function)
        attempt(f"{name} accepts", db.execute, "INSERT INTO user VALUES (?)", [f"{name}@example.com"])
        attempt(f"{name} refuses", db.execute, "INSERT INTO user VALUES ('nobody')")
        db.commit()


class _Longest:
    text = ""

    def step(self, text):
        self.text = max(self.text, text, key=len)

    def finalize(self):
        return self.text


def functions(connect):
    db = connect()
    db.executescript(_SCHEMA)
    attempt("function", db.create_function, "domain", 1, lambda address: address.partition("@")[2])
    attempt("built-in function", db.create_function, "upper", 1, str.title)
    attempt("aggregate", db.create_aggregate, "longest", 1, _Longest)
    attempt("collation", db.create_collation, "backwards", lambda a, b: (a < b) - (a > b))
    for sql in (
        "SELECT domain(address), upper(address) FROM mail",
        "SELECT longest(address) FROM mail",
        "SELECT address FROM mail ORDER BY address COLLATE backwards",
        "SELECT domain(NULL)",
        "SELECT domain()",
        "UPDATE mail SET address = domain(address)",
        "UPDATE mail SET address = upper(address)",
        "INSERT INTO mail VALUES ('domain(x)')",
    ):
        attempt(sql, db.execute, sql)
        db.commit()


def converters(connect):
    sqlite3.register_converter("marked", lambda stored: ("marked", stored))
    sqlite3.register_adapter(complex, str)
    db = connect(detect_types=sqlite3.PARSE_DECLTYPES | sqlite3.PARSE_COLNAMES)
    db.executescript("CREATE TABLE t (a marked, b DATE, c TIMESTAMP); CREATE VIEW v AS SELECT a AS x FROM t")
    db.execute("INSERT INTO t VALUES (?, '2020-01-02', '2020-01-02 03:04:05')", [1j])
    for moment in ("before", "after"):
        for sql in (
            "SELECT * FROM t",
            "SELECT x, (SELECT a FROM t), x || '' FROM v",
            "SELECT a FROM t UNION ALL SELECT 5",
            'SELECT max(b), 1.5 AS "n [marked]" FROM t',
            "INSERT INTO t (a) VALUES (7) RETURNING a",
            "UPDATE t SET a = a RETURNING *",
        ):
            attempt(f"{moment} the commit, {sql}", db.execute, sql)
        db.commit()


def trace(connect):
    db = connect()
    db.executescript(_SCHEMA)
    traced = []
    attempt("set", db.set_trace_callback, traced.append)
    db.execute("INSERT INTO mail VALUES (?)", ["it's"])
    db.executemany("DELETE FROM mail WHERE address = ?", zip("abcde"))
    db.execute("SELECT count(*) FROM mail")
    db.commit()
    note("traced", traced)
    attempt("iterdump", lambda: [line for line in db.iterdump() if "mail" in line])
