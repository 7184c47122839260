"""Splits the input of `hactl sql` and `dbaccessor sql` into statements, line by line and in linear time."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from dbaccessor.sql.tokens import FILLER, PLAIN_STATEMENT, SPACES, StatementEnd
from dbaccessor.support.text.reader import Unreadable

# SQLite treats a byte order mark between tokens as whitespace.
_TOKEN: Final = re.compile(r"--.*|/\*|[\w$]+|[^ \t\r\n\f\v\ufeff]", re.DOTALL)
_CLOSING: Final = {"/*": "*/", "'": "'", '"': '"', "`": "`", "[": "]"}


def statements(lines: Iterable[str], max_characters: int) -> Iterator[str]:
    """Yield the statements and dot-commands. The last statement needs no semicolon. Raises Unreadable."""
    return (text for _, text in numbered(lines, max_characters))


def numbered(lines: Iterable[str], max_characters: int) -> Iterator[tuple[int, str]]:
    """Like `statements`, but yield each statement with the number of its first line."""
    splitter = Splitter(max_characters)
    for line in lines:
        for text in splitter.feed(line):
            yield splitter.first_line, text
    if splitter.pending:
        yield splitter.first_line, splitter.pending


class Splitter:
    """Splits lines into statements, buffering an incomplete one. Comments between statements are dropped."""

    def __init__(self, max_characters: int) -> None:
        self.first_line = 0
        """The line on which the pending statement, or the one just yielded, begins."""
        self._line = 0
        self._max_characters = max_characters
        self._end = StatementEnd()
        self._parts: list[str] = []
        self._length = 0
        self._closing = ""  # The delimiter that closes the open quote or comment.

    @property
    def pending(self) -> str:
        return "".join(self._parts).strip(SPACES)

    def feed(self, line: str) -> Iterator[str]:
        """Yield each statement that this line completes. A dot-command is a line that begins with a dot."""
        self._line += 1
        if not self._end.is_pending and not self._closing and (text := self._whole_line(line)):
            self.first_line = self._line
            yield text
            return
        start = 0
        for token in self._tokens(line):
            was_pending = self._end.is_pending
            if not was_pending:
                start = token.start()
                self.first_line = self._line
            if self._end.is_reached_by(token[0]) and was_pending:
                self._append(line[start : token.end()])
                text = self.pending
                self._parts = []
                self._length = 0
                yield text
        if self._end.is_pending:
            # Within quotes, a CR is data. Elsewhere it ends a line, and so must end a comment.
            is_data = self._closing or not line.endswith(("\r", "\r\n"))
            self._append(line[start:] if is_data else line[start:].rstrip("\r\n") + "\n")

    def _whole_line(self, line: str) -> str | None:
        """Return the line's text if it is a dot-command, or a single plain statement such as a dump's INSERT."""
        text = line.lstrip("\ufeff").strip(SPACES)
        is_plain = len(text) <= self._max_characters and PLAIN_STATEMENT.fullmatch(text)
        return text if is_plain or text.startswith(".") else None

    def _tokens(self, line: str) -> Iterator[re.Match[str]]:
        position = 0
        while (position := line.find(self._closing, position)) >= 0:
            position = position + len(self._closing)
            self._closing = ""
            if self._end.ends_at_semicolon and (filler := FILLER.match(line, position)):
                position = filler.end()
            if (token := _TOKEN.search(line, position)) is None:
                return
            position = token.end()
            self._closing = _CLOSING.get(token[0], "")
            if not token[0].startswith(("--", "/*")):
                yield token

    def _append(self, text: str) -> None:
        self._parts.append(text)
        self._length += len(text)
        if self._length > self._max_characters:
            raise Unreadable(
                f"a statement is longer than {self._max_characters} characters: check for an unclosed quote"
            )
