"""Keeps text that contains NUL out of a database, because libdqlite truncates text at the first NUL when sending it.

A client cannot detect the truncation, and checking each row on the node would need the GIL for every row. Such text is
therefore rejected on the way in: in parameters (`dbaccessor.sql.parameters`), in statements that construct it, and in
imported files. A statement that converts a blob to text in some other way is not detected.

NUL is harmless inside an expression, so a query that constructs one is wrapped in another query, which fails if a
result value contains NUL. A write is rejected unless its SQL shows that the NUL is only counted, compared or removed.
For example:

    UPDATE t SET x = replace(x, char(0), '')   -- Sent unchanged, because the NUL is removed.
    DELETE FROM t WHERE x = 'a' || char(0)     -- Sent unchanged, because the NUL is only compared.
    INSERT INTO t VALUES ('a' || char(0))      -- Rejected.
    SELECT x || char(0) FROM t                 -- Sent as follows:

    WITH guarded_result(c0) AS (SELECT x || char(0) FROM t)
    SELECT CASE WHEN typeof(c0) = 'text' AND instr(c0, char(0)) THEN <an error> ELSE c0 END AS c0
    FROM (SELECT * FROM guarded_result LIMIT -1 OFFSET 0)
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.sql.tokens import Token, quoted, split

_ZERO: Final = re.compile(r"0[0_]*|0[xX]0+")
# An argument of unistr() with an escape for NUL.
_ZERO_ESCAPE: Final = re.compile(r"(?:[^\\]|\\.)*?\\(?:u?0{4}|\+0{6}|U0{8})", re.DOTALL)
_ZERO_BYTE: Final = re.compile(r"(..)*00")
# The result of these functions and clauses does not contain the text.
_MEASURES: Final = ("INSTR", "HEX", "LENGTH", "OCTET_LENGTH", "UNICODE", "TYPEOF", "CHECK", "EXISTS")
_COUNTS: Final = ("COUNT", "SUM", "TOTAL", "AVG")
# These remove their second argument from the first.
_REMOVERS: Final = ("REPLACE", "TRIM", "LTRIM", "RTRIM")
_CONDITIONS: Final = ("WHERE", "ON", "HAVING", "WHEN", "BY")
_VALUES: Final = ("SELECT", "DISTINCT", "ALL", "VALUES", "SET", "RETURNING", "THEN", "ELSE", "DEFAULT", "AS", "BEGIN")
# `_token_symbol` maps tokens to the letters in these patterns: `c` is a comparison, `n` is NOT, and `o` is a name,
# literal or parameter. For example, `x IS NOT 'a' || char(0)` becomes `ocno||o(`.
_OPERAND: Final = r"(?:o(?:\.o)*\(?|\()"
_COMPARED_AFTER: Final = re.compile(rf"(?:\|\|{_OPERAND})*n?[c=]")
_COMPARED_BEFORE: Final = re.compile(rf"[c=]n?(?:{_OPERAND}\|\|)*o?$")
_NEARBY_TOKENS: Final = 200
_NUL_MESSAGE: Final = "a text with NUL in the result"


def may_yield(tokens: Sequence[Token]) -> bool:
    """Return whether the statement constructs text containing NUL that it may store or return."""
    return any(
        token.is_word("CHAR", "UNISTR", "X")
        and _constructs_nul(tokens, position)
        and not _is_consumed(tokens, position)
        for position, token in enumerate(tokens)
    )


def refusal() -> errors.Refused:
    return errors.Refused("the statement makes a text with NUL, which the node would cut there: use a blob")


def guarded(sql: str, count: int) -> str:
    """Wrap `sql`, which has `count` columns, in a query that fails if any text value contains NUL."""
    columns = [f"c{n}" for n in range(count)]
    # Outside a trigger, SQL cannot raise an error. But the error of an invalid JSON path quotes the path.
    failure = f"json_extract('0', '{_NUL_MESSAGE}')"
    values = [
        f"CASE WHEN typeof({c}) = 'text' AND instr({c}, char(0)) THEN {failure} ELSE {c} END AS {c}" for c in columns
    ]
    # OFFSET keeps SQLite from merging the queries, after which it would compute each value several times.
    return (
        f"WITH guarded_result({', '.join(columns)}) AS ({sql[: split(sql)[-1].end]})"
        f" SELECT {', '.join(values)} FROM (SELECT * FROM guarded_result LIMIT -1 OFFSET 0)"
    )


def explain(error: errors.DbAccessorError) -> errors.DbAccessorError:
    """Return the refusal if a `guarded` query has found NUL. Return any other error unchanged."""
    return refusal() if _NUL_MESSAGE in str(error) else error


def finder(table: str, columns: Sequence[str]) -> str:
    """Return a query for the position of a column that contains text with NUL. It returns no row if there is none."""
    cases = (f"WHEN typeof({c}) = 'text' AND instr({c}, char(0)) THEN {n}" for n, c in enumerate(map(quoted, columns)))
    return f"SELECT n FROM (SELECT CASE {' '.join(cases)} END AS n FROM {quoted(table)}) WHERE n NOT NULL LIMIT 1"


def _constructs_nul(tokens: Sequence[Token], position: int) -> bool:
    """Return whether char() or unistr() makes a NUL here, or CAST or || turns a blob with a zero byte into text."""
    words = [token.text if token.kind != "quoted" else "" for token in tokens[max(position - 2, 0) : position + 5]]
    words = [""] * (2 - min(position, 2)) + words + [""] * 4
    if tokens[position].text == "X":
        is_blob = (
            position + 1 < len(tokens)
            and tokens[position + 1].kind == "quoted"
            and tokens[position + 1].start == tokens[position].end
        )
        is_cast = words[:2] == ["CAST", "("] and words[4] == "AS" and re.search("CHAR|CLOB|TEXT", words[5])
        return bool(
            is_blob and _ZERO_BYTE.match(tokens[position + 1].text) and (is_cast or "|" in (words[1], words[4]))
        )
    if words[3] != "(":
        return False
    arguments = _arguments(tokens, position + 1)
    if tokens[position].text == "UNISTR":
        return any(token.kind == "quoted" and _ZERO_ESCAPE.match(token.text) for token in arguments[0])
    # CHAR(0) can also be the type of a column or of a CAST. Then it follows a name, or AS.
    is_type = (
        position > 0
        and tokens[position - 1].kind in ("word", "quoted")
        and (words[1] == "AS" or words[1] not in _VALUES)
    )
    return not is_type and any(len(argument) == 1 and _ZERO.fullmatch(argument[0].text) for argument in arguments)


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
    if _is_compared(tokens, at + 1):
        return True
    depth = tokens[at].depth
    commas = 0
    is_value = False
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
            if is_blob or function.is_word(*_MEASURES, *_COUNTS) or (function.is_word(*_REMOVERS) and commas == 1):
                return True
            if _is_compared(tokens, position):
                return True
            depth = depth - 1
            commas = 0
            is_value = False
    return False


def _is_compared(tokens: Sequence[Token], at: int) -> bool:
    """Return whether the parentheses or the literal at this position are in a comparison, perhaps joined by ||."""
    depth = tokens[at - 1].depth
    after = "".join(_token_symbol(token, depth) for token in tokens[at + 1 : at + _NEARBY_TOKENS])
    if _COMPARED_AFTER.match(after):
        return True
    before = "".join(_token_symbol(token, depth) for token in tokens[max(at - _NEARBY_TOKENS, 0) : at])
    before = re.sub("-cc?", "||", before)  # JSON's -> and ->> compare nothing.
    match = _COMPARED_BEFORE.search(before)
    if match is None or not match[0].startswith("="):
        return match is not None
    # After SET, an equals sign may be an assignment.
    is_operator = re.search(r"(?:c|=|=o)$", before[: match.start()]) is not None
    return is_operator or not any(token.is_word("SET") and token.depth == depth for token in tokens[:at])


def _token_symbol(token: Token, depth: int) -> str:
    """Return the pattern letter for a token at this depth. A whole parenthesized group becomes a single "("."""
    is_sign = token.kind == "other"
    if token.depth > depth:
        return "(" if is_sign and token.text == "(" and token.depth == depth + 1 else ""
    if token.depth < depth or token.is_word("CASE", "END", *_CONDITIONS, *_VALUES):
        return " "
    if is_sign:
        return {"<": "c", ">": "c", "!": "c", "(": " ", ")": ""}.get(token.text, token.text)
    if token.is_word("IS", "IN", "LIKE", "GLOB", "REGEXP", "BETWEEN"):
        return "c"
    return "n" if token.is_word("NOT") else "o"
