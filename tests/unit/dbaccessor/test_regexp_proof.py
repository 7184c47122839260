"""The member's `regexp` replaces a program's only if it gives the same answers for all values."""

import collections
import functools
import logging
import re
import threading
from re import search as imported_search

import pytest
from django.db.backends.sqlite3._functions import _sqlite_regexp as of_django

from dbaccessor.dbapi.regexp_proof import prove

log = logging.getLogger(__name__)
calls = []
override = None
MAX_PATTERNS = 100
NO_FLAGS = 0
filled_later = {}
patterns = {"a+": re.compile("a+")}
aliases = {"digit": re.compile(r"\d")}


@functools.lru_cache
def compiled(pattern):
    return re.compile(pattern)


def with_import(pattern, text):
    import re as own

    return None if text is None else own.compile(pattern).search(text) is not None


def with_handler(pattern, text):
    try:
        return bool(re.search(pattern, text))
    except Exception as error:
        log.warning("no match: %s", error)
        return False


def with_dict(pattern, text):
    if pattern not in patterns:
        patterns[pattern] = re.compile(pattern)
    return patterns[pattern].search(text) is not None


def with_default(pattern, text, cache={}):  # noqa: B006
    try:
        found = cache[pattern]
    except KeyError:
        found = cache[pattern] = re.compile(pattern)
    return bool(found.search(text))


def hiding_its_look(pattern, text):
    try:
        text = text.replace("-", "")
    except BaseException:
        pass
    return bool(re.search(pattern, text))


def cleared_at_a_size(pattern, text):
    if pattern not in patterns:
        if len(patterns) >= MAX_PATTERNS:
            patterns.clear()
        patterns[pattern] = re.compile(pattern)
    return patterns[pattern].search(text) is not None


def dropping_the_oldest(pattern, text):
    if len(patterns) > 50:
        del patterns[next(iter(patterns))]
    return bool(patterns.setdefault(pattern, re.compile(pattern)).search(text))


def wrong_between_two_sizes(pattern, text):
    return not 10 < len(patterns) < 20 and with_dict(pattern, text)


def wrong_after_it_has_cleared(pattern, text):
    patterns[pattern] = re.compile(pattern)
    if len(patterns) == MAX_PATTERNS:
        patterns.clear()
    return pattern in patterns and bool(patterns[pattern].search(text))


class Store:
    shared = {}  # noqa: RUF012

    def __init__(self):
        self.ignores_case = False
        self._limit = 10
        self._lock = threading.Lock()
        self._run = collections.OrderedDict()

    def matches(self, pattern, text):
        return 1 if re.search(pattern, text) else 0

    def with_own_cache(self, pattern, text):
        return self._compile(pattern).search(text) is not None

    def in_a_closure(self):
        return lambda pattern, text: self.with_own_cache(pattern, text)

    @classmethod
    def with_cache_of_class(cls, pattern, text):
        return bool((cls.shared.get(pattern) or Store.shared.setdefault(pattern, re.compile(pattern))).search(text))

    def with_a_switch(self, pattern, text):
        return bool(re.search(pattern, text.lower() if self.ignores_case else text))

    def with_a_property(self, pattern, text):
        return bool(self.search(pattern, text))

    @property
    def search(self):
        calls.append("search")
        return re.search

    def _compile(self, pattern):
        with self._lock:
            if pattern in self._run:
                self._run.move_to_end(pattern)
            else:
                self._run[pattern] = re.compile(pattern)
                if len(self._run) > self._limit:
                    self._run.popitem(last=False)
            return self._run[pattern]


@pytest.mark.parametrize(
    ("function", "is_false_for_null", "takes_only_text"),
    [
        (of_django, False, False),
        (with_import, False, False),
        (with_dict, False, False),
        (with_default, False, False),
        (lambda p, t: bool((patterns.get(p) or patterns.setdefault(p, re.compile(p))).search(t)), False, False),
        (cleared_at_a_size, False, False),
        (dropping_the_oldest, False, False),
        (Store().matches, False, False),
        (Store().with_own_cache, False, False),
        (Store().in_a_closure(), False, False),
        (Store.with_cache_of_class, False, False),
        (lambda p, t: re.search(p, t) is not None, False, False),
        (lambda p, t, find=imported_search: int(bool(find(p, t, flags=0))), False, False),
        (lambda p, t: compiled(p).search(t) is not None, False, False),
        (lambda p, t: t is not None and bool(re.search(p, str(t))), True, False),
        (lambda p, t: isinstance(t, str) and bool(re.search(p, t)), True, True),
        (with_handler, True, True),
    ],
)
def test_a_plain_search_is_proven(function, is_false_for_null, takes_only_text):
    assert prove(function)[:2] == (is_false_for_null, takes_only_text)


@pytest.mark.parametrize(
    "function",
    [
        hiding_its_look,
        wrong_between_two_sizes,
        wrong_after_it_has_cleared,
        Store().with_a_switch,
        Store().with_a_property,
        lambda p, t: bool(re.search(p, t, NO_FLAGS)),
        lambda p, t: bool((filled_later.get(p) or re.compile(p)).search(t)),
        re.search,
        None,
        lambda p, t: bool(re.search(p, t, re.VERBOSE)),
        lambda p, t: bool(re.search(p, t, 64)),
        lambda p, t: bool(re.search(p, t.replace("-", ""))),
        lambda p, t: bool(re.search(f"(?x){p}", t)),
        lambda p, t: bool(re.search(p, t[:1000])),
        lambda p, t: bool(re.compile(p).search(t, 0, 1000)),
        lambda p, t: bool(re.search(t, p)),
        lambda p, t: bool(re.search(p, str(t))),
        lambda p, t: not re.search(p, t),
        lambda p, t: t in {"secret"} or bool(re.search(p, t)),
        lambda p, t: t == "secret" or bool(re.search(p, t)),
        lambda p, t: t is None or bool(re.search(p, t)),
        lambda p, t: len(t) < 1000 and bool(re.search(p, t)),
        lambda p, t: (found := re.search(p, t)) is not None and found.end() < 1000,
        lambda p, t: bool(re.search(p, t)) if override is None else override,
        lambda p, t: bool((aliases.get(p) or re.compile(p)).search(t)),
        lambda p, t: bool(patterns.setdefault(p, re.compile(p, re.IGNORECASE)).search(t)),
        lambda p, t: p not in patterns and bool(re.search(p, t)),
        lambda p, t: t in patterns or bool(re.search(p, t)),
        lambda p, t: calls.append(t) or bool(re.search(p, t)),
        lambda p, t: None if t is None else isinstance(t, str) and bool(re.search(p, t)),
    ],
)
def test_any_other_function_is_not_proven_and_has_no_effect(function):
    assert prove(function) is None
    assert calls == []
