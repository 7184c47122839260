"""Runs the writes of an `executemany` or a script in few requests, with the same outcome as one at a time.

The DB-API, asyncio, jobs and `dbaccessor sql` all use this module. A series always follows a write that has run
alone, which takes the write lock and passes the connection's checks for all. Whatever a series leaves also runs alone.
See docs/contribute/client-internals.md.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, Protocol

from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import Repeated, Script, Series, SeriesResult
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import WORD, Value

MAX_ROWS: Final = 3000
MAX_BYTES: Final = 1 << 20
# No statement in this much of a script can exceed the length limit.
_MAX_CHARACTERS: Final = tokens.MAX_SQL_BYTES // 4
# A series may stop early, so the next one carries only a multiple of what the last one has run.
_GROWTH: Final = 8
_MIN_CHARACTERS: Final = 16_000
_MIN_ROWS: Final = 100
# This only saves requests, because the engine decides which statements it runs.
_LOOKS_LIKE_WRITE: Final = re.compile(
    r"(?:[\s;]|--[^\n]*+|/\*.*?\*/)*+(?=INSERT|UPDATE|DELETE|REPLACE|WITH)", re.IGNORECASE | re.DOTALL | re.ASCII
)
_UNSENDABLE: Final = re.compile("[\0\ud800-\udfff]")

type Row = tuple[Value, ...]


class Target(Protocol):
    """An open transaction, or one that its first write begins. Its methods raise the errors of `dbaccessor.errors`."""

    def accepts_series(self, step_count: int) -> bool:
        """Return whether about this many writes should now run as a series, rather than one by one."""

    async def run_series(self, series: Series) -> SeriesResult: ...


class Rows:
    """Collects the rows of one statement for which `can_batch` is true, and runs them on `flush`.

    `run_alone` runs the statement with one row. `report` receives each result, of one row or of a series.
    """

    def __init__(
        self,
        target: Target,
        statement: Statement,
        run_alone: Callable[[Row], Awaitable[Result]],
        report: Callable[[Result], None] = lambda _: None,
    ) -> None:
        self.rows_affected = 0
        self._target = target
        self._statement = statement
        self._run_alone = run_alone
        self._report = report
        self._rows: list[Row] = []
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._rows)

    def try_add(self, row: Row) -> bool:
        """Add a row, unless the batch must be flushed first. An empty batch accepts any row."""
        size = self._bytes + WORD * len(row)
        for value in row:
            if isinstance(value, (str, bytes)):
                size += len(value)
        if self._rows and (size > MAX_BYTES or len(self._rows) >= MAX_ROWS):
            return False
        self._rows.append(row)
        self._bytes = size
        return True

    async def flush(self) -> None:
        """Run the rows in order. If one fails, raise its error, keep the earlier ones, and discard the others."""
        rows, self._rows = self._rows, []  # One line, so that a signal handler's statement cannot send them too.
        self._bytes = 0
        position = 0
        limit = len(rows)
        while position < len(rows):
            count = 0
            if 0 < position < len(rows) - 1 and self._target.accepts_series(len(rows)):
                result = await self._target.run_series(Repeated(self._statement, rows[position : position + limit]))
                self._note(result)
                if result.error is not None:
                    raise result.error
                count = len(result.counts)
                limit = max(_MIN_ROWS, _GROWTH * count)
            if not count:
                self._note(await self._run_alone(rows[position]))
            position += count or 1

    def _note(self, result: Result) -> None:
        self.rows_affected += result.rows_affected
        self._report(result)


def can_batch(statement: Statement) -> bool:
    return statement.counts_rows and not statement.called_counters


async def run_script(
    target: Target,
    text: str,
    make_series: Callable[[str], Script | None],
    run_alone: Callable[[str], Awaitable[bool]],
    report: Callable[[Sequence[int]], None] = lambda _: None,
) -> None:
    """Run a script up to its first error.

    - `make_series` gets a part of the script, and returns None if the caller must see each statement
    - `run_alone` runs one statement, and returns whether it was a write that `counts_rows`
    - `report` receives the row counts of the other statements
    """
    size = _MAX_CHARACTERS
    step_count = text.count(";")
    sql, position = tokens.next_statement(text)
    while sql:
        write = await run_alone(sql) and _LOOKS_LIKE_WRITE.match(text, position)
        if write and target.accepts_series(step_count):
            part = _sendable(text[write.end() : write.end() + size])
            length = 0
            if series := make_series(part):
                result = await target.run_series(series)
                report(result.counts)
                if result.error is not None:
                    raise result.error
                length = result.length
            position = write.end() + length
            size = min(_MAX_CHARACTERS, max(_MIN_CHARACTERS, _GROWTH * (len(sql) + length)))
        sql, position = tokens.next_statement(text, position)


def reserve(text: str, words: Iterable[str]) -> list[str]:
    """Return the `Script.reserved` patterns for the lower-case names that `text` may use.

    A word stands for the functions that end with it, and for one table, or for all that begin with it if it ends in _.
    """
    used_words = filter(text.lower().__contains__, {"pragma_", *words})
    return [pattern for word in used_words for pattern in (f"%{word}()", f"{word}%" if word.endswith("_") else word)]


def _sendable(text: str) -> str:
    """Return the text before the first character that a request cannot carry."""
    if text.isascii():
        return text.partition("\0")[0]
    return _UNSENDABLE.split(text, maxsplit=1)[0]
