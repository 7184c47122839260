"""Lets a program store its last rows while it exits: in `atexit`, `logging`, `__del__` and a generator's `finally`.

The interpreter calls most finalizers only after it has stopped all other threads, and some after it has emptied the
modules. No client can work then. So the finalizers that may use a database run earlier, right after `atexit`.
"""

from __future__ import annotations

import atexit
import collections
import contextlib
import ctypes
import gc
import io
import sys
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Final

_DATABASE_PACKAGES: Final = ("dbaccessor", "sqlite3")
# A shelf writes its cache in `__del__`, and its file may be redirected. Other standard modules store nothing.
_STANDARD: Final = sys.stdlib_module_names - {"shelve"}
_STREAM: Final = io.IOBase.__base__  # Unlike IOBase, it is also a base of the streams in C.
# These bound the search from one object. A larger container holds a program's data, and not its connection.
_MAX_DISTANCE: Final = 12
_MAX_REFERENCES: Final = 1000
_MAX_NESTING: Final = 3
_CONTAINERS: Final = (dict, list, tuple, set, collections.deque)


def call_last(work: Callable[[], None]) -> None:
    """Call `work` after all functions of `atexit`, also after those that were registered earlier."""
    atexit.register(_LastCall(work).arm)


class _LastCall:
    """`atexit` lets go of its functions when it has called them all. Threads still run then."""

    def __init__(self, work: Callable[[], None]) -> None:
        self._work = work
        self._is_armed = False

    def arm(self) -> None:
        self._is_armed = True

    def __del__(self) -> None:
        if self._is_armed:
            self._work()


def finalize_database_users() -> None:
    """Finalize the objects and generators that can reach a database. The interpreter does not do it a second time."""
    objects = gc.get_objects()
    kinds = {id(kind): kind for kind in map(type, objects)}  # A metaclass may have its own idea of equality.
    with_finalizer = {key for key, kind in kinds.items() if _has_own_finalizer(kind)}
    candidates = [each for each in objects if id(type(each)) in with_finalizer or _is_suspended_generator(each)]
    # The interpreter still needs these two, and never closes them.
    candidates = [each for each in candidates if each is not sys.stdout and each is not sys.stderr]
    distances: dict[int, int] = {}
    fruitless: set[int] = set()
    for each in candidates:
        if _kind_of(each) not in distances and (distance := _distance_to_database(each, fruitless)) is not None:
            distances[_kind_of(each)] = distance
    users = [each for each in candidates if _kind_of(each) in distances]
    users.sort(key=lambda user: distances[_kind_of(user)], reverse=True)
    for user in _owners_first(users):
        ctypes.pythonapi.PyObject_CallFinalizer(ctypes.py_object(user))


def flush_standard_streams() -> None:
    """Flush stdout and stderr, which the program may have replaced with objects that write to a database."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):  # The interpreter flushes again, and then reports the error.
            stream.flush()


def _owners_first(users: list[object]) -> Iterator[object]:
    """Yield each object before those that it owns, because it may write through one whose finalizer closes it.

    Objects that own each other keep their order.
    """
    keys = {id(user) for user in users}
    owned = {id(user): _parts_of(user) & keys for user in users}
    while users:
        held = set().union(*(owned[id(user)] for user in users))
        free = [user for user in users if id(user) not in held] or users
        yield from free
        done = {id(user) for user in free}
        users = [user for user in users if id(user) not in done]


def _parts_of(owner: object) -> set[int]:
    """Return the ids of the objects in the attributes of `owner`, also of those in containers."""
    parts: set[int] = set()
    level = gc.get_referents(owner)
    for _ in range(_MAX_NESTING):
        parts.update(map(id, level))
        containers = [each for each in level if type(each) in _CONTAINERS and len(each) <= _MAX_REFERENCES]
        level = gc.get_referents(*containers)
    return parts - {id(owner)}


def _kind_of(candidate: object) -> int:
    """Return a key that objects share if their finalizers run the same code."""
    return id(candidate.gi_code if type(candidate) is types.GeneratorType else type(candidate))


def _is_suspended_generator(value: object) -> bool:
    """Return whether this is an unfinished generator of the program or one of its libraries."""
    if type(value) is not types.GeneratorType or not value.gi_suspended or value.gi_frame is None:
        return False
    package = str(value.gi_frame.f_globals.get("__name__")).partition(".")[0]
    return package not in _STANDARD and package not in _DATABASE_PACKAGES


def _has_own_finalizer(kind: type) -> bool:
    """Return whether the program or one of its libraries has defined `__del__`, or a stream's `close`."""
    is_stream = any(base is _STREAM for base in kind.__mro__)
    names = ("__del__", "close", "flush") if is_stream else ("__del__",)  # A stream's finalizer calls those two.
    return any(_is_own_method(kind, name) for name in names)


def _is_own_method(kind: type, name: str) -> bool:
    for base in kind.__mro__:
        if (method := vars(base).get(name)) is not None:
            is_python = isinstance(method, types.FunctionType)
            return is_python and _package_of(base) not in _STANDARD and _package_of(base) not in _DATABASE_PACKAGES
    return False


def _distance_to_database(start: object, fruitless: set[int]) -> int | None:
    """Return the number of references from `start` to code of a database. A failed search adds to `fruitless`."""
    seen = {id(start)}
    level = [start]
    for distance in range(_MAX_DISTANCE):
        further = []
        for each in level:
            if (package := _package_of(each)) in _DATABASE_PACKAGES:
                return distance
            for found in () if package in _STANDARD else _used_by(each):
                if id(found) not in seen and id(found) not in fruitless and gc.is_tracked(found):
                    seen.add(id(found))
                    further.append(found)
        level = further
    fruitless |= seen
    return None


def _used_by(value: object) -> Iterable[object]:
    """Return what an object refers to. Of a module, a function uses only the names in its code."""
    if type(value) is types.FunctionType:
        names = value.__code__.co_names
        named = [value.__globals__[name] for name in names if name in value.__globals__]
        modules = [vars(each) for each in named if type(each) is types.ModuleType]
        modules += [vars(each) for name in names if type(each := sys.modules.get(name)) is types.ModuleType]
        return [*named, *(module[name] for module in modules for name in names if name in module), value.__closure__]
    references = [] if type(value) is types.ModuleType else gc.get_referents(value)
    return references if len(references) <= _MAX_REFERENCES else ()


def _package_of(value: object) -> str:
    """Return the package of a module, a class or a function, and "" for any other object. This runs no foreign code."""
    name: object = ""
    if type(value) is types.ModuleType:
        name = vars(value).get("__name__")
    elif type(value) is types.FunctionType:
        name = value.__globals__.get("__name__")
    elif issubclass(type(value), type):
        name = type.__getattribute__(value, "__dict__").get("__module__", "builtins")
    elif type(value) is types.FrameType:
        name = "builtins"  # A frame refers to whole modules.
    return name.partition(".")[0] if isinstance(name, str) else ""
