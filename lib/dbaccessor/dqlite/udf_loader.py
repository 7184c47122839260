"""Loads the Python SQL functions of frameworks. A program requests them, and the member's process loads them."""

from __future__ import annotations

import importlib
import logging
from typing import Final

from dbaccessor.dqlite.udf_bindings import FUNCTIONS, Functions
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
    """Load the requested functions, and any that are requested later, for a node in this process."""
    global _has_local_node
    _has_local_node = True
    for framework in wanted():
        load(framework)


def define_on(connection: object) -> None:
    """Define the functions that this program has requested on a connection to a replica."""
    for framework in wanted():
        load(framework)
    for define in tuple(FUNCTIONS.for_sqlite3):
        define(connection)


def define_all_on(connection: object) -> None:
    """Define every framework's functions on one connection, without loading them for this process's node."""
    functions = Functions()
    for module in _MODULES.values():
        importlib.import_module(module).define(functions)
    for define in functions.for_sqlite3:
        define(connection)


def wanted() -> tuple[str, ...]:
    """Return the frameworks whose functions this program has requested."""
    return tuple(sorted(_wanted))


def load(framework: str) -> None:
    """Define the functions on the SQLite connections that this process's node opens from now on. Logs a failure."""
    if framework in _loaded:
        return
    try:
        importlib.import_module(_MODULES[framework]).define(FUNCTIONS)
    except Exception as error:  # noqa: BLE001  # Queries without these functions still work.
        interruptions.reraise_if_from_signal(error)
        log.error("the member cannot load the SQL functions for %s: %r; reinstall dbaccessor", framework, error)
    else:
        _loaded.add(framework)


def load_for_applications() -> None:
    """Define all functions, with limits on their values. Related applications run no member that could load them."""
    LIMITS.is_confined = True
    for framework in FRAMEWORKS:
        load(framework)
