"""Follows the references between a program's objects, without running any of the program's code."""

from __future__ import annotations

import gc
import sys
import traceback
import types
from collections.abc import Callable, Iterator
from typing import Any, Final

# A shelf flushes its cache in `__del__`, and its file may be redirected. No other standard module stores anything.
_LIBRARIES: Final = (sys.stdlib_module_names - {"shelve"}) | {"dbaccessor"}


def search(
    level: list[Any], step: Callable[[Any], list[Any]], max_distance: int = sys.maxsize
) -> dict[int, tuple[int, object]]:
    """Search breadth-first from `level`, following `step`. Return the distance and the object for each id reached."""
    visited: dict[int, tuple[int, object]] = {}
    for distance in range(max_distance):
        if not (frontier := {id(obj): (distance, obj) for obj in level if id(obj) not in visited}):
            break
        visited |= frontier
        level = [referent for _, obj in frontier.values() for referent in step(obj) if gc.is_tracked(referent)]
    return visited


def used_by(value: object) -> list[object]:
    """Return an object's referents. For a function, only the module globals that its code names are included."""
    if type(value) is types.FunctionType:
        return [value.__closure__, *([] if is_library(value) else _named_by(value.__code__, value.__globals__))]
    has_whole_module = type(value) is types.ModuleType or type(value) is types.FrameType
    return [] if has_whole_module or is_library(value) else gc.get_referents(value)


def variables_of_threads() -> Iterator[object]:
    """Yield the local and global variables of every active call, except in threads that start in our own code."""
    top_frames = list(sys._current_frames().values())
    if greenlet := sys.modules.get("greenlet"):  # gevent runs threads as greenlets.
        top_frames += [obj.gr_frame for obj in gc.get_objects() if issubclass(type(obj), greenlet.greenlet)]
    for top in filter(None, top_frames):
        frames = [frame for frame, _ in traceback.walk_stack(top)]
        packages = [name for name in map(package_of, frames) if name not in ("threading", "contextlib")]
        if packages[-1:] != ["dbaccessor"]:
            for frame in frames:
                yield list(frame.f_locals.values())
                if not is_library(frame):
                    yield _named_by(frame.f_code, frame.f_globals)


def _named_by(code: types.CodeType, variables: dict[str, Any]) -> list[object]:
    names = code.co_names

    def attributes(value: object) -> list[object]:
        return [vars(value)[name] for name in names if name in vars(value)] if type(value) is types.ModuleType else []

    referenced = [variables[name] for name in names if name in variables]
    return [obj for _, obj in search([*referenced, *map(sys.modules.get, names)], attributes).values()]


def is_library(value: object) -> bool:
    """Return whether this code belongs to dbaccessor or the standard library."""
    return package_of(value) in _LIBRARIES


def package_of(value: object) -> str:
    """Return the top-level package of a module, class, function or frame, or "" for any other object."""
    name: object = ""
    if type(value) is types.ModuleType:
        name = vars(value).get("__name__")
    elif type(value) is types.FunctionType:
        name = value.__globals__.get("__name__")
    elif issubclass(type(value), type):
        name = type.__getattribute__(value, "__dict__").get("__module__", "builtins")
    elif type(value) is types.FrameType:
        name = value.f_globals.get("__name__")
    return name.partition(".")[0] if isinstance(name, str) else ""
