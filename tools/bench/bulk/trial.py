"""Gives a bulk workload what it needs to prepare, time and check one run on one database."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from bench.cluster import BenchError
from bench.drivers.worker import THEIRS, Target

DATABASE: Final = "bulk"
CREATE_ITEM: Final = "CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, amount INTEGER)"


@dataclass
class Trial:
    """One run of a workload, on a database without tables.

    `db` is an autocommit connection, and `folder` is a temporary directory. `size` is in the workload's own unit.
    """

    target: Target
    db: Any
    folder: Path
    size: int
    is_async: bool
    seconds: float = 0.0

    @property
    def is_postgres(self) -> bool:
        return self.target.driver == THEIRS

    @contextlib.contextmanager
    def timed(self) -> Iterator[None]:
        start_time = time.perf_counter()
        yield
        self.seconds = time.perf_counter() - start_time

    def items(self) -> list[tuple[int, str, int]]:
        return [(n, f"item number {n}", n % 100) for n in range(self.size)]

    def create_items(self, *, is_filled: bool) -> None:
        """Create the `item` table, either empty or with the rows of `items`."""
        self.db.execute(CREATE_ITEM)
        if is_filled:
            self.db.execute(
                f"WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < {self.size})"
                " INSERT INTO item SELECT i, 'item number ' || i, i - i / 100 * 100 FROM n"
            )
        self.db.execute("SELECT count(*) FROM item").fetchone()  # The replica catches up before the measurement.

    def check_items(self, expected: list[tuple[int, str, int]]) -> None:
        check(self.db.execute("SELECT id, name, amount FROM item ORDER BY id").fetchall(), expected)

    def drop_tables(self) -> None:
        listing = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name LIKE 'item%'"
        if self.is_postgres:
            listing = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
        with self.db.transaction():
            for (table,) in self.db.execute(listing).fetchall():
                self.db.execute(f"DROP TABLE {table}{' CASCADE' if self.is_postgres else ''}")


def check(result: object, expected: object) -> None:
    """Raise BenchError if a workload's result is wrong."""
    if result != expected:
        raise BenchError(f"the result is {result!r:.100}, but should be {expected!r:.100}")
