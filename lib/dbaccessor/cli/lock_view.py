"""Formats the write locks in `hactl status` and `dbaccessor status`. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from dbaccessor.cli.table import Line
from dbaccessor.support import write_locks
from dbaccessor.support.write_locks import WriteLock


def lines(locks: Sequence[WriteLock], noun: str) -> Iterator[Line]:
    """Yield a paragraph with one line per lock, or nothing. `noun` is the command's term for a member."""
    if not locks:
        return
    yield Line()
    for lock in locks:
        holder = write_locks.describe_holder(lock, noun)
        yield Line(f"database {lock.database}: write lock held for {lock.seconds} s by {holder}", style="yellow")
    yield Line("  other writers must wait until the holder ends its transaction or exits")
