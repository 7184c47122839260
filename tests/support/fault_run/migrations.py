"""The `fault_run.bank_client` workload that migrates a table and its views during reads, and its checker.

Each migration starts a generation with different columns. Column `c7` always has the value 7 and the type ODD, so a row
reveals whether its names, types and values belong together. A row's first value is its generation.
"""

from __future__ import annotations

import bisect
import itertools
import random
import sqlite3
import time
from collections.abc import Callable, Iterator, Sequence

from dbaccessor import dbapi
from dbaccessor.sql.rows import Row
from fault_run.bank_verdict import Line

# The last two read no table, so SQLite would never notice their migration on its own.
QUERIES = (
    "SELECT * FROM shape",
    "SELECT * FROM shape_view",
    "SELECT * FROM constants",
    "SELECT generation FROM edition",
)
_TYPES = ("EVEN", "ODD")


def values_of(generation: int) -> range:
    """Return a generation's values. In every fifth generation, the row header is longer than one word."""
    return range(generation, generation + (3 if generation % 5 else 20))


def script(generation: int) -> list[str]:
    """Return the statements that migrate to this generation, by either altering or rebuilding the table."""
    values = values_of(generation)
    columns = [f"c{n} {_TYPES[n % 2]} DEFAULT {n}" for n in values]
    if len(values) == len(values_of(generation - 1)):
        table = [f"ALTER TABLE shape DROP COLUMN c{generation - 1}", f"ALTER TABLE shape ADD COLUMN {columns[-1]}"]
    else:
        table = [
            f"CREATE TABLE next_shape ({', '.join(columns)})",
            "INSERT INTO next_shape DEFAULT VALUES",
            "DROP TABLE IF EXISTS shape",
            "ALTER TABLE next_shape RENAME TO shape",
        ]
    return [
        *(f"DROP VIEW IF EXISTS {view}" for view in ("shape_view", "constants", "edition")),
        *table,
        "CREATE VIEW shape_view AS SELECT * FROM shape",
        f"CREATE VIEW constants AS SELECT * FROM (SELECT {', '.join(f'{n} AS c{n}' for n in values)})",
        f"CREATE VIEW edition AS SELECT column1 AS generation FROM (VALUES ({generation}))",
    ]


def register_converters() -> None:
    """Under PARSE_DECLTYPES, a value with another column's type becomes -1."""
    sqlite3.register_converter("EVEN", lambda data: -1 if int(data) % 2 else int(data))
    sqlite3.register_converter("ODD", lambda data: int(data) if int(data) % 2 else -1)


def migrate(db: dbapi.Connection, choose: random.Random, record: Callable[..., None]) -> None:
    began = time.monotonic()
    with db.transaction():
        generation = db.execute(choose.choice(QUERIES)).scalar() + 1
        for sql in script(generation):
            db.execute(sql)
        row = db.execute(f"UPDATE shape SET c{generation} = c{generation} RETURNING *").fetchone()
    record(kind="migration", **facts_of(row, began))


def facts_of(row: Row, began: float) -> dict[str, object]:
    return {"began": began, "ended": time.monotonic(), "names": list(row.keys()), "values": list(row)}


def problems(history: Sequence[Line], last_generation: int) -> Iterator[str]:
    """Yield the anomalies in the history."""
    lines = [line for line in history if "names" in line]
    known = sorted((line["ended"], line["values"][0]) for line in lines)
    newest = [0, *itertools.accumulate((generation for _, generation in known), max)]
    migrated = set()
    for line in lines:
        generation = line["values"][0]
        values = list(values_of(generation))
        if line["names"] != ["generation"] and (line["names"], line["values"]) != ([f"c{n}" for n in values], values):
            yield f"mixed schemas: {line}"
        elif generation < (promised := newest[bisect.bisect_left(known, (line["began"],))]):
            yield f"stale schema, instead of {promised}: {line}"
        if generation > last_generation or (line["kind"] == "migration" and generation in migrated):
            yield f"lost migration: {line}"
        if line["kind"] == "migration":
            migrated.add(generation)
