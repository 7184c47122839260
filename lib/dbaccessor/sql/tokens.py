"""Splits SQL into tokens, as SQLite does, for `dbaccessor.sql.statements`."""

from __future__ import annotations

import functools
import itertools
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from dbaccessor import errors

MAX_SQL_BYTES: Final = 1_000_000  # The lowest SQLITE_MAX_SQL_LENGTH that SQLite has had as its default.
# SQLite treats any other space, such as a no-break space, as part of a name.
SPACES: Final = " \t\r\n\f"
# The part of SQLite's token grammar that matters here. A quote inside quotes is doubled. An unterminated comment ends
# with the text; an unterminated quote is an error. Every non-ASCII character is part of a name, except that a byte
# order mark before a token is whitespace. A vertical tab is whitespace only after other whitespace. A word may follow a
# hexadecimal number without a space. Non-ASCII is a negated class, because its range takes milliseconds to compile.
_TOKEN: Final = re.compile(
    r"""
      (?P<space>   [\ \t\r\n\f][\ \t\r\n\f\v]* | \ufeff | --[^\n]* | /\*.*?(?:\*/|\Z) )
    | (?P<quoted>  '(?:[^']++|'')*+' | "(?:[^"]++|"")*+" | `(?:[^`]++|``)*+` | \[[^\]]*\] )
    | (?P<open>    ['"`\[].* )
    | (?P<number>  0[xX][0-9A-Fa-f]+ | (?:[0-9]|\.[0-9])(?:[A-Za-z0-9_.$]++|[^\0-\x7f])*+ )
    | (?P<word>    (?:[A-Za-z_]|[^\0-\x7f])(?:[A-Za-z0-9_$]++|[^\0-\x7f])*+ )
    | (?P<named>   [:@\#$](?:[A-Za-z0-9_$]|[^\0-\x7f]|::)*\(? )
    | (?P<mark>    \?[0-9]* )
    | (?P<end>     ; )
    | (?P<other>   . )
    """,
    re.VERBOSE | re.DOTALL,
)
# Skips text up to the next semicolon, comment or unterminated quote.
FILLER: Final = re.compile(r"""(?:[^;'"`\[/-]++|'[^']*+'|"[^"]*+"|`[^`]*+`|\[[^\]]*+\]|-(?!-)|/(?!\*))*+""")
# A statement without comments that cannot be CREATE TRIGGER, or its EXPLAIN, and so ends at its first semicolon.
PLAIN_STATEMENT: Final = re.compile(rf"[ \t\r\n]*+([ABDF-Zabdf-z]{FILLER.pattern});")
_QUOTED_OR_COMMENT: Final = re.compile(
    r"""(?P<string>'(?:[^']++|'')*+')|"[^"]*+"|`[^`]*+`|\[[^\]]*+\]?|--[^\n]*+|/\*.*?(?:\*/|\Z)""", re.DOTALL
)
_TRIGGER: Final = re.compile("(EXPLAIN )?CREATE (TEMP |TEMPORARY )?TRIGGER( |$)")
# Several layers tokenize the same statement. Tokens take a hundred times the memory of the text, so only a few long
# statements are cached.
_MAX_SHORT_CHARACTERS: Final = 2000
_MAX_CACHED_CHARACTERS: Final = 100_000
# Programs look for the second sentence, which is sqlite3's.
SEVERAL: Final = "several statements in one text. You can only execute one statement at a time, or a script"


class Token(NamedTuple):
    """A word, name, literal or operator, with its position in the statement."""

    kind: str
    text: str
    """The token's text. ASCII words are upper-cased, quoted tokens are unquoted, and all others are unchanged."""
    depth: int
    """How many parentheses are open around the token."""
    start: int
    end: int

    def is_word(self, *words: str) -> bool:
        return self.kind == "word" and self.text in words


def check_length(sql: str) -> None:
    if len(sql) > MAX_SQL_BYTES or len(sql.encode(errors="replace")) > MAX_SQL_BYTES:
        raise errors.Refused(
            f"the statement is longer than {MAX_SQL_BYTES} bytes: split it, or pass its values as parameters"
        )


def split(sql: str) -> tuple[Token, ...]:
    """Return the tokens of the only statement in `sql`, without space, comments and semicolons. Raises Refused."""
    if len(sql) <= _MAX_SHORT_CHARACTERS:
        return _split_short(sql)
    check_length(sql)
    return _split_long(sql) if len(sql) <= _MAX_CACHED_CHARACTERS else _split(sql)


def _split(sql: str) -> tuple[Token, ...]:
    return tuple(each(sql))


