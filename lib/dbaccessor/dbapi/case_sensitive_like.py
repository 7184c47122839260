"""Emulates PRAGMA case_sensitive_like by rewriting each LIKE as GLOB.

SQLite's own pragma would also change a LIKE in an index or a CHECK, and the index would no longer match its table.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import pragmas, rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import internal_tables, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token

# The replacements that convert a LIKE pattern to a GLOB pattern. After the first three, the text never has two
# wildcards in brackets, so those sequences can serve as placeholders.
_QUOTING: Final = (("[", "[[]"), ("*", "[*]"), ("?", "[?]"))
_WILDCARDS: Final = (("%", "*"), ("_", "?"))
_PLACEHOLDERS: Final = ("[**]", "[??]", "[*?]")
_PLAIN_LIKE: Final = (
    "with PRAGMA case_sensitive_like, use the form x LIKE (pattern) ESCAPE '\\', where any ESCAPE is followed by a"
    " literal, or use GLOB"
)
_SCHEMA_WITH_LIKE: Final = "SELECT name, sql FROM sqlite_schema WHERE instr(lower(sql), 'like')"


class CaseSensitiveLike(rewriting.Rewrite):
    """While the pragma is on, rewrites LIKE in statements, and rejects it in schema definitions."""

    triggers = ("like",)
    sees_definitions = True

    def __init__(self, settings: pragmas.Settings) -> None:
        self._settings = settings

    @property
    def is_active(self) -> bool:
        return bool(self._settings.values["case_sensitive_like"])

    def edits(self, sql: str, found: Sequence[Token]) -> Iterable[Edit]:
        if found[0].is_word("CREATE", "ALTER"):
            _check_definition("this definition", found)
        if rewriting.has_quoted_call(found, "LIKE"):
            raise NotSupportedError(_PLAIN_LIKE)
        return _as_glob(sql, found)


def check_schema(query: Callable[[str], Rows]) -> None:
    """Raise NotSupportedError if a schema definition uses LIKE."""
    for name, sql in query(_SCHEMA_WITH_LIKE):
        if not internal_tables.is_internal_trigger(sql):
            _check_definition(name, tokens.split(sql))


def _check_definition(name: str, sql_tokens: Sequence[Token]) -> None:
    if any(token.is_word("LIKE") for token in sql_tokens) or rewriting.has_quoted_call(sql_tokens, "LIKE"):
        raise NotSupportedError(
            f"PRAGMA case_sensitive_like cannot apply to the LIKE in {name}, which is shared by all connections: use"
            " GLOB"
        )


def _as_glob(sql: str, sql_tokens: Sequence[Token]) -> Iterator[Edit]:
    padded = [*sql_tokens, *[Token("end", "", -1, len(sql), len(sql))] * 3]
    for index in (index for index, token in enumerate(sql_tokens) if token.is_word("LIKE")):
        next_index = rewriting.skip_pattern(padded, index + 1, _PLAIN_LIKE)
        start = end = padded[next_index - 1].end
        steps = [*_QUOTING, *_WILDCARDS]
        if padded[next_index].is_word("ESCAPE"):
            literal = padded[next_index + 1]
            next_index = next_index + 2
            if not re.fullmatch(r"'[^][*?%_']'", sql[literal.start : literal.end]):
                raise NotSupportedError(_PLAIN_LIKE)
            end = literal.end
            escape = literal.text
            escaped = list(zip((escape, "%", "_"), _PLACEHOLDERS, strict=True))
            steps[3:3] = [*((escape + plain, placeholder) for plain, placeholder in escaped), (escape, "")]
            steps += [(placeholder, plain) for plain, placeholder in escaped]
        if padded[next_index].is_word("COLLATE") or not (
            padded[next_index].kind in ("word", "end") or rewriting.is_sign(padded[next_index], ",)=!")
        ):
            raise NotSupportedError(_PLAIN_LIKE)
        yield Edit(sql_tokens[index].start, sql_tokens[index].end, "GLOB " + "replace(" * len(steps))
        yield Edit(start, end, "".join(f", '{old}', '{new}')" for old, new in steps))
