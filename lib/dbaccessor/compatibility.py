"""Keeps the import paths of earlier releases working, for both `dbaccessor` and `controller`.

A path belongs in the table if a release documented it, stored it in a pickle, or runs it with `python -m`.
tests/unit/test_released_api.py checks the table against each release's manual and site.
"""

from __future__ import annotations

import functools
import importlib
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

# Maps each released module to the modules that now define its names. A package that only held modules maps to none.
MOVED: dict[str, tuple[str, ...]] = {
    "controller.models": (),
    "controller.models.model": ("controller.domain.models.model",),
    "controller.packages": (),
    "controller.packages.importcheck": ("controller.plugins.import_check",),
    "dbaccessor.database": ("dbaccessor.client.aio.database", "dbaccessor.client.aio.transaction"),
    "dbaccessor.database.connectors": ("dbaccessor.client.connectors",),
    "dbaccessor.database.database": ("dbaccessor.client.aio.database",),
    "dbaccessor.database.groupcommit": ("dbaccessor.client.aio.batch_writer",),
    "dbaccessor.database.pool": ("dbaccessor.client.aio.pool",),
    "dbaccessor.database.transaction": ("dbaccessor.client.aio.transaction",),
    "dbaccessor.database.watch": ("dbaccessor.client.aio.watch",),
    "dbaccessor.decoding": ("dbaccessor.support.decoding",),
    "dbaccessor.dqlite.results": ("dbaccessor.dqlite.protocol.results",),
    "dbaccessor.dqlite.rows": ("dbaccessor.sql.rows",),
    "dbaccessor.embedded.settings": ("dbaccessor.standalone.settings",),
    "dbaccessor.frameworks.asyncdialect": ("dbaccessor.frameworks.dialect",),
    "dbaccessor.leader": ("dbaccessor.client.connectors",),
    "dbaccessor.localreads": (),
    "dbaccessor.member.membermetrics": ("dbaccessor.member.reporting.metrics",),
    "dbaccessor.shell": (),
    "dbaccessor.shell.commands": ("dbaccessor.cli.entry_point",),
    "dbaccessor.tls": ("dbaccessor.network.tls.tls_contexts",),
    "dbaccessor.tls.handshake": ("dbaccessor.network.tls.tls_contexts",),
}


def install() -> None:
    """Install the importer ahead of the others, because an upgrade can leave a moved package's `__pycache__` behind."""
    if not any(isinstance(finder, _Importer) for finder in sys.meta_path):
        sys.meta_path.insert(0, _Importer())


def moved_module(package: str, name: str) -> ModuleType:
    """Return a moved module as an attribute of its former package. Raises AttributeError."""
    if f"{package}.{name}" not in MOVED:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return importlib.import_module(f"{package}.{name}")


class _Importer:
    """The finder and loader of the modules in `MOVED`."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in MOVED:
            return None
        is_package = any(other.startswith(f"{name}.") for other in MOVED)
        # Deriving from importlib.abc.Loader would slow the start of every hook and health check.
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        namespace = vars(module)
        namespace["__getattr__"] = functools.partial(moved_module, module.__name__)
        for new_module in MOVED[module.__name__]:
            for name, value in vars(importlib.import_module(new_module)).items():
                if not name.startswith("__") and not isinstance(value, ModuleType):
                    namespace[name] = value

    def get_code(self, name: str) -> CodeType:
        """Return the code for `python -m`. During a refresh, the old controllerd runs the new files that way."""
        (new_module,) = MOVED[name]
        return compile(f"import runpy; runpy.run_module({new_module!r}, run_name='__main__')", name, "exec")
