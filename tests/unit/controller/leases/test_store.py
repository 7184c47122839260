"""The lease table: the in-memory fake and the real statements on SQLite satisfy the same contract."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
from collections.abc import Iterator

from hypothesis import given
from hypothesis import strategies as st

from contracts import lease_contract
from controller.leases import store
from controller.leases.lease import Key, Token
from controller.leases.store import LeaseStore, Row
from dbaccessor.client.aio.database import Database
from fakes import jumping_loop
from fakes.lease_table import MemoryStore, Table
from fakes.sqlite_node import SqliteNode


def real() -> tuple[SqliteNode, Database, LeaseStore]:
    node = SqliteNode(*(statement for patch in store.patches() for statement in patch.statements))
    database = Database(node, store.DATABASE)  # type: ignore[arg-type]
    return node, database, LeaseStore(database)


def test_fake_store_satisfies_the_contract():
    jumping_loop.run(lease_contract.keep(MemoryStore(Table())))


def test_real_statements_satisfy_the_contract():
    async def play() -> None:
        _, database, leases = real()
        await lease_contract.keep(leases)
        database.close()

    asyncio.run(play())


keys = st.sampled_from([Key("singular-controller", name, name) for name in "abc"])
tokens = st.builds(Token, st.integers(0, 1), st.integers(1, 2))
rows = st.builds(
    Row,
    keys,
    st.sampled_from(["", "0", "1"]),
    st.sampled_from("xy"),
    tokens,
    st.integers(1, 4),
    st.just(5),
    st.just(17),
)


@given(st.lists(st.tuples(st.none() | rows, rows), max_size=30), st.randoms())
def test_concurrent_moves_match_the_fake_table(moves: list[tuple[Row | None, Row]], rng):
    def sensible() -> Iterator[tuple[Row | None, Row]]:
        for seen, new in moves:
            before = Token(0, 0) if seen is None else seen.token
            if new.renewals > (0 if seen is None else seen.renewals) and new.token >= before:
                yield (None if seen is None else Row(new.key, *astuple(seen)[1:])), new

    def astuple(row: Row) -> tuple:
        return (row.key, row.holder, row.incarnation, row.token, row.renewals, row.duration_ms, row.since, row.late)

    async def play() -> None:
        _, database, leases = real()
        table = Table()
        wanted = list(sensible())
        while wanted:
            part = [wanted.pop(0) for _ in range(min(len(wanted), rng.randint(1, 5)))]
            got = await asyncio.gather(*(leases.move(seen, new, deadline_seconds=9) for seen, new in part))
            assert got == [table.move(seen, new) for seen, new in part]
        assert {r.key: r for r in (await leases.changes(0, deadline_seconds=9)).rows} == {
            key: row for key, (row, _) in table.rows.items()
        }
        database.close()

    asyncio.run(play())


def test_poll_uses_the_index_to_read_only_changed_rows():
    node, database, _ = real()
    plan = node.sqlite.execute(f"EXPLAIN QUERY PLAN {store.CHANGES}", (7,)).fetchall()
    assert any("lease USING INDEX lease_changed" in step[3] for step in plan)
    database.close()


def test_a_heartbeat_writes_one_page(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "leases", isolation_level=None)) as db:
        db.executescript(";".join(statement for patch in store.patches() for statement in patch.statements))
        db.execute(store.BEATS.write, ['[["x", 0, 1, 0], ["y", 0, 1, 0]]'])
        db.execute("PRAGMA journal_mode = WAL").fetchall()

        db.execute(store.BEATS.write, ['[["x", 1, 2, 7]]'])

        assert db.execute("SELECT * FROM heartbeat ORDER BY 1").fetchall() == [("x", 2, 7), ("y", 1, 0)]
        assert db.execute("PRAGMA wal_checkpoint").fetchone()[1] == 1
