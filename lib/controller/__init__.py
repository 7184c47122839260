"""The programs that run on top of the database: controllerd on each controller, agentd on each machine, and hactl.

The public API is the `__all__` of this package, and of `jobs`, `engine`, `leases` and `api`.

PYTEST_DONT_REWRITE keeps pytest from warning if this package was imported before it started.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

from dbaccessor import __version__

if TYPE_CHECKING:
    from controller.domain.models.model import Model
    from controller.node import Databases

__all__ = ["Databases", "Model", "__version__"]

_MODULES = {"Databases": "controller.node", "Model": "controller.domain.models.model"}


def _load(name: str) -> object:
    """Load each name on its first use, because hooks, agents and jobs import this package too."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_MODULES[name]), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # A type checker would accept any misspelled name.
    __getattr__ = _load
