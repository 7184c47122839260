"""Lets `for row in cursor` run without a call of Python for each row.

A cursor is its own iterator, and must notice before each row that it was closed, for example. So these parts make that
check and take the row with built-in iterators alone. If anything has changed, the cursor's own method takes over.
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

# A system call for each row would take longer than all the rest.
_process_id = functools.cache(os.getpid)
os.register_at_fork(after_in_child=_process_id.cache_clear)


def method_calling(name: str) -> Callable[[Any], Any]:
    """Return a built-in method that calls the attribute `name` of its object, which may differ from object to object.

    Python looks for a special method only in the class.
    """
    # A `methodcaller` does not become a method in a class, but the wrapper of `lru_cache` does. It caches nothing here.
    return functools.lru_cache(maxsize=0)(operator.methodcaller(name))


def while_unchanged(owner: object, *attributes: str) -> Iterator[object]:
    """Return an iterator that ends once the process, the thread, or one of these attributes of `owner` is another."""
    values = map(operator.attrgetter(*attributes), itertools.repeat(weakref.proxy(owner)))
    states = zip(values, iter(_process_id, None), iter(threading.get_ident, None), strict=False)
    return itertools.takewhile(next(states).__eq__, states)


def guarded(rows: Iterator[Any], *, guard: Iterator[object], owner: object, fallback: str) -> Callable[[], Any]:
    """Return a function that returns the next row. Once `guard` or `rows` has ended, it calls the method `fallback`.

    No row is taken after `guard` has ended. The function does not keep `owner` alive, so `owner` may keep it.
    """
    permitted = map(operator.itemgetter(1), zip(guard, rows, strict=False))
    others = map(operator.methodcaller(fallback), itertools.repeat(weakref.proxy(owner)))
    return itertools.chain(permitted, others).__next__
