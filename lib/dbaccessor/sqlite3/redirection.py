"""Implements `redirect`, which moves a library that calls `sqlite3.connect` itself onto a cluster."""

from __future__ import annotations

import contextlib
import functools
import logging
import math
import os
import shutil
import sqlite3
import sys
import threading
import time
import types
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.client.sync import shield
from dbaccessor.dbapi import connecting as dbapi_connecting
from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.pragma_answers import WAIT_SECONDS
from dbaccessor.embedded import launcher
from dbaccessor.sql import statements
from dbaccessor.sqlite3 import bypasses, connecting, cursor_class, file_operations, files, marker, open_files
from dbaccessor.sqlite3.redirected_path import PROBE_SECONDS, RedirectedPath
from dbaccessor.standalone import DEFAULT_DATABASE, settings
from dbaccessor.standalone.program import clusters
from dbaccessor.standalone.settings import Location, Members, Settings

log = logging.getLogger(__name__)

_MIN_PROBE_SECONDS: Final = 0.5
# The arguments of `dbaccessor.connect` that describe neither the cluster nor something that the library chooses.
_CONNECTION_OPTIONS: Final = frozenset(
    {"foreign_keys", "start_seconds", "wait_seconds", "statement_seconds", "idle_seconds", "stale_seconds"}
    | {"local_transactions"}
)

_lock: Final = threading.RLock()
# While any file is redirected, this holds each original function or class, and its replacement.
_patches: Final[list[tuple[object, object]]] = []


class Redirection:
    """The effect of one call of `redirect`. As a context manager, it lasts until the block ends."""

    def __init__(self, targets: list[files.Target]) -> None:
        self._targets = targets

    def undo(self) -> None:
        """End the redirection. Open connections stay on the cluster, and the markers stay until you delete them."""
        with _lock:
            files.redirected[:] = [target for target in files.redirected if target not in self._targets]
            for target in self._targets:
                target.local.end()
            while _patches and not files.redirected:
                original, replacement = _patches.pop()
                _replace_in_modules(replacement, original)

    def __enter__(self) -> Redirection:
        return self

    def __exit__(self, *_: object) -> None:
        self.undo()


def redirect(
    file: files.FileName | Mapping[Any, str],
    directory: Location | None = None,
    address: str | None = None,
    members: Members = (),
    *,
    database: str = DEFAULT_DATABASE,
    **options: Any,
) -> Redirection:
    """Make `sqlite3.connect` return a connection to the replicated `database` whenever this process opens `file`.

    For several files, give a dict that maps each to the name of its database. All other files, and ":memory:", stay
    with the standard module. The other arguments are those of `dbaccessor.connect`. This call starts the member.

    A marker at the path makes a process without the redirection fail. Raises OperationalError if the path has a local
    database, or the marker of another cluster, and ProgrammingError if this process has the file open for writing.
    After any error, `sqlite3.connect` refuses the file until a later call succeeds.
    """
    # A member's process also runs the program's `sitecustomize`, and would otherwise start members recursively.
    if launcher.VARIABLE in os.environ:
        return Redirection([])
    databases = dict(file) if isinstance(file, Mapping) else {file: database}
    with _lock:
        try:
            cluster = _parse_settings(directory, address, members, options)
            # The program may change its working directory before it connects.
            paths = {"directory": cluster.directory, "secret": cluster.secret, "tls": cluster.tls}
            arguments = {**options, **paths, "address": address, "members": members}
            targets: list[files.Target] = []
            for name, database_name in databases.items():
                others = files.redirected + targets
                targets.append(_new_target(name, cluster, {**arguments, "database": database_name}, others))
        except Exception as error:
            # Python only prints an error in `sitecustomize`, and then runs the program.
            for name in databases:
                _disable_path(name, error)
            raise
        if not _patches:
            _patches.append((sqlite3.connect, _wrap_connect(sqlite3.connect)))
            _patches.append((sqlite3.Cursor, cursor_class.Cursor))
            _patches.append((shutil.copyfileobj, file_operations.wrap_copyfileobj(shutil.copyfileobj)))
            for original, replacement in _patches:
                _replace_in_modules(original, replacement)
            bypasses.watch()
            file_operations.watch()
        files.redirected.extend(targets)
        for target in targets:
            files.failed.pop(target.path, None)
    _start_member(cluster)
    deadline = time.monotonic() + min(PROBE_SECONDS, options.get("start_seconds", math.inf))
    for target in targets:
        target.local.begin(functools.partial(_has_tables, target), deadline)
    return Redirection(targets)


