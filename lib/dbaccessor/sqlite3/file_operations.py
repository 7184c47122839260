"""Refuses to copy, move, replace or delete a marker, because the program means to do that to its data.

Reading the marker is allowed, since programs do so to check their file.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import io
import os
import shlex
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any, Final

from dbaccessor.dbapi import exceptions
from dbaccessor.sqlite3 import files, marker

# The standard library's functions that copy the files they open, by package and name.
_FILE_COPIERS: Final = {("shutil", "copyfile"), ("pathlib", "copy"), ("tarfile", "add"), ("zipfile", "write")}
# Those that copy a whole directory, each with the parameters that make up its path.
_TREE_COPIERS: Final = {
    ("shutil", "copytree"): ("src",),
    ("shutil", "make_archive"): ("root_dir", "base_dir"),
    ("pathlib", "copy"): ("self",),
    ("tarfile", "add"): ("name",),
}
# These delete whole directories and temporary files. If the program connects again, `RedirectedPath` refuses it.
_CLEANERS: Final = {"shutil", "tempfile"}


@functools.cache
def watch() -> None:
    """Check every file operation of this process from now on."""

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if (check := _CHECKS.get(event)) and files.redirected:
            check(*arguments)

    sys.addaudithook(audit)


def wrap_copyfileobj(original: Callable[..., None]) -> Callable[..., None]:
    """Return a `shutil.copyfileobj` that refuses a marker. The original raises no audit event."""

    def copyfileobj(fsrc: Any, *arguments: Any, **keywords: Any) -> None:
        # The `name` of an archive member or an upload is not a path, and `fileno` makes some objects create a file.
        if isinstance(fsrc, io.BufferedReader | io.BufferedRandom | io.FileIO | io.TextIOWrapper):
            with contextlib.suppress(AttributeError, OSError, ValueError):
                _check_copy(fsrc.fileno())
        original(fsrc, *arguments, **keywords)

    return staticmethod(functools.wraps(original)(copyfileobj))


def _check_open(file: Any, _mode: str | None, flags: int) -> None:
    if isinstance(file, int):
        return
    if flags & os.O_TRUNC:
        _check_overwrite(file)
    elif not _FILE_COPIERS.isdisjoint(_library_calls()):
        _check_copy(file)


def _check_copy(file: Any) -> None:
    if (target := _find_target(file)) and not _copies_state_directory(target):
        remedy = f"{_export_advice(target)}. To copy the rest of a directory, exclude this file"
        _refuse(target, "copy", remedy)


def _check_overwrite(file: Any, _length: int = 0) -> None:
    if target := _find_target(file):
        _refuse(target, "overwrite", _replace_advice(target))


def _check_rename(source: Any, destination: Any, source_directory: int, destination_directory: int) -> None:
    if target := _find_entry(source, source_directory):
        _refuse(target, "move", f"{_export_advice(target)}. {marker.HOW_TO_EMPTY}")
    if target := _find_entry(destination, destination_directory):
        _refuse(target, "replace", _replace_advice(target))


def _check_link(source: Any, _destination: Any, source_directory: int, _destination_directory: int) -> None:
    if target := _find_target(source, source_directory):
        _refuse(target, "link", f"{_export_advice(target)}. For another name, use a symbolic link")


def _check_remove(file: Any, directory: int) -> None:
    if (target := _find_entry(file, directory)) and _CLEANERS.isdisjoint(package for package, _ in _library_calls()):
        _refuse(target, "delete", f"{marker.HOW_TO_EMPTY}. To stop using the cluster, call undo() first")


_CHECKS: Final[dict[str, Callable[..., None]]] = {
    "open": _check_open,
    "os.truncate": _check_overwrite,
    "os.rename": _check_rename,
    "os.link": _check_link,
    "os.remove": _check_remove,
}


def _refuse(target: files.Target, verb: str, remedy: str) -> None:
    """Raise NotSupportedError unless the database is known to be empty. Programs often ignore an OSError here."""
    if target.local.may_have_tables():
        raise exceptions.NotSupportedError(
            f"cannot {verb} {target.path}: it is only a marker, and its data is on the cluster. {remedy}"
        )


def _export_advice(target: files.Target) -> str:
    directory = str(target.arguments["directory"] or "DIRECTORY")
    command = shlex.join(["dbaccessor", "export", directory, "FILE", "--database", target.arguments["database"]])
    return f"To save the data as a SQLite file, run `{command}`"


def _replace_advice(target: files.Target) -> str:
    directory = str(target.arguments["directory"] or "DIRECTORY")
    command = shlex.join(["dbaccessor", "import", directory, "FILE", "--database", "NEW_NAME"])
    return (
        f"To use another file's data, run `{command}`, and redirect the path to that database. To restore a backup,"
        f" use `dbaccessor restore`. {marker.HOW_TO_EMPTY}"
    )


def _find_target(file: Any, directory: int = -1, *, follow_symlinks: bool = True) -> files.Target | None:
    """Return the target whose marker this is. `directory` is the `dir_fd` of an audit event."""
    try:
        status = os.stat(file, dir_fd=directory if directory >= 0 else None, follow_symlinks=follow_symlinks)
    except (OSError, TypeError, ValueError):  # The operation has its own errors for such an argument.
        return None
    for target in tuple(files.redirected):
        with contextlib.suppress(OSError):
            if os.path.samestat(status, target.path.stat()) and marker.is_marker(target.path):
                return target
    return None


def _find_entry(file: Any, directory: int) -> files.Target | None:
    """Like `_find_target`, but ignore links to the marker, which the program may rename and delete."""
    target = _find_target(file, directory, follow_symlinks=False)
    return target if target and Path(os.fsdecode(file)).name == target.path.name else None


def _copies_state_directory(target: files.Target) -> bool:
    """Return whether the marker is being copied as part of a tree that also has the member's data."""
    if (state_directory := target.arguments["directory"]) is None:
        return False
    for frame in _callers():
        if parameters := _TREE_COPIERS.get(_function(frame)):
            root = Path(*(os.fsdecode(frame.f_locals.get(name) or "") for name in parameters))
            if Path(state_directory).resolve().is_relative_to(root.resolve()):
                return True
    return False


def _library_calls() -> Iterator[tuple[str, str]]:
    """Yield the standard library's functions through which the program has reached this operation."""
    for package, name in map(_function, _callers()):
        if package not in sys.stdlib_module_names:
            return
        yield package, name


def _callers() -> Iterator[FrameType]:
    """Yield the frames that led to this module, innermost first."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals is globals():
        frame = frame.f_back
    while frame is not None:
        yield frame
        frame = frame.f_back


def _function(frame: FrameType) -> tuple[str, str]:
    return str(frame.f_globals.get("__name__")).partition(".")[0], frame.f_code.co_name
