"""Python SQL functions on the leader receive their arguments unchanged, however the binding reads them."""

import asyncio
import threading

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.udf_limits import MAX_SMALL_BYTES

ROWS = "WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t WHERE n < 50)"
VALUES = {
    "'añ'": "añ",
    "''": "",
    "'b'": "b",
    "NULL": None,
    "-9223372036854775807": 1 - 2**63,
    "0.5": 0.5,
    "x''": b"",
    "x'610062'": b"a\0b",
    "CAST(x'610062' AS TEXT)": "a\0b",
    f"hex(zeroblob({MAX_SMALL_BYTES}))": "00" * MAX_SMALL_BYTES,
}


@pytest.fixture(autouse=True)
def _own_functions(monkeypatch):
    monkeypatch.setattr(FUNCTIONS, "_defined", {})
    monkeypatch.setattr(FUNCTIONS, "for_sqlite3", [])


def run(nodes, *queries):
    async def play():
        async with nodes.connect(await nodes.wait_for_leader(), DEADLINE_SECONDS) as connection:
            await connection.open_database("main")
            for query in queries:
                await connection.query(*query)

    nodes.found()
    asyncio.run(play())


def test_arguments_arrive_unchanged_whether_or_not_they_are_constant(nodes):
    calls = []
    FUNCTIONS.create_function("note", 2, lambda *arguments: calls.append(arguments), constants=(0, 1))
    table = f"(VALUES {', '.join(f'({sql})' for sql in VALUES)})"
    literals = [(f"SELECT count(note({sql}, column1)) FROM {table}",) for sql in VALUES]
    parameters = [(f"SELECT count(note(?, column1)) FROM {table}", (value,)) for value in ("one", "two")]
    correlated = (f"SELECT (SELECT count(note(a.column1, b.column1)) FROM {table} b) FROM {table} a",)

    run(nodes, *literals, *parameters, correlated)

    firsts = [*VALUES.values(), "one", "two", *VALUES.values()]
    assert calls == [(first, second) for first in firsts for second in VALUES.values()]


def test_a_query_creates_one_thread_state_and_reads_a_constant_once(nodes, monkeypatch):
    state = threading.local()
    counts = []
    reads = []

    def count_call(_):
        state.count = getattr(state, "count", 0) + 1
        counts.append(state.count)

    FUNCTIONS.create_function("count_call", 1, count_call, constants=(0,))
    read_text = FUNCTIONS._text_before_nul
    monkeypatch.setattr(FUNCTIONS, "_text_before_nul", lambda address: reads.append(address) or read_text(address))

    run(nodes, (f"{ROWS} SELECT count(count_call('zone')) FROM t",))

    assert counts == list(range(1, 51))
    assert len(reads) == 1
