"""Refuses to open a local file in place of a redirected one, because its writes would never reach the cluster."""

from __future__ import annotations

import functools
import inspect
import sqlite3
import sys
from typing import Any, Final

from dbaccessor.dbapi import exceptions
from dbaccessor.sqlite3 import files

# What libraries append to the name that they are given. Some treat that name as a directory.
_SUFFIXES: Final = (".db", ".sqlite", ".sqlite3")


@functools.cache
def watch() -> None:
    """Check every connection that the standard module opens from now on."""

    def check(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "sqlite3.connect" and (refusal := _find_refusal(arguments[0])) and not is_our_own_call():
            raise refusal

    sys.addaudithook(check)  # Python cannot remove it. Without redirected files, it does nothing.


def is_our_own_call() -> bool:
    """Return whether this package is opening the file to import or inspect it. A tracer may have wrapped the call."""
    frame = inspect.currentframe()
    while frame is not None:
        if str(frame.f_globals.get("__name__")).startswith((files.__name__, "dbaccessor.backup.")):
            return True
        frame = frame.f_back
    return False


def _find_refusal(database: Any) -> sqlite3.Error | None:
    if not (files.redirected or files.failed) or (path := files.real_path(database)) is None:
        return None
    for target in tuple(files.redirected):
        if files.is_same(path, target.path):
            return exceptions.NotSupportedError(
                f"{target.path} is redirected, but this call would open the local file. Call redirect before importing"
                " the library. Use sqlite3.connect instead of sqlite3.Connection, and super() in a subclass"
            )
    for target in tuple(files.redirected):
        if path.startswith(f"{target.path}/") or path.removeprefix(str(target.path)) in _SUFFIXES:
            return exceptions.ProgrammingError(
                f"{target.path} is redirected, but the program is opening the local file {path}: pass that path to"
                " redirect, or rename the file if it is meant to be local"
            )
    for failed_path, reason in files.failed.copy().items():
        if files.is_same(path, failed_path):
            return exceptions.OperationalError(f"cannot open {failed_path}, because redirect failed: {reason}")
    return None
