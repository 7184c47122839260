"""Lets a program write to its database during exit: in `atexit`, `logging`, `__del__` and a generator's `finally`.

The interpreter calls most finalizers only after it has stopped all other threads, and some only after it has cleared
the modules. The client cannot work at that point, so finalizers that may use a database are run earlier, right after
`atexit`. Objects that a running thread may still use are not finalized, because that could commit half of its
transaction.
"""

from __future__ import annotations

import atexit
import collections
import contextlib
import ctypes
import gc
import io
import sys
import threading
import types
from collections.abc import Callable, Iterator
from typing import Any, Final

from dbaccessor.standalone.program import references

_DATABASE_PACKAGES: Final = ("dbaccessor", "sqlite3")
# Unlike IOBase, this is also a base class of the streams that are implemented in C.
_STREAM: Final = io.IOBase.__base__
_CONTAINERS: Final = (dict, list, tuple, set, collections.deque)
# These limits bound the search for a database. A larger container is assumed to hold data rather than a connection.
_MAX_DISTANCE: Final = 12
_MAX_ITEMS: Final = 1000
_MAX_NESTING: Final = 3
_IN_USE_WARNING: Final = (
    "dbaccessor: a thread is still running, so {} cannot store its final writes: join the thread before exiting"
)


def call_last(work: Callable[[], None]) -> None:
    """Call `work` after all `atexit` functions, including those that were registered earlier."""
    atexit.register(_LastCall(work).arm)


class _LastCall:
    """Runs `work` when `atexit` releases its functions, after calling them all. Threads are still running then."""

    def __init__(self, work: Callable[[], None]) -> None:
        self._work = work
        self._is_armed = False

    def arm(self) -> None:
        self._is_armed = True

    def __del__(self) -> None:
        if self._is_armed:
            self._work()


def finalize_database_users() -> None:
    """Finalize the objects and generators that can reach a database. The interpreter will not finalize them again."""
    if thread_variables := list(references.variables_of_threads()):
        _collect_garbage()  # Afterwards, an object that no module can reach may be on a thread's stack, as in a `with`.
    candidates = _candidates()
    nearby = [obj for _, obj in references.search(candidates, _used_unless_large, _MAX_DISTANCE).values()]
    referrers = collections.defaultdict(list)
    for obj in nearby:
        for referent in _used_unless_large(obj):
            referrers[id(referent)].append(obj)
    database_code = [obj for obj in nearby if references.package_of(obj) in _DATABASE_PACKAGES]
    distances = references.search(database_code, lambda obj: referrers[id(obj)], _MAX_DISTANCE)
    users = sorted((obj for obj in candidates if id(obj) in distances), key=lambda user: -distances[id(user)][0])
    if users and thread_variables:
        in_use = references.search(thread_variables, _used_by)
        connections = [obj for obj in nearby if _is_connection(obj) and (id(obj) in in_use or _is_mid_transaction(obj))]
        in_use |= references.search(connections, lambda obj: referrers[id(obj)])
        finalizable = references.search([sys.modules], gc.get_referents).keys() - in_use.keys()
        if names := {type(user).__qualname__ for user in users if id(user) not in finalizable}:
            print(_IN_USE_WARNING.format(", ".join(sorted(names))), file=sys.__stderr__)  # A log handler might commit.
        users = [user for user in users if id(user) in finalizable]
    for user in _owners_first(users):
        ctypes.pythonapi.PyObject_CallFinalizer(ctypes.py_object(user))


def flush_standard_streams() -> None:
    """Flush stdout and stderr, which the program may have replaced with objects that write to a database."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):  # The interpreter flushes again, and then reports the error.
            stream.flush()


def _collect_garbage() -> None:
    """Collect garbage, but keep connections alive, or one could roll back before its owner's `__del__` commits."""
    kinds = {id(type(obj)): obj for obj in gc.get_objects()}
    connection_kinds = {key for key, example in kinds.items() if _is_connection(example)}
    kinds.clear()
    _connections = [obj for obj in gc.get_objects() if id(type(obj)) in connection_kinds]
    gc.collect()


def _is_mid_transaction(connection: Any) -> bool:
    """Return whether another running thread has an open transaction on one of our connections."""
    others = sys._current_frames().keys() - {threading.get_ident()}
    return getattr(connection, "_last_thread", 0) in others and connection._transactions.is_open


def _candidates() -> list[object]:
    """Return the objects whose finalizer runs the program's code. The interpreter never closes stdout and stderr."""
    objects = [obj for obj in gc.get_objects() if obj is not sys.stdout and obj is not sys.stderr]
    kinds = {id(kind): kind for kind in map(type, objects)}  # A metaclass may override equality.
    with_finalizer = {key for key, kind in kinds.items() if _has_own_finalizer(kind)}
    return [obj for obj in objects if id(type(obj)) in with_finalizer or _is_own_suspended_generator(obj)]


def _is_own_suspended_generator(value: object) -> bool:
    return type(value) is types.GeneratorType and value.gi_suspended and not references.is_library(value.gi_frame)


def _has_own_finalizer(kind: type) -> bool:
    is_stream = any(base is _STREAM for base in kind.__mro__)
    for name in ("__del__", "close", "flush") if is_stream else ("__del__",):  # A stream's finalizer calls those two.
        base = next((base for base in kind.__mro__ if name in vars(base)), object)
        if type(vars(base).get(name)) is types.FunctionType and not references.is_library(base):
            return True
    return False


def _is_connection(value: object) -> bool:
    bases = type(value).__mro__
    return any(base.__name__ == "Connection" and references.package_of(base) in _DATABASE_PACKAGES for base in bases)


def _used_by(value: object) -> list[object]:
    """Return an object's referents. The search stops at a connection, whose client is shared by all threads."""
    return [type(value)] if _is_connection(value) else references.used_by(value)


def _used_unless_large(value: object) -> list[object]:
    return referents if len(referents := _used_by(value)) <= _MAX_ITEMS else []


def _owners_first(users: list[object]) -> Iterator[object]:
    """Yield each object before those that it owns, because it may write through one whose finalizer closes it."""
    parts = {id(user): _parts_of(user) for user in users}
    while users:
        owned = set().union(*(parts[id(user)] for user in users))
        owners = [user for user in users if id(user) not in owned]
        yield from owners or users  # Objects that own each other keep their order.
        users = [user for user in users if id(user) in owned] if owners else []


def _parts_of(owner: object) -> set[int]:
    def contents(obj: object) -> list[object]:
        return _used_unless_large(obj) if obj is owner or type(obj) in _CONTAINERS else []

    return references.search([owner], contents, _MAX_NESTING + 1).keys() - {id(owner)}
