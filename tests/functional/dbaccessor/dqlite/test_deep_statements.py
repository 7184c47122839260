"""No long or deep statement overflows the stack, on the leader or on a program's own connection to the engine.

An overflow kills this process. `tox -e long` tries fresh seeds, or repeats those in HA_CONTROLLER_SEEDS.
"""

import contextlib
import os
import random
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters.wire_link import WireLink
from dbaccessor import dbapi
from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.dqlite.protocol import wire
from unchecked import deep_statements

SHAPES = list(deep_statements.MAX_SIZES)
FRESH_SEED_COUNT = 5
STATEMENT_SECONDS = 300

each_shape = pytest.mark.parametrize("shape", SHAPES, ids=lambda shape: shape.__name__)


def run_on_leader(nodes, database, statements):
    with WireLink(nodes.socket_name(0), database) as link:
        link.stream.settimeout(STATEMENT_SECONDS)
        link.run("BEGIN")  # Most shapes then need no commit.
        for sql in (*deep_statements.SCHEMA, *statements):
            response = link.query(sql) if sql.startswith(("SELECT", "WITH", "VALUES")) else link.execute(sql)
            assert isinstance(response, list | wire.Result | wire.Failure)
        assert link.query("SELECT 1") == [(1,)]


def run_locally(statements):
    """Return the error messages. Local reads, local transactions and imports all use such a connection."""
    messages = []
    with contextlib.closing(library.connect(":memory:", 0, Guard())) as connection:
        for sql in ("PRAGMA foreign_keys = ON", *deep_statements.SCHEMA, *statements):
            try:
                connection.query(sql)
            except sqlite3.Error as error:
                messages.append(str(error))
        assert list(connection.query("SELECT 1")) == [(1,)]
    return messages


@each_shape
def test_the_largest_size_of_a_shape_succeeds_or_fails_on_the_leader(nodes, shape):
    nodes.found()

    run_on_leader(nodes, "main", deep_statements.generate(shape, seed=0))


@each_shape
def test_any_size_of_a_shape_succeeds_or_fails_locally(shape):
    messages = run_locally(deep_statements.generate(shape, seed=1))

    assert not [message for message in messages if "syntax error" in message and "fts5" not in message]


@pytest.mark.long
@pytest.mark.timeout(1800)
@each_shape
def test_fresh_seeds_succeed_or_fail(nodes, shape):
    nodes.found()
    seeds = os.environ.get("HA_CONTROLLER_SEEDS", "").split() or random.sample(range(1 << 30), FRESH_SEED_COUNT)

    for seed in map(int, seeds):
        print(f"HA_CONTROLLER_SEEDS={seed}", flush=True)
        statements = deep_statements.generate(shape, seed)
        run_on_leader(nodes, f"seed{seed}", statements)
        run_locally(statements)


def test_a_thread_with_a_small_stack_has_a_lower_limit():
    statements = deep_statements.inserted_rows(1000, random.Random())
    usual_bytes = threading.stack_size(512 << 10)
    try:
        with ThreadPoolExecutor(1) as pool:
            (message,) = pool.submit(run_locally, statements).result()
    finally:
        threading.stack_size(usual_bytes)

    assert "stack" in message


@pytest.mark.parametrize("autocommit", [True, False])
@pytest.mark.parametrize("start", ["INSERT INTO t", "SELECT * FROM t UNION ALL"])
def test_a_program_is_told_to_split_a_long_values_clause(empty, start, autocommit):
    rows = "(random()), " * 15_000
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=autocommit)) as db:
        db.execute("CREATE TABLE t (x)")
        db.commit()

        with pytest.raises(dbapi.OperationalError, match="2 MiB of stack.*VALUES"):
            db.execute(f"{start} VALUES {rows}(1), (2)")

        db.rollback()
        assert db.execute("SELECT count(*) FROM t").fetchall() == [(0,)]
