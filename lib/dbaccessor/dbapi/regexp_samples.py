"""Compares a program's `regexp` with the member's, which is `re.search`, by calling it with samples."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from dbaccessor.support import interruptions

Function = Callable[[Any, Any], object]

_PUNCTUATION: Final = "!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~"
# Each sample is a pattern, a string, and whether `re.search` finds a match.
_TEXT_SAMPLES: Final = (
    (r"\d", "a1b", True),  # match, fullmatch
    ("a", "banana", True),  # a count of the matches
    ("^(a|b)+c?$", "abab", True),
    ("B", "abc", False),  # IGNORECASE
    ("b", "ABC", False),
    ("^b", "a\nb", False),  # MULTILINE
    ("a.b", "a\nb", False),  # DOTALL
    ("a b", "ab", False),  # VERBOSE
    (r"\w", "é", True),  # ASCII
    ("e", "é", False),  # Unicode's normal forms
    ("é", "e\u0301", False),
    ("^$", "", True),
    ("", "a", True),
    (r"^ a  \t\r\nb $", " a  \t\r\nb ", True),
    (" a ", "a", False),
    (f"^{re.escape(_PUNCTUATION)}$", _PUNCTUATION, True),
    ("a%|a_", "ab", False),  # the wildcards of LIKE
    ("b", "a" * 5000 + "b", True),
)
# For each non-text SQLite type: a value, and a pattern that matches the member's conversion of it to text.
_NON_TEXT_SAMPLES: Final = {"integer": (12, "^12$"), "real": (1.5, r"^1\.5$"), "blob": (b"ab", "^b'ab'$")}
_NO_MATCH: Final = "a^"
# Each of these is a pair of results: one for a pattern that matches, and one for a pattern that does not.
_SEARCHES: Final = (True, False)
_FAILS: Final = (Exception, Exception)
_FALSE: Final = (False, False)
_NULL: Final = (None, None)


class Search(NamedTuple):
    """How a `regexp` function that agrees with the member's on text treats other values."""

    is_false_for_null: bool
    takes_only_text: bool
    """Whether it treats a number or a blob like NULL."""
    refused_types: tuple[str, ...] = ()
    """The types for which the member cannot reproduce its result, as named by `typeof`."""

    @property
    def has_other_answers(self) -> bool:
        """Whether any of its results differ from those of the member's `regexp`."""
        return self.is_false_for_null or self.takes_only_text


def compare(function: Function) -> Search | None:
    """Sample a function and describe its behaviour. Return None if the member's `regexp` cannot replace it."""
    if any(_sample_result(function, pattern, text) != is_found for pattern, text, is_found in _TEXT_SAMPLES):
        return None
    null_results = _sample_results(function, "^", None)
    if null_results not in (_FAILS, _FALSE, _NULL):
        return None
    if null_results == _FAILS:
        null_results = _FALSE if _sample_result(function, None, "a") == 0 else _NULL
    by_type = {kind: _sample_results(function, pattern, value) for kind, (value, pattern) in _NON_TEXT_SAMPLES.items()}
    if set(by_type.values()) - {_FAILS} == {null_results}:
        return Search(null_results == _FALSE, takes_only_text=True)
    # A number for which the function fails is read as text. A blob's `repr` would give nonsense.
    read_as_text = {kind for kind, pair in by_type.items() if pair == _SEARCHES or (pair == _FAILS and kind != "blob")}
    refused_types = tuple(kind for kind in by_type if kind not in read_as_text)
    return Search(null_results == _FALSE, takes_only_text=False, refused_types=refused_types)


class Definition:
    """A program's `regexp`. It is sampled as late as possible and only once, because it may have side effects."""

    def __init__(self, function: Function, *, deterministic: bool) -> None:
        self.function = function
        self.deterministic = deterministic
        self.sample = functools.cache(lambda: compare(function))
        """A cached call to `compare`."""

    def differs(self) -> bool:
        """Return whether any of the function's results differ from those of the member's `regexp`."""
        search = self.sample()
        return search is None or search.has_other_answers


def _sample_results(function: Function, matching_pattern: str, value: object) -> tuple[object, object]:
    return _sample_result(function, matching_pattern, value), _sample_result(function, _NO_MATCH, value)


def _sample_result(function: Function, pattern: str | None, value: object) -> object:
    """Return the function's result, or the class Exception if sqlite3 would report an error."""
    try:
        result = function(pattern, value)
    except Exception as error:  # noqa: BLE001 - The function is the program's.
        interruptions.reraise_if_from_signal(error)
        return Exception
    return result if isinstance(result, int | float | str | bytes | None) else Exception