def each(sql: str) -> Iterator[Token]:
    """Yield the tokens that `split` returns, for text of any length."""
    depth = 0
    has_ended = False
    for match, is_end in _scan(sql):
        kind = match.lastgroup or ""
        text = match[0]
        if kind == "end":
            has_ended = is_end
            continue
        if has_ended:
            raise errors.Refused(SEVERAL)
        if kind == "open":
            raise errors.Refused(f"the statement ends inside {text[0]} quotes")
        if kind == "word" and text.isascii():
            text = text.upper()  # Only ASCII: upper() would turn the name "ſelect", with a long s, into SELECT.
        elif kind == "quoted":
            text = text[1:-1]
        depth += (text == "(") - (text == ")") if kind == "other" else 0
        yield Token(kind, text, depth, match.start(), match.end())


_split_short = functools.lru_cache(64)(_split)
_split_long = functools.lru_cache(2)(_split)


def target(sql: str, verb: str) -> tuple[str, str]:
    """Return the schema and the name of the table or view that a statement changes, alters or drops. "" means none."""
    rest = list(itertools.dropwhile(lambda token: token.depth or not token.is_word(verb), split(sql)))[1:]
    if rest and rest[0].is_word("OR"):
        del rest[:2]
    if verb != "UPDATE" and (verb == "CREATE" or not rest or not rest.pop(0).is_word("INTO", "FROM", "TABLE", "VIEW")):
        return "", ""
    if len(rest) > 2 and rest[0].is_word("IF") and rest[1].is_word("EXISTS"):
        del rest[:2]
    if len(rest) > 2 and (rest[1].kind, rest[1].text) == ("other", "."):
        return _name(sql, rest[0]), _name(sql, rest[2])
    return "", _name(sql, rest[0]) if rest else ""


def _name(sql: str, token: Token) -> str:
    if token.kind != "quoted":
        return sql[token.start : token.end]
    quote = sql[token.start]  # Undo the doubling of quotes inside the name. Brackets have no such escape.
    return token.text if quote == "[" else token.text.replace(quote * 2, quote)


def split_script(text: str) -> Iterator[str]:
    """Yield the statements without their semicolons. A semicolon in quotes, a comment or a trigger does not end one."""
    sql, start = next_statement(text)
    while sql:
        yield sql
        sql, start = next_statement(text, start)


def next_statement(text: str, start: int = 0) -> tuple[str, int]:
    """Return the first statement from `start` on, or "" if there is none, and the position after its semicolon."""
    while start < len(text):
        if match := PLAIN_STATEMENT.match(text, start):
            return match[1].rstrip(SPACES), match.end()
        end, is_empty = _find_end(text, start)
        if not is_empty:
            return text[start:end].strip(SPACES), min(end + 1, len(text))
        start = end + 1
    return "", len(text)


def _find_end(text: str, start: int) -> tuple[int, bool]:
    """Return the position at which the statement at `start` ends, and whether it has no tokens."""
    is_empty = True
    for match, is_end in _scan(text, start):
        if is_end:
            return match.start(), is_empty
        is_empty = False
    return len(text), is_empty


def _scan(text: str, start: int = 0) -> Iterator[tuple[re.Match[str], bool]]:
    """Yield each token that is not space, and whether it is a semicolon that ends a statement."""
    end = StatementEnd()
    for match in _TOKEN.finditer(text, start):
        if match.lastgroup != "space":
            yield match, end.is_reached_by(match[0])


class StatementEnd:
    """Finds the semicolons that end a statement. Pass it every token that is not space or a comment."""

    def __init__(self) -> None:
        self._head: list[str] = []
        self._last = ("", "")

    @property
    def is_pending(self) -> bool:
        """Whether a statement has begun, and has not ended."""
        return bool(self._head)

    @property
    def ends_at_semicolon(self) -> bool:
        """Whether the pending statement ends at the next semicolon. The tokens before that may then be left out."""
        return bool(self._head) and self._head[0] not in ("CREATE", "EXPLAIN")

    def is_reached_by(self, token: str) -> bool:
        if token != ";" and len(self._head) == 4 and self._last[1] != ";":  # Most tokens cannot be part of "; END ;".
            self._last = ("", "")
            return False
        token = token[:16].upper() if token.isascii() else "?"  # Only keywords matter here.
        # A trigger's own statements end with semicolons too. Only "; END ;" ends the trigger.
        is_end = token == ";" and (self._last == (";", "END") or not _TRIGGER.match(" ".join(self._head)))
        if is_end:
            self._head.clear()
        elif len(self._head) < 4:
            self._head.append(token)
        self._last = self._last[1], token
        return is_end


def string_lengths(text: str) -> Iterator[int]:
    """Yield the length of each string literal, without the cost of reading the other tokens."""
    return (match.end() - match.start() for match in _QUOTED_OR_COMMENT.finditer(text) if match.lastgroup)


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def string_literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def comments(text: str) -> tuple[str, ...]:
    return tuple(m[0] for m in _TOKEN.finditer(text) if m.lastgroup == "space" and m[0].startswith(("--", "/*")))


def without_comments(sql: str) -> str:
    """Return the tokens of this statement with one space between them, without comments and line breaks."""
    return " ".join(m[0] for m in _TOKEN.finditer(sql) if m.lastgroup != "space")
