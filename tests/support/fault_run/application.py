"""The related application of the availability test. It uses default settings, never retries, and prints a history.

`writer` keeps its connections open, like a web service. `visitor` starts a new process for each write, like a cron job,
and so knows only the addresses that the charm has written. Both run until their standard input is closed.
"""

from __future__ import annotations

import itertools
import os
import select
import sys
import time
from collections.abc import Callable

import dbaccessor
from demo import history

CREDENTIAL = "/var/lib/notebook"
DATABASE = "app-notebook"
_FIRST_VISIT = 1_000_000_000
_WRITE_PAUSE_SECONDS = 0.03
_VISIT_PAUSE_SECONDS = 1.0


def connect(**options):
    return dbaccessor.connect(tls=CREDENTIAL, database=DATABASE, **options)


def record(role: str, number: int, write: Callable[[], None]) -> None:
    sent = time.monotonic()
    outcome, reason = "acknowledged", ""
    try:
        write()
    except Exception as error:
        outcome, reason = "indefinite", f"{type(error).__name__}: {error}"
    facts = {"number": number, "outcome": outcome, "sent": sent, "done": time.monotonic(), "reason": reason}
    os.write(sys.stdout.fileno(), history.line("write", role=role, **facts))


def is_stopped(pause_seconds: float) -> bool:
    return bool(select.select([sys.stdin], [], [], pause_seconds)[0])


def run_writer() -> None:
    """Alternate between autocommit statements and transactions, and read each row back on the other connection."""
    autocommit, transactional = connect(autocommit=True), connect()

    def write(number: int) -> None:
        if number % 2:
            autocommit.execute("INSERT INTO entry VALUES (?)", (number,))
            with transactional:
                count = transactional.execute("SELECT count(*) FROM entry WHERE number = ?", (number,)).scalar()
        else:
            with transactional:
                transactional.execute("INSERT INTO entry VALUES (?)", (number,))
            count = autocommit.execute("SELECT count(*) FROM entry WHERE number = ?", (number,)).scalar()
        assert count == 1, f"{count} copies of the acknowledged row {number}"

    for number in itertools.count():
        record("writer", number, lambda number=number: write(number))
        if is_stopped(_WRITE_PAUSE_SECONDS):
            return


def run_visitor() -> None:
    def write(number: int) -> None:
        connect(autocommit=True).execute("INSERT INTO entry VALUES (?)", (number,))

    assert dbaccessor.connect  # Import the client once, instead of in each child.
    for number in itertools.count(_FIRST_VISIT):
        if not (child := os.fork()):
            record("visitor", number, lambda number=number: write(number))
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        if is_stopped(_VISIT_PAUSE_SECONDS):
            return


def create_table() -> None:
    db = connect(autocommit=True)
    db.execute("DROP TABLE IF EXISTS entry")
    db.execute("CREATE TABLE entry (number INTEGER)")
    db.execute("CREATE INDEX entry_number ON entry (number)")


def print_rows() -> None:
    rows = connect().execute("SELECT number, count(*) FROM entry GROUP BY number").fetchall()
    sys.stdout.buffer.write(history.line("rows", counts=[list(row) for row in rows]))


if __name__ == "__main__":
    {"create": create_table, "writer": run_writer, "visitor": run_visitor, "rows": print_rows}[sys.argv[1]]()
