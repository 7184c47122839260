"""Tracks the files that `redirect` has mapped to a cluster, and recognizes them in `sqlite3.connect` arguments."""

from __future__ import annotations

import contextlib
import os
import shlex
import sqlite3
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dbapi import exceptions
from dbaccessor.sqlite3 import marker
from dbaccessor.sqlite3.redirected_path import RedirectedPath

FileName = str | bytes | os.PathLike[str] | os.PathLike[bytes]

_ANY_OBJECT = "SELECT 1 FROM sqlite_master LIMIT 1"


class Name(NamedTuple):
    """The file that sqlite3 would open. `path` is None for a database in memory or a temporary one."""

    path: str | None  # Debian 13's Python cannot create a Path during interpreter shutdown.
    is_read_only: bool = False
    creates: bool = True


@dataclass(eq=False)
class Target:
    """The replicated database that replaces a file."""

    path: Path
    arguments: dict[str, Any]
    """The arguments of `dbaccessor.connect`."""
    local: RedirectedPath


redirected: list[Target] = []
# The paths for which `redirect` has failed, with its error messages.
failed: dict[Path, str] = {}


def parse(database: FileName) -> Name:
    """Parse a path or URI. Most SQLite builds treat "file:" as a URI even without `uri=True`."""
    text = os.fsdecode(database)
    options: dict[str, str] = {}
    if text.startswith("file:"):
        parts = urllib.parse.urlsplit(text)
        text = os.fsdecode(urllib.parse.unquote_to_bytes(os.fsencode(parts.path)))
        options = dict(urllib.parse.parse_qsl(parts.query))
    if text in ("", ":memory:") or options.get("mode") == "memory" or options.get("vfs") == "memdb":
        return Name(None)
    is_immutable = options.get("immutable", "").lower() in ("1", "on", "true", "yes")
    mode = options.get("mode")
    return Name(os.path.realpath(text), is_immutable or mode == "ro", mode not in ("ro", "rw"))


def find(database: Any) -> Target | None:
    """Return the target of a redirected file."""
    path = real_path(database) if redirected else None
    return next((target for target in tuple(redirected) if path and is_same(path, target.path)), None)


def real_path(database: Any) -> str | None:
    """Return the file that sqlite3 would open for this argument, if any."""
    try:
        return parse(database).path
    except (TypeError, ValueError, OSError):  # sqlite3 has its own errors for such an argument.
        return None


def is_same(one: str | Path, other: Path) -> bool:
    """Return whether two paths refer to the same file, which need not exist."""
    with contextlib.suppress(OSError):
        return os.path.samefile(one, other)  # noqa: PTH121  # See `Name.path`.
    return os.path.realpath(one) == os.path.realpath(other)


def check_imported(arguments: dict[str, Any], connect: Callable[[str], Any]) -> None:
    """Raise OperationalError if the database is missing or empty, although a file with its name has data.

    `connect` takes the name of a database.
    """
    database = arguments["database"]
    path = Path(os.path.realpath(database))
    if not _has_data(path):
        return
    command = shlex.join(["dbaccessor", "import", str(arguments.get("directory") or "DIRECTORY"), str(path)])
    # A member creates the database when it connects, and a running cluster only imports under an unused name.
    if arguments.get("address") and not _is_listed(connect(CONTROLLER), database):
        problem = f"the cluster has no database {database}"
        remedy = (
            f"To add it, run `{command} --database {database}` while a member is running. To replace all of the"
            " cluster's data with it, stop every member and add --put-aside"
        )
    elif not lists_anything(connect(database)):
        problem = f"the cluster's database {database} is empty"
        remedy = (
            f"To replace all of the cluster's data with the file, stop every member and run `{command} --database"
            f" {database} --put-aside`. To keep its other databases, run `{command} --database NEW_NAME`, and connect"
            " to that name"
        )
    else:
        return
    raise exceptions.OperationalError(
        f"{path} contains data, but {problem}. {remedy}. To start with an empty database, move the file away"
    )


def _is_listed(controller: Any, database: str) -> bool:
    with contextlib.closing(controller):
        return bool(controller.execute("SELECT 1 FROM namespace_list WHERE namespace = ?", (database,)).fetchall())


def _has_data(path: Path) -> bool:
    if not os.path.isfile(path) or not marker.is_local_database(path):  # noqa: PTH113  # It never raises.
        return False
    try:
        return lists_anything(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True))
    except sqlite3.Error:  # A file that is locked or damaged may well have data.
        return True


def lists_anything(connection: Any) -> bool:
    """Return whether the database has any schema object, and close the connection."""
    with contextlib.closing(connection):
        return bool(connection.execute(_ANY_OBJECT).fetchall())
