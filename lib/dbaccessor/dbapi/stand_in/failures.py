"""Errors for `like_sqlite3`. They use sqlite3's messages and class names, because programs compare both."""

from __future__ import annotations

import contextlib
import functools
import re
import sqlite3
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi import exceptions
from dbaccessor.sql import tokens

_TEXTS: Final = {
    sqlite3.SQLITE_BUSY: "database is locked",
    sqlite3.SQLITE_READONLY: "attempt to write a readonly database",
}
_SYNTAX_ERROR: Final = re.compile(r"near .*: syntax error|incomplete input|unrecognized token: .*", re.DOTALL)


class Unavailable(exceptions.Unavailable):
    """`dbapi.Unavailable` under sqlite3's name. Libraries such as peewee choose their own error by that name."""


class CommitInDoubt(exceptions.CommitInDoubt):
    """`dbapi.CommitInDoubt` under sqlite3's name."""


Unavailable.__name__ = "OperationalError"
CommitInDoubt.__name__ = "DatabaseError"
_RENAMED: Final[dict[type, type[exceptions.DatabaseError]]] = {
    exceptions.Unavailable: Unavailable,
    exceptions.CommitInDoubt: CommitInDoubt,
}


def translate(error: errors.DbAccessorError) -> exceptions.DatabaseError:
    """Return the error with only SQLite's own message. Raise it from `error`, which keeps our details and advice."""
    detailed_error = exceptions.translate(error)
    text = str(detailed_error)
    if error.code & 0xFF in _TEXTS and not isinstance(error, errors.Indefinite):
        text = _TEXTS[error.code & 0xFF]
    elif isinstance(error, errors.Refused):
        text = text.rsplit(f" (code {error.code})", 1)[0]
    translated = _RENAMED.get(type(detailed_error), type(detailed_error))(text)
    vars(translated).update(vars(detailed_error))
    return translated


def of_refused_statement(sql: str, refusal: errors.Refused) -> exceptions.DatabaseError:
    """Return sqlite3's error if it would also reject the statement, and otherwise NotSupportedError."""
    if "\0" in sql:
        return exceptions.ProgrammingError("the query contains a null character")
    sql.encode()  # sqlite3 raises UnicodeEncodeError for a surrogate.
    first = next(tokens.split_script(sql), "")
    if problem := syntax_problem(first):
        return translate(errors.Refused(problem, code=errors.ERROR))
    if str(refusal) == tokens.SEVERAL:
        return exceptions.ProgrammingError("You can only execute one statement at a time.")
    return exceptions.NotSupportedError(str(refusal))


@functools.lru_cache(16)
def syntax_problem(sql: str) -> str | None:
    """Return the syntax error that this process's SQLite finds in a statement that the leader never sees."""
    # SQLite runs a pragma while it compiles it, and a long statement may have been rejected for its depth.
    if len(sql) > 2000 or re.search("pragma|explain", sql, re.IGNORECASE):
        return None
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        try:
            connection.execute(f"EXPLAIN {sql}")
        except sqlite3.Error as error:
            return str(error) if _SYNTAX_ERROR.fullmatch(str(error)) else None
    return None
