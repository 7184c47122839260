"""REGEXP gives the same results as `re` wherever the search runs, and always terminates."""

import os
import re
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from dbaccessor import errors
from dbaccessor.frameworks.matching import search, worst_case

NESTED = r"(\d+,?)+;"


@pytest.fixture(autouse=True)
def no_child_stays():
    yield
    while child := search._take_idle():
        child._kill()


@pytest.mark.parametrize("quick_pattern", [500, -1], ids=["here", "in a child"])
def test_results_match_the_re_module(monkeypatch, quick_pattern):
    monkeypatch.setattr(search, "_MAX_QUICK_PATTERN", quick_pattern)
    patterns = ("", r"^\w+$", r"\s", "(?i)I", "a{e}", "/{id}", r"(.)\1", r"(?<!a)b\Z", "b$", r"\B", "a*+b")
    texts = ("", "m²", "e\u0301", "\x1c", "\u0131", "b", "/{id}", "aab\n", "a\0b", "é" * 300_000 + "b")

    for pattern in patterns:
        assert [search.is_found(pattern, t) for t in texts] == [bool(re.search(pattern, t)) for t in texts], pattern
    assert search.is_found(b"\xff", b"a\xff")
    with pytest.raises((re.error, errors.Refused), match="unterminated"):
        search.is_found("(", "")


@pytest.mark.parametrize(
    ("pattern", "length"),
    [
        *((NESTED, 25), ("(a|aa)*b", 40), ("(?=(a*)*b)", 25), ("(?>(a+)+b)", 25), (r"(a*)(a*)\1b", 500)),
        *(("a?" * 30 + "a" * 30, 30), ("(|){40}b", 0), ("((){9999}){9999}", 0), (".*.*.*b", 200), (" +$", 5000)),
        *(("(?ms)^.*b", 5000), ("^a|.*b", 5000)),
        pytest.param("^" + "()" * 230 + "(a)*b", 5000, id="many groups"),
    ],
)
def test_a_search_that_may_be_slow_does_not_count_as_quick(pattern, length):
    assert worst_case.quick_length(pattern) < length


@pytest.mark.parametrize(
    ("pattern", "length"), [("(?i)cat|dog", 10_000), ("^[a-z]+$", 10_000), (r"^\w+@\w+\.org", 100)]
)
def test_an_ordinary_search_needs_no_child(pattern, length):
    search.is_found(pattern, "a" * length)

    assert not search._idle


def test_search_stops_at_its_time_limit_and_the_next_one_works(monkeypatch):
    monkeypatch.setattr(search, "MAX_SECONDS", 0.05)

    with pytest.raises(errors.Refused, match=r"took more than 0\.05 s .* reduce backtracking"):
        search.is_found(NESTED, "1" * 25)

    assert search.is_found(NESTED, "1" * 25 + ";")


def test_child_that_has_exited_is_replaced():
    assert search.is_found(NESTED, "1" * 99 + ";")
    os.kill(search._idle[0]._pid, signal.SIGKILL)

    assert not search.is_found(NESTED, "x" * 99)


def test_response_to_an_interrupted_search_does_not_reach_another(monkeypatch):
    with monkeypatch.context() as patched:
        patched.setattr(socket.socket, "recv", lambda *_: signal.default_int_handler(signal.SIGINT, None))
        with pytest.raises(KeyboardInterrupt):
            search.is_found(NESTED, "1" * 99 + ";")

    assert not search.is_found(NESTED, "x" * 99)


def test_each_thread_gets_its_own_answers():
    with ThreadPoolExecutor(3) as threads:
        found = list(threads.map(lambda n: search.is_found(NESTED, "x" * 99 + "1;" * (n % 2)), range(200)))

    assert found == [False, True] * 100
