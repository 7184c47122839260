"""Loads plugins: packages that add manifolds through an entry-point group. See docs/how-to/write-a-manifold.md.

A plugin that cannot be used is left out, and the log and the engine's report say why.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from importlib import metadata
from typing import Any, Final

from controller.engine import EngineError, Manifold, Manifolds, engine
from controller.engine.manifold import check

log = logging.getLogger(__name__)

CONTROLLER_GROUP: Final = "ha_controller.manifolds"
MODEL_GROUP: Final = "ha_controller.model_manifolds"


@dataclass
class _Plugin:
    """One entry point. `make` is None if the import failed. `why` is the reason why the plugin is not used, else ""."""

    name: str
    source: str
    make: Callable[..., Any] | None = None
    why: str = ""
    manifolds: tuple[str, ...] = ()
    logged: str = ""


class Plugins:
    """The plugins of one group, imported once."""

    def __init__(self, group: str, entry_points: Iterable[metadata.EntryPoint] | None = None) -> None:
        found = metadata.entry_points(group=group) if entry_points is None else entry_points
        self._group = group
        self._plugins = [_load(entry_point) for entry_point in sorted(found, key=lambda e: (e.name, e.value))]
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
            still = [(plugin, offered) for plugin, offered in waiting if not self._fits(plugin, offered, merged)]
            if len(still) == len(waiting):
                for plugin, _ in still:
                    self._log_refusal(plugin)
                break
            waiting = still
        return merged

    def refusals(self) -> list[str]:
        return [f"plugin {plugin.name} is not used: {plugin.why}" for plugin in self._plugins if plugin.why]

    def manifolds(self) -> set[str]:
        return {name for plugin in self._plugins for name in plugin.manifolds}

    def report(self) -> dict[str, dict[str, Any]]:
        return {
            plugin.name: {
                "source": plugin.source,
                "state": "refused" if plugin.why else "in use",
                "manifolds": list(plugin.manifolds),
                **({"why": plugin.why} if plugin.why else {}),
            }
            for plugin in self._plugins
        }

    def _make(self, plugin: _Plugin, arguments: tuple[object, ...]) -> dict[str, Manifold] | None:
        if plugin.make is None:
            return None
        try:
            offered = plugin.make(*arguments)
            if not isinstance(offered, Mapping) or not all(
                isinstance(name, str) and isinstance(manifold, Manifold) for name, manifold in offered.items()
            ):
                raise TypeError(f"it returned {type(offered).__name__}, not a mapping of names to Manifolds")
            return dict(offered)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - An error in a plugin leaves out only that plugin.
            plugin.why = engine.sentence(error)
            self._log_refusal(plugin, error)
            return None

    def _log_refusal(self, plugin: _Plugin, error: BaseException | None = None) -> None:
        """Log why a plugin is not used. Log each reason once, not for every model."""
        if plugin.why != plugin.logged:
            plugin.logged = plugin.why
            log.error("%s %s is not used: %s", self._group, plugin.name, plugin.why, exc_info=error)

    @staticmethod
    def _fits(plugin: _Plugin, offered: dict[str, Manifold], merged: dict[str, Manifold]) -> bool:
        """Add the plugin's manifolds to `merged` if their names are free and their inputs valid. Else set `why`."""
        taken = sorted(set(offered) & set(merged))
        try:
            if taken:
                raise EngineError(f"{', '.join(taken)}: there is a manifold of that name already")
            check({**merged, **offered})
        except Exception as error:  # noqa: BLE001 - A plugin's Manifold may have wrong values, such as None for inputs.
            plugin.why = str(error) if isinstance(error, EngineError) else engine.sentence(error)
            plugin.manifolds = ()
            return False
        merged.update(offered)
        plugin.why, plugin.manifolds = "", tuple(sorted(offered))
        return True


def _load(entry_point: metadata.EntryPoint) -> _Plugin:
    plugin = _Plugin(entry_point.name, entry_point.value)
    try:
        plugin.make = entry_point.load()
        if not callable(plugin.make):
            raise TypeError(f"{entry_point.value} is no function")
    except (Exception, SystemExit) as error:  # noqa: BLE001 - As above. SystemExit: some modules call sys.exit.
        plugin.make, plugin.why = None, engine.sentence(error)
    return plugin
