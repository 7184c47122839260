"""Loads plugins: packages that add manifolds through an entry-point group. See docs/how-to/write-a-manifold.md.

A plugin that cannot be used is skipped, and the reason appears in the log and the dependency engine's report.
"""

from __future__ import annotations

import contextlib
import email.parser
import logging
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from typing import Any, Final

from packaging.utils import canonicalize_name

from controller.engine import EngineError, Manifold, Manifolds, engine
from controller.engine.manifold import check
from controller.plugins.isolation import Exited, Isolation

log = logging.getLogger(__name__)

CONTROLLER_GROUP: Final = "ha_controller.manifolds"
MODEL_GROUP: Final = "ha_controller.model_manifolds"
GROUPS: Final = (CONTROLLER_GROUP, MODEL_GROUP)


@dataclass
class _Plugin:
    """One entry point. `make` is None if the import failed. `why` is the reason that it is not used, or ""."""

    name: str
    source: str
    isolation: Isolation
    make: Callable[..., Any] | None = None
    why: str = ""
    manifolds: tuple[str, ...] = ()
    # The manifold names across all models, since each model may have different ones.
    of_all_tables: set[str] = field(default_factory=set)
    logged: str = ""
    is_in_conflict: bool = False


class Plugins:
    """The plugins of one group, imported once. `isolation` returns the Isolation for a package's name."""

    def __init__(
        self,
        group: str,
        entry_points: Iterable[metadata.EntryPoint] | None = None,
        isolation: Callable[[str], Isolation] = Isolation,
    ) -> None:
        points = metadata.entry_points(group=group) if entry_points is None else entry_points
        self._group = group
        ordered = sorted(points, key=lambda point: (point.name, point.value))
        self._plugins = [_load(point, isolation(package_of(point))) for point in ordered]
        for plugin in self._plugins:
            if plugin.why:
                self._log_refusal(plugin)

    def merge(self, table: Manifolds, *arguments: object) -> dict[str, Manifold]:
        """Call each plugin with `arguments`. Return `table` plus the manifolds of every usable plugin.

        A plugin may need the manifolds of another plugin. The order of the plugins does not matter.
        """
        merged = dict(table)
        waiting = [(plugin, offered) for plugin in self._plugins if (offered := self._make(plugin, arguments))]
        while waiting:
            remaining = [
                (plugin, offered) for plugin, offered in waiting if not self._try_merge(plugin, offered, merged)
            ]
            if len(remaining) == len(waiting):
                for plugin, _ in remaining:
                    self._log_refusal(plugin)
                break
            waiting = remaining
        return merged

    def refusals(self, packages: Collection[str] | None = None, *, verdict: str = "is not used") -> list[str]:
        """Return why plugins are not used.

        With `packages`, cover only their plugins and any they may have displaced.
        """
        return [
            f"plugin {plugin.name} {verdict}: {plugin.why}"
            for plugin in self._plugins
            if plugin.why
            and (packages is None or plugin.isolation.package in packages or (packages and plugin.is_in_conflict))
        ]

    def switched_off(self) -> list[str]:
        reasons = ((plugin.name, plugin.isolation.switched_off) for plugin in self._plugins)
        return [f"plugin {name} is disabled: {reason}" for name, reason in reasons if reason is not None]

    def manifolds(self, packages: Collection[str]) -> set[str]:
        return {
            name for plugin in self._plugins if plugin.isolation.package in packages for name in plugin.of_all_tables
        }

    def report(self) -> dict[str, dict[str, Any]]:
        return {
            plugin.name: {
                "source": plugin.source,
                "state": "refused" if why else "in use",
                "manifolds": list(plugin.manifolds),
                **({"why": why} if why else {}),
            }
            for plugin, why in ((entry, entry.isolation.switched_off or entry.why) for entry in self._plugins)
        }

    def _make(self, plugin: _Plugin, arguments: tuple[object, ...]) -> dict[str, Manifold] | None:
        if plugin.make is None:
            return None
        try:
            offered = plugin.isolation.call(plugin.make, *arguments)
            if not isinstance(offered, Mapping) or not all(
                isinstance(name, str) and isinstance(manifold, Manifold) for name, manifold in offered.items()
            ):
                raise TypeError(f"it returned {type(offered).__name__}, not a mapping of names to Manifolds")
            return {name: plugin.isolation.house(manifold) for name, manifold in offered.items()}
        except Exception as error:  # noqa: BLE001 - An error in a plugin leaves out only that plugin.
            plugin.why = _describe_error(error)
            self._log_refusal(plugin, error)
            return None

    def _log_refusal(self, plugin: _Plugin, error: BaseException | None = None) -> None:
        """Log why a plugin is not used. Log each reason once, not for every model."""
        if plugin.why != plugin.logged:
            plugin.logged = plugin.why
            log.error("%s %s is not used: %s", self._group, plugin.name, plugin.why, exc_info=error)

    @staticmethod
    def _try_merge(plugin: _Plugin, offered: dict[str, Manifold], merged: dict[str, Manifold]) -> bool:
        """Add the plugin's manifolds to `merged` if their names are free and their inputs valid. Else set `why`."""
        taken = sorted(set(offered) & set(merged))
        try:
            if taken:
                raise EngineError(f"{', '.join(taken)}: a manifold with that name already exists")
            check({**merged, **offered})
        except Exception as error:  # noqa: BLE001 - A plugin's Manifold may have wrong values, such as None for inputs.
            plugin.why = str(error) if isinstance(error, EngineError) else engine.sentence(error)
            plugin.manifolds = ()
            plugin.is_in_conflict = bool(taken)
            return False
        merged.update(offered)
        plugin.of_all_tables.update(offered)
        plugin.why = ""
        plugin.manifolds = tuple(sorted(offered))
        return True


