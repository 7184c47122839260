"""The workload of batched writes, and its checker.

A transaction builds the parts of one batch through a script and three calls of `executemany`. No write is idempotent
and no constraint prevents a duplicate, so a lost, repeated or partial series changes the parts or the row counts.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from dbaccessor import dbapi, errors
from dbaccessor.client.aio.database import Transaction

SCHEMA = (
    "CREATE TABLE IF NOT EXISTS part (batch TEXT NOT NULL, number INTEGER NOT NULL, value INTEGER NOT NULL)",
    "CREATE INDEX IF NOT EXISTS part_number ON part (batch, number)",
)
SUMMARY = "SELECT batch, count(*), sum(number), min(value), max(value) FROM part GROUP BY batch"
_PARTS = 80  # Some calls stay on the replica, and others move to the leader.
_INSERT = "INSERT INTO part VALUES (?, ?, ?)"
_UPDATE = "UPDATE part SET value = value + ? WHERE batch = ? AND number = ?"
_DELETE = "DELETE FROM part WHERE batch = ? AND number = ?"
_KEPT = range(0, 2 * _PARTS, 8)
_WHOLE = [len(_KEPT), sum(_KEPT), 111, 111]


def name_of(writer: object, number: object) -> str:
    """Return the name of the batch that is committed with this row of `entry`."""
    return f"{writer} {number}"


def _script(batch: str) -> str:
    inserts = (f"INSERT INTO part VALUES ('{batch}', {n}, 1);" for n in range(_PARTS))
    updates = (f"UPDATE part SET value = value + 10 WHERE batch = '{batch}' AND number = {n};" for n in range(_PARTS))
    return "".join([*inserts, *updates])


def _steps(batch: str) -> list[tuple[str, list[tuple[Any, ...]], int | None]]:
    """Return each statement with its rows and its row count. None means that the last row fails."""
    numbers = range(2 * _PARTS)
    updates = [(100, batch, n) for n in numbers]
    return [
        (_INSERT, [(batch, n, 11) for n in numbers[_PARTS:]], _PARTS),
        (_UPDATE, [*updates[:_PARTS], (None, batch, 0)], None),
        (_UPDATE, [(100, batch, -1), *updates[_PARTS:]], _PARTS),
        (_DELETE, [(batch, n) for n in numbers if n not in _KEPT], len(numbers) - len(_KEPT)),
    ]


def write(db: dbapi.Connection, batch: str) -> None:
    """Begin a transaction, and write a batch in it."""
    db.executescript(f"BEGIN; {_script(batch)}")
    for sql, rows, expected in _steps(batch):
        count = None
        with contextlib.suppress(dbapi.IntegrityError):
            count = db.executemany(sql, rows).rowcount
        assert count == expected, f"batch {batch}: {sql} has changed {count} rows instead of {expected}"


async def write_async(tx: Transaction, batch: str) -> None:
    await tx.executescript(_script(batch))
    for sql, rows, expected in _steps(batch):
        count = None
        with contextlib.suppress(errors.ConstraintFailed):
            count = (await tx.executemany(sql, rows)).rows_affected
        assert count == expected, f"batch {batch}: {sql} has changed {count} rows instead of {expected}"


def commit_one(db: dbapi.Connection, record: Callable[..., None]) -> None:
    """Write and commit a batch, and record its outcome."""
    batch = secrets.token_hex(8)
    try:
        write(db, batch)
        db.commit()
    except dbapi.CommitInDoubt:
        record(kind="batch in doubt", token=batch)
    except dbapi.Unavailable:
        record(kind="batch failed", token=batch)
    else:
        record(kind="batch", token=batch)
    finally:
        db.rollback()


def problems(summary: Sequence[Sequence[Any]], stored: Collection[str], absent: Collection[str]) -> Iterator[str]:
    """Yield the anomalies in the final result of SUMMARY, given the batches that must and must not be in it."""
    found = {batch: facts for batch, *facts in summary}
    yield from (f"lost batch: {batch}" for batch in stored if batch not in found)
    yield from (f"batch stored despite its rollback: {batch}" for batch in absent if batch in found)
    yield from (f"torn or repeated batch: {batch} has {facts}" for batch, facts in found.items() if facts != _WHOLE)
