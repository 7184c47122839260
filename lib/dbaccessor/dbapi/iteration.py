"""Lets `for row in cursor` run without a Python-level call for each row.

A cursor is its own iterator, and must check its state before each row, for example in case it was closed. These
functions do that check and fetch the row using only built-in iterators. If anything has changed, the cursor's own
method takes over.
"""

from __future__ import annotations

import functools
import itertools
import operator
import os
import threading
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from dbaccessor.support import fork_hooks

# Cached, because a system call per row would take longer than everything else combined.
_process_id = functools.cache(os.getpid)
fork_hooks.HOOKS.register(_process_id.cache_clear)


def method_calling(name: str) -> Callable[[Any], Any]:
    """Return a built-in method that calls the attribute `name` of its object, which may differ from object to object.

    Python looks for a special method only in the class.
    """
    # A `methodcaller` does not become a method in a class, but the wrapper of `lru_cache` does. It caches nothing here.
    return functools.lru_cache(maxsize=0)(operator.methodcaller(name))


def while_unchanged(owner: object, *attributes: str) -> Iterator[object]:
    """Return an iterator that stops once the process, the thread, or one of these attributes of `owner` changes."""
    values = map(operator.attrgetter(*attributes), itertools.repeat(weakref.proxy(owner)))
    states = zip(values, iter(_process_id, None), iter(threading.get_ident, None), strict=False)
    return itertools.takewhile(next(states).__eq__, states)


def guarded(rows: Iterator[Any], *, guard: Iterator[object], owner: object, fallback: str) -> Callable[[], Any]:
    """Return a function that returns the next row. Once `guard` or `rows` has ended, it calls the method `fallback`.

    No row is taken after `guard` has ended. The function does not keep `owner` alive, so `owner` may keep it.
    """
    guarded_rows = map(operator.itemgetter(1), zip(guard, rows, strict=False))
    fallback_rows = map(operator.methodcaller(fallback), itertools.repeat(weakref.proxy(owner)))
    return itertools.chain(guarded_rows, fallback_rows).__next__