def _parse_settings(
    directory: Location | None, address: str | None, members: Members, options: Mapping[str, Any]
) -> Settings:
    try:
        cluster_options = {name: options[name] for name in options.keys() - _CONNECTION_OPTIONS}
        return settings.parse(directory, address, members, **cluster_options)
    except errors.Refused as error:
        raise exceptions.translate(error) from error


def _disable_path(name: files.FileName, error: Exception) -> None:
    """Keep this process from opening a file that could not be redirected, and any other from creating it."""
    with contextlib.suppress(TypeError, ValueError, OSError):
        if (path := _path_of(name)) is not None and files.find(path) is None:
            files.failed[path] = str(error)
            bypasses.watch()
            if marker.size(path) is None:
                marker.block(path)


def _start_member(cluster: Settings) -> None:
    """Start the member without waiting for it. The other machines need its vote even if this one has no work."""
    if cluster.address is not None:
        try:
            shield.run(lambda: clusters.get(cluster))
        except errors.DbAccessorError as error:  # Each connection tries again, and raises the error.
            log.error("%s", error)


def _has_tables(target: files.Target, deadline: float) -> bool | None:
    seconds = max(_MIN_PROBE_SECONDS, deadline - time.monotonic())
    arguments: dict[str, Any] = dict(target.arguments, start_seconds=seconds, wait_seconds=seconds, stale_seconds=0)
    try:
        return files.lists_anything(dbapi_connecting.connect(**arguments, like_sqlite3=True))
    except exceptions.Error:
        return None


def _path_of(name: files.FileName) -> Path | None:
    """Return the file that a library opens under this name, or None if the name is not that of a file."""
    # sqlite3 does not expand "~", but libraries such as diskcache do. `Path` would also change a URI.
    real_path = files.parse(os.path.expanduser(name)).path  # noqa: PTH111
    is_url = isinstance(name, str) and name.startswith("sqlite") and "://" in name
    return None if not real_path or is_url or Path(real_path).is_dir() else Path(real_path)


def _new_target(
    name: files.FileName, cluster: Settings, arguments: dict[str, Any], others: list[files.Target]
) -> files.Target:
    database = arguments["database"]
    if (path := _path_of(name)) is None:
        raise exceptions.ProgrammingError(f"{name!r} is not a file: pass the path that the library opens with sqlite3")
    if not isinstance(database, str) or not statements.is_database_name(database):
        raise exceptions.ProgrammingError(
            f"{database!r} is not a valid database name: use letters, digits, '.', '_' and '-'"
        )
    for other in others:
        if files.is_same(path, other.path):
            raise exceptions.ProgrammingError(f"{path} is already redirected: call undo() on that redirection first")
        cluster_keys = ("directory",) if arguments["directory"] else ("directory", "members", "tls", "port")
        if all(arguments.get(key) == other.arguments.get(key) for key in ("database", *cluster_keys)):
            raise exceptions.ProgrammingError(
                f"{path} and {other.path} would share the database {database}: give each its own `database`"
            )
    open_files.require_closed(path)
    local = RedirectedPath(path, cluster, database, arguments.get("wait_seconds", WAIT_SECONDS))
    return files.Target(path, arguments, local)


def _wrap_connect(original: Callable[..., sqlite3.Connection]) -> Callable[..., sqlite3.Connection]:
    def connect(database: Any, *arguments: Any, **keywords: Any) -> sqlite3.Connection:
        is_redirected = files.find(database) is not None and not bypasses.is_our_own_call()
        return (connecting.connect if is_redirected else original)(database, *arguments, **keywords)

    return staticmethod(functools.wraps(original)(connect))  # Like a built-in function, it never becomes a method.


def _replace_in_modules(old: object, new: object) -> None:
    """Replace a function or class in its module, and wherever an import statement has copied it."""
    for module_name, module in sys.modules.copy().items():
        # Any access would load a lazy module.
        if type(module) is types.ModuleType and module_name not in ("_sqlite3", cursor_class.__name__):
            vars(module).update({name: new for name, value in vars(module).copy().items() if value is old})
