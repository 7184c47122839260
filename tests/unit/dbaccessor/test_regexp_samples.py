"""The samples accept a plain search however it is written, and find the usual differences."""

import functools
import re
import unicodedata

import pytest
from django.db.backends.sqlite3._functions import _sqlite_regexp as of_django

from dbaccessor.dbapi.regexp_samples import Search, compare

PLAIN = Search(False, False, ("blob",))


def search(pattern, text, flags=0):
    return bool(re.search(pattern, text, flags))


def with_handler(pattern, text):
    try:
        return search(pattern, text)
    except TypeError:
        return False


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (of_django, Search(False, False)),
        (search, PLAIN),
        (functools.partial(search, flags=re.UNICODE), PLAIN),
        (functools.cache(search), PLAIN),
        (lambda p, t: re.search(p, t) != None, PLAIN),  # noqa: E711
        (lambda p, t: len(re.findall(p, t)) > 0, PLAIN),
        (lambda p, t: int(any(re.finditer(p, t))), PLAIN),
        (lambda p, t: search(p, t.decode() if isinstance(t, bytes) else t), PLAIN),
        (lambda p, t: t is not None and search(p, str(t)), Search(True, False)),
        (lambda p, t: p is not None and search(p, t), Search(True, False, ("blob",))),
        (lambda p, t: isinstance(t, str) and search(p, t), Search(True, True)),
        (lambda p, t: search(p, t) if isinstance(t, str) else None, Search(False, True)),
        (with_handler, Search(True, True)),
    ],
)
def test_a_plain_search_agrees(function, expected):
    assert compare(function) == expected


@pytest.mark.parametrize(
    "function",
    [
        *(functools.partial(search, flags=flag) for flag in (re.I, re.M, re.S, re.X, re.A)),
        *(lambda p, t, sign=sign: search(p, t.replace(sign, "")) for sign in "-_.,' \n"),
        *(lambda p, t, form=form: search(p, unicodedata.normalize(form, t)) for form in ("NFC", "NFKD")),
        re.search,
        lambda p, t: bool(re.match(p, t)),
        lambda p, t: len(re.findall(p, t)),
        lambda p, t: search(p, t) or None,
        lambda p, t: search(p, t[:1000]),
        lambda p, t: search(p, t.rstrip()),
        lambda p, t: search(p.strip(), t),
        lambda p, t: search(t, p),
        lambda p, t: search(p, str(t)),
        lambda p, t: t is None or search(p, t),
    ],
)
def test_another_function_does_not_agree(function):
    assert compare(function) is None
