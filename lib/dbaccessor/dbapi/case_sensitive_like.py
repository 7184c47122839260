"""PRAGMA case_sensitive_like, which turns each LIKE into GLOB.

SQLite's own pragma would also change a LIKE in an index or a CHECK, and the index would no longer match its table.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import pragmas, rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token

# The steps from a pattern of LIKE to one of GLOB. After the first three, no text has two wildcards in brackets.
_QUOTING: Final = (("[", "[[]"), ("*", "[*]"), ("?", "[?]"))
_WILDCARDS: Final = (("%", "*"), ("_", "?"))
_STAND_INS: Final = ("[**]", "[??]", "[*?]")
_PLAIN_LIKE: Final = (
    "with PRAGMA case_sensitive_like, use the form x LIKE (pattern) ESCAPE '\\', where any ESCAPE is followed by a"
    " literal, or use GLOB"
)
_SCHEMA_WITH_LIKE: Final = "SELECT name, sql FROM sqlite_schema WHERE instr(lower(sql), 'like')"


class CaseSensitiveLike(rewriting.Rewrite):
    """While the pragma is on, rewrites LIKE in a statement, and refuses it in a definition."""

    triggers = ("like",)
    sees_definitions = True

    def __init__(self, settings: pragmas.Settings) -> None:
        self._settings = settings

    def applies_to(self, sql: str) -> bool:
        return bool(self._settings.values["case_sensitive_like"])

    def edits(self, sql: str, found: Sequence[Token]) -> Iterable[Edit]:
        if found[0].is_word("CREATE", "ALTER"):
            _check_definition("this definition", found)
        return _as_glob(sql, found)


def check_schema(query: Callable[[str], Rows]) -> None:
    """Raise NotSupportedError if a definition has LIKE."""
    for name, sql in query(_SCHEMA_WITH_LIKE):
        _check_definition(name, tokens.split(sql))


def _check_definition(name: str, found: Sequence[Token]) -> None:
    if any(token.is_word("LIKE") for token in found):
        raise NotSupportedError(
            f"PRAGMA case_sensitive_like cannot apply to the LIKE in {name}, which is shared by all connections: use"
            " GLOB"
        )


def _as_glob(sql: str, found: Sequence[Token]) -> Iterator[Edit]:
    padded = [*found, *[Token("end", "", -1, len(sql), len(sql))] * 3]
    for at in (at for at, token in enumerate(found) if token.is_word("LIKE")):
        after = rewriting.skip_pattern(padded, at + 1, _PLAIN_LIKE)
        start = end = padded[after - 1].end
        steps = [*_QUOTING, *_WILDCARDS]
        if padded[after].is_word("ESCAPE"):
            literal = padded[after + 1]
            after = after + 2
            if not re.fullmatch(r"'[^][*?%_']'", sql[literal.start : literal.end]):
                raise NotSupportedError(_PLAIN_LIKE)
            end = literal.end
            escape = literal.text
            escaped = list(zip((escape, "%", "_"), _STAND_INS, strict=True))
            steps[3:3] = [*((escape + plain, stand_in) for plain, stand_in in escaped), (escape, "")]
            steps += [(stand_in, plain) for plain, stand_in in escaped]
        if padded[after].is_word("COLLATE") or not (
            padded[after].kind in ("word", "end") or rewriting.is_sign(padded[after], ",)=!")
        ):
            raise NotSupportedError(_PLAIN_LIKE)
        yield Edit(found[at].start, found[at].end, "GLOB " + "replace(" * len(steps))
        yield Edit(start, end, "".join(f", '{old}', '{new}')" for old, new in steps))
