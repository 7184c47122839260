"""Handles the pragmas that describe the database file, which a replicated database does not have."""

from __future__ import annotations

from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.rules import Rules
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import internal_tables, tokens

_MAX_CHARACTERS: Final = 200
_PRAGMAS_AS_QUERIES: Final = {
    # Only VACUUM shrinks it. A cache that evicts until it is small enough, as diskcache does, would stay empty.
    "PRAGMA PAGE_COUNT": (
        "SELECT page_count - freelist_count - (SELECT coalesce(sum(pageno), 0)"
        f" FROM ({internal_tables.NAMES}) CROSS JOIN dbstat('main', 1) USING (name))"
        " AS page_count FROM pragma_page_count, pragma_freelist_count"
    ),
    "PRAGMA FREELIST_COUNT": "SELECT 0 AS freelist_count",
}


class FileStatements(rewriting.Answer):
    """Runs a query in place of each of the pragmas."""

    triggers = ("page_count", "freelist_count")

    def __init__(self, rules: Rules) -> None:
        self._trace = rules.trace
        self._transactions = rules.transactions

    def result(self, sql: str) -> Result | None:
        if len(sql) >= _MAX_CHARACTERS:
            return None
        words = " ".join(token.text.upper() for token in tokens.split(sql)).replace("MAIN . ", "")
        if query := _PRAGMAS_AS_QUERIES.get(words):
            self._trace.show(sql)
            self._transactions.expect_write(False)
            return Result(None, 0, self._transactions.query(query))
        return None
