"""Random queries on which versions, compile options and settings of SQLite disagree. Some of them fail."""

from __future__ import annotations

import random
from collections.abc import Iterator

SCHEMA = """
CREATE TABLE mixed (b, t TEXT, r REAL, n NUMERIC, printed TEXT AS (r / 3.0));
CREATE INDEX by_text ON mixed (t COLLATE NOCASE);
CREATE VIRTUAL TABLE five USING fts5 (body);
CREATE VIRTUAL TABLE four USING fts4 (body);
CREATE VIRTUAL TABLE boxes USING rtree (id, low, high);
INSERT INTO five VALUES ('a red fox'), ('a red red hen'), ('Äpfel and a blue fox');
INSERT INTO four SELECT * FROM five;
INSERT INTO boxes VALUES (1, 0.1, 0.3), (2, -1e10, 69.195411);
"""
INSERT = "INSERT INTO mixed VALUES (?1, ?1, ?1, ?1)"
VALUES = (
    *(None, 0, -7, 2**63 - 1, -(2**63), 0.1, 0.2, 0.1 + 0.2, 2.675, 1e100, -1e100, 5e-324, 2460000.123456789),
    *("", "a", "A%", "Äpfel", "69.195411", "1e5", "9223372036854775808", "2024-02-29 23:59:59.9996", "2023-02-31"),
    *('{"a": [1.10, 1e400]}', "{a: 0x10}", b"", b"a", b"\xff"),
)
_OPERANDS = ("b", "t", "r", "n", "printed", "?", "?", "0.7", "'%a%'")
_OPERATIONS = (
    *(f"(@ {operator} @)" for operator in ("LIKE", "GLOB", "||", "+", "*", "/", "%", "<", "=")),
    *(f"CAST(@ AS {kind})" for kind in ("TEXT", "REAL", "INTEGER", "NUMERIC", "BLOB")),
    *(f"{name}(@)" for name in ("upper", "quote", "hex", "length", "soundex", "abs", "sqrt", "ln", "typeof")),
    *("round(@, 2)", "printf('%.20g', @)", "concat_ws('-', @, @)", "instr(@, @)", "octet_length(@)"),
    *("datetime(@, '+1 year')", "julianday(@)", "strftime('%f %G %V', @)", "unixepoch(@, 'subsec')", "timediff(@, @)"),
    *("json_valid(@)", "json_array(@)", "json(@)", "(@ ->> '$.a[0]')"),
)
_QUERIES = (
    "SELECT @ FROM mixed",
    "SELECT @ FROM mixed WHERE rowid = 23",
    "SELECT t FROM mixed WHERE @ ORDER BY (@) || '', rowid",
    "SELECT sum(@), avg(r), total(n), group_concat(@) FROM mixed",
    "SELECT total(@) OVER (ORDER BY rowid ROWS 2 PRECEDING) FROM mixed",
    "SELECT rowid FROM mixed WHERE t LIKE ? OR b LIKE ?",
    "SELECT * FROM boxes WHERE high >= ?",
    "SELECT rank, highlight(five, 0, '<', '>') FROM five WHERE five MATCH 'hen OR ' || ? ORDER BY rank",
    "SELECT snippet(four) FROM four WHERE four MATCH '(red OR blue) NOT ' || ?",
)


def take(count: int, seed: int) -> Iterator[tuple[str, list[object]]]:
    """Yield queries with their parameters."""
    chance = random.Random(seed)

    def fill(template: str, depth: int) -> str:
        first, *rest = template.split("@")
        choices = (_OPERATIONS, _OPERATIONS + _OPERANDS * 4, _OPERANDS, ())[depth]
        return first + "".join(fill(chance.choice(choices), depth + 1) + text for text in rest)

    for _ in range(count):
        sql = fill(chance.choice(_QUERIES), 0)
        yield sql, chance.choices(VALUES, k=sql.count("?"))
