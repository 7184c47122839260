"""Keeps text with NUL out of a database, because libdqlite sends a text only up to its first NUL.

A client cannot see that a text was cut, and a check of each row on the node would need the GIL for each row. So the
ways in are closed: parameters (`dbaccessor.dqlite.parameters`), statements that spell such a text, and imported files.
A statement that turns a blob into text in another way escapes this.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.tokens import Token, quoted

_ZERO: Final = re.compile(r"0[0_]*|0[xX]0+")
# An argument of unistr() with an escape for NUL.
_ZERO_ESCAPE: Final = re.compile(r"(?:[^\\]|\\.)*?\\(?:u?0{4}|\+0{6}|U0{8})", re.DOTALL)
_ZERO_BYTE: Final = re.compile(r"(..)*00")
# The result of these functions and clauses does not contain the text.
_MEASURES: Final = ("INSTR", "HEX", "LENGTH", "OCTET_LENGTH", "UNICODE", "TYPEOF", "CHECK", "EXISTS")
# These take their second argument out of the first.
_REMOVERS: Final = ("REPLACE", "TRIM", "LTRIM", "RTRIM")
_CONDITIONS: Final = ("WHERE", "ON", "HAVING", "WHEN", "BY")
_VALUES: Final = ("SELECT", "DISTINCT", "ALL", "VALUES", "SET", "RETURNING", "THEN", "ELSE", "DEFAULT", "AS", "BEGIN")


def check_statement(tokens: Sequence[Token]) -> None:
    """Raise Refused if the statement spells a text with NUL that it may store or return. Searching for one is fine."""
    for position, token in enumerate(tokens):
        if (
            token.is_word("CHAR", "UNISTR", "X")
            and _spells_nul(tokens, position)
            and not _is_consumed(tokens, position)
        ):
            raise errors.Refused("the statement makes a text with NUL, which the node would cut there: use a blob")


def finder(table: str, columns: Sequence[str]) -> str:
    """Return a query for the position of a column that has a text with NUL. It yields no row if there is none."""
    found = (f"WHEN typeof({c}) = 'text' AND instr({c}, char(0)) THEN {n}" for n, c in enumerate(map(quoted, columns)))
    return f"SELECT n FROM (SELECT CASE {' '.join(found)} END AS n FROM {quoted(table)}) WHERE n NOT NULL LIMIT 1"


def _spells_nul(tokens: Sequence[Token], at: int) -> bool:
    """Return whether char() or unistr() makes a NUL here, or CAST or || turns a blob with a zero byte into text."""
    words = [token.text if token.kind != "quoted" else "" for token in tokens[max(at - 2, 0) : at + 5]]
    words = [""] * (2 - min(at, 2)) + words + [""] * 4
    if tokens[at].text == "X":
        is_blob = at + 1 < len(tokens) and tokens[at + 1].kind == "quoted" and tokens[at + 1].start == tokens[at].end
        is_cast = words[:2] == ["CAST", "("] and words[4] == "AS" and re.search("CHAR|CLOB|TEXT", words[5])
        return bool(is_blob and _ZERO_BYTE.match(tokens[at + 1].text) and (is_cast or "|" in (words[1], words[4])))
    if words[3] != "(":
        return False
    arguments = _arguments(tokens, at + 1)
    if tokens[at].text == "UNISTR":
        return any(token.kind == "quoted" and _ZERO_ESCAPE.match(token.text) for token in arguments[0])
    # CHAR(0) can also be the type of a column or of a CAST. Then it follows a name, or AS.
    is_type = at > 0 and tokens[at - 1].kind in ("word", "quoted") and (words[1] == "AS" or words[1] not in _VALUES)
    return not is_type and any(len(each) == 1 and _ZERO.fullmatch(each[0].text) for each in arguments)


def _arguments(tokens: Sequence[Token], opening: int) -> list[list[Token]]:
    depth = tokens[opening].depth
    arguments: list[list[Token]] = [[]]
    for position in range(opening + 1, len(tokens)):
        if (token := tokens[position]).depth < depth:
            break
        if (token.kind, token.text, token.depth) == ("other", ",", depth):
            arguments.append([])
        else:
            arguments[-1].append(token)
    return arguments


def _is_consumed(tokens: Sequence[Token], at: int) -> bool:
    """Return whether a clause or function around this position keeps the text from becoming a value."""
    depth, commas, is_value = tokens[at].depth, 0, False
    for position in range(at - 1, 0, -1):
        token = tokens[position]
        if token.depth != depth:
            continue
        if token.is_word(*_CONDITIONS) and not is_value:
            return True
        is_value = is_value or token.is_word(*_VALUES)
        commas += (token.kind, token.text) == ("other", ",")
        if (token.kind, token.text) == ("other", "("):
            function = tokens[position - 1]
            is_blob = function.is_word("CAST") and _arguments(tokens, position)[-1][-1].is_word("BLOB")
            if is_blob or function.is_word(*_MEASURES) or (function.is_word(*_REMOVERS) and commas == 1):
                return True
            depth, commas, is_value = depth - 1, 0, False
    return False
