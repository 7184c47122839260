"""The SQL functions that frameworks implement in Python. A program names them, and the member's process loads them."""

from __future__ import annotations

import importlib
import logging
from typing import Final

from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.udf_limits import LIMITS
from dbaccessor.support import interruptions

log = logging.getLogger(__name__)

# Each of these modules has a function `define`, and needs only the standard library.
_MODULES: Final = {"django": "dbaccessor.frameworks.django_functions", "sqlalchemy": "dbaccessor.frameworks.regexp"}
FRAMEWORKS: Final = tuple(_MODULES)

_wanted: set[str] = set()
_loaded: set[str] = set()
_has_local_node = False


def want(framework: str) -> None:
    """Have every member that this program connects to from now on load the framework's functions."""
    _wanted.add(framework)
    if _has_local_node:
        load(framework)


def load_for_local_node() -> None:
    """Give a node in this process the functions that are wanted now or later."""
    global _has_local_node
    _has_local_node = True
    for framework in wanted():
        load(framework)


def define_on(connection: object) -> None:
    """Give a connection to a replica the functions that this program wants of its member."""
    for framework in wanted():
        load(framework)
    for define in tuple(FUNCTIONS.for_sqlite3):
        define(connection)


def wanted() -> tuple[str, ...]:
    return tuple(sorted(_wanted))


def load(framework: str) -> None:
    """Define the functions on the SQLite connections that this process's node opens from now on. Logs a failure."""
    if framework in _loaded:
        return
    try:
        importlib.import_module(_MODULES[framework]).define(FUNCTIONS)
    except Exception as error:  # noqa: BLE001  # Queries without these functions still work.
        interruptions.pass_on(error)
        log.error("the member cannot load the SQL functions for %s: %r; reinstall dbaccessor", framework, error)
    else:
        _loaded.add(framework)


def load_for_applications() -> None:
    """Define all functions, with limits on their values. Related applications run no member that could load them."""
    LIMITS.is_confined = True
    for framework in FRAMEWORKS:
        load(framework)