def package_of(entry_point: metadata.EntryPoint) -> str:
    """Return the normalized name of the entry point's distribution, or its own name if that cannot be read."""
    name = None
    with contextlib.suppress(UnicodeError):
        name = None if entry_point.dist is None else entry_point.dist.metadata.json.get("name")
    return canonicalize_name(str(name or entry_point.name))


def _describe_error(error: Exception) -> str:
    return str(error) if isinstance(error, Exited) else engine.sentence(error)


def _load(entry_point: metadata.EntryPoint, isolation: Isolation) -> _Plugin:
    plugin = _Plugin(entry_point.name, entry_point.value, isolation, why=isolation.import_problem or "")
    if plugin.why:
        return plugin
    try:
        plugin.make = isolation.call(entry_point.load)
        if not callable(plugin.make):
            raise TypeError(f"{entry_point.value} is not a function")
    except Exception as error:  # noqa: BLE001 - As above.
        plugin.make = None
        plugin.why = _describe_error(error)
    return plugin


def dependencies(folder: Path | None) -> dict[str, set[str]]:
    """Map each plugin package among these unpacked wheels to the names of the wheels it may use, including its own.

    Wheels need not declare what they import, so any package may use a library that no package requires.
    """
    if folder is None:
        return {}
    requirements: dict[str, set[str]] = {}
    used: dict[str, list[str]] = {}
    for file in folder.glob("*.dist-info/METADATA"):
        fields = email.parser.HeaderParser().parsestr(file.read_text("utf-8-sig", "replace"))
        name: str = canonicalize_name(fields.get("Name", "").strip())
        lines = fields.get_all("Requires-Dist", [])
        requirements[name] = {canonicalize_name(re.split(r"[^\w.-]", line.strip())[0]) for line in lines}
        if any(point.group in GROUPS for point in metadata.PathDistribution(file.parent).entry_points):
            used[name] = [name]
    for names in used.values():
        for name in names:  # The list grows during the loop.
            names.extend(requirements.get(name, set()).difference(names))
    unreferenced = set(requirements).difference(*used.values())
    return {name: {*names, *unreferenced} for name, names in used.items()}


def places(points: Iterable[metadata.EntryPoint]) -> dict[str, str]:
    """Map the path prefixes of these plugins' modules to their packages."""
    return {
        f"{point.dist.locate_file(re.split('[.:]', point.value)[0].strip())}{suffix}": package_of(point)
        for point in points
        for suffix in ("/", ".py")
        if point.dist is not None
    }
