"""Splits SQL into tokens, as SQLite does, for `dbaccessor.dqlite.statements`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors

# The part of SQLite's token grammar that matters here. A quote inside quotes is doubled. An unterminated comment ends
# with the text; an unterminated quote is an error. Every non-ASCII character is part of a name, except that a byte
# order mark before a token is whitespace. A vertical tab is whitespace only after other whitespace.
_TOKEN: Final = re.compile(
    r"""
      (?P<space>   [\ \t\r\n\f][\ \t\r\n\f\v]* | \ufeff | --[^\n]* | /\*.*?(?:\*/|\Z) )
    | (?P<quoted>  '(?:[^']|'')*' | "(?:[^"]|"")*" | `(?:[^`]|``)*` | \[[^\]]*\] )
    | (?P<open>    ['"`\[] )
    | (?P<number>  (?:[0-9]|\.[0-9])[A-Za-z0-9_.$\x80-\U0010ffff]* )
    | (?P<word>    [A-Za-z_\x80-\U0010ffff][A-Za-z0-9_$\x80-\U0010ffff]* )
    | (?P<named>   [:@\#$][A-Za-z0-9_:$\x80-\U0010ffff]* )
    | (?P<mark>    \?[0-9]* )
    | (?P<end>     ; )
    | (?P<other>   . )
    """,
    re.VERBOSE | re.DOTALL,
)


@dataclass(frozen=True)
class Token:
    kind: str
    text: str
    """A word in ASCII is in capitals here, a quoted name is without its quotes, and any other token is unchanged."""
    depth: int
    """How many parentheses are open around the token."""
    start: int
    end: int


def split(sql: str) -> list[Token]:
    """Return the tokens of the only statement in `sql`, without space, comments and the final semicolon."""
    tokens: list[Token] = []
    depth = 0
    ended = False
    for match in _TOKEN.finditer(sql):
        kind, text = match.lastgroup or "", match[0]
        if kind == "space":
            continue
        if kind == "end":
            # Between BEGIN and END of a CREATE TRIGGER, semicolons separate the trigger's own statements.
            ended = not _inside_trigger(tokens)
            continue
        if ended:
            raise errors.Refused("several statements in one text; send them one by one")
        if kind == "open":
            raise errors.Refused(f"the statement ends inside {text} quotes")
        if kind == "named" or (kind == "mark" and text != "?"):
            raise errors.Refused(f"the parameter {text} has a name or a number; write a plain ? for each value")
        if kind == "word" and text.isascii():
            text = text.upper()  # Only ASCII: upper() would turn the name "ſelect", with a long s, into SELECT.
        elif kind == "quoted":
            text = text[1:-1]
        depth += (text == "(") - (text == ")") if kind == "other" else 0
        tokens.append(Token(kind, text, depth, match.start(), match.end()))
    return tokens


def comments(text: str) -> tuple[str, ...]:
    return tuple(m[0] for m in _TOKEN.finditer(text) if m.lastgroup == "space" and m[0].startswith(("--", "/*")))


def without_comments(sql: str) -> str:
    """Return the tokens of this statement with one space between them, without comments and line breaks."""
    return " ".join(m[0] for m in _TOKEN.finditer(sql) if m.lastgroup != "space")


def is_blank(text: str) -> bool:
    return all(match.lastgroup == "space" for match in _TOKEN.finditer(text))


def _inside_trigger(tokens: Sequence[Token]) -> bool:
    """Return whether the tokens end between BEGIN and END of a CREATE TRIGGER. Each CASE has an END of its own."""
    if not tokens or tokens[0].text != "CREATE":
        return False
    words = [token.text for token in tokens if token.kind == "word"]
    if "TRIGGER" not in words[:3] or "BEGIN" not in words:
        return False
    body = words[words.index("BEGIN") + 1 :]
    return body.count("END") <= body.count("CASE")
