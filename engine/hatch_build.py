"""Puts the engine into each wheel that pip or `scripts/wheel` builds. The build fails if that is impossible."""

from __future__ import annotations

import contextlib
import os
import sys
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))  # hatchling loads this file by its path.

from engine import recipe  # noqa: E402
from engine.errors import BuildError, Unavailable  # noqa: E402


class EngineHook(BuildHookInterface):  # type: ignore[misc]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if self.metadata.name == "dbaccessor":
            _refuse_to_break_the_controller(self.metadata.version)
        source_packages = Path(self.root) if self.metadata.name == "dbaccessor" else ROOT / "lib"
        installed = _find_installed_engines(source_packages if version == "editable" else None)
        try:
            library = _choose_library(installed)
        except Unavailable as reason:
            sys.exit(
                f"engine: cannot be built, because {reason}. Fix the cause, or install a wheel built with scripts/wheel"
                " on another machine. For a client-only installation, run pip with HA_CONTROLLER_LIBDQLITE=none."
            )
        except (BuildError, OSError) as problem:
            sys.exit(f"engine: {problem}")
        if library is None:
            return
        if version == "editable":
            recipe.install(library, source_packages)
            return
        build_data["force_include"][str(library)] = recipe.PACKAGE_PATH
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{sysconfig.get_platform().replace('-', '_')}"


def _choose_library(installed: list[Path]) -> Path | None:
    """Return the library for the wheel, or None for a client, or if the user has named a build of the engine."""
    if chosen := os.environ.get(recipe.WHEEL_LIBRARY_VARIABLE):
        return Path(chosen)
    if named := os.environ.get("HA_CONTROLLER_LIBDQLITE"):
        if named != "none" and not recipe.is_engine(Path(named)):
            raise BuildError(
                f"HA_CONTROLLER_LIBDQLITE={named} is not the path of the engine, and no other libdqlite is supported."
                " Unset the variable, or set it to `none` for a client-only installation."
            )
        return None
    return recipe.build(_say, may_fall_back=all(map(recipe.has_fallback_sqlite, installed)))


def _find_installed_engines(editable_packages: Path | None) -> list[Path]:
    """Return the engines that this installation may replace. pip builds with the Python that it installs into."""
    directories = [sysconfig.get_path("platlib"), editable_packages]
    if sys.prefix == sys.base_prefix:  # A virtual environment doesn't allow `pip install --user`.
        directories.append(sysconfig.get_path("platlib", sysconfig.get_preferred_scheme("user")))
    engines = (Path(directory, recipe.PACKAGE_PATH) for directory in directories if directory is not None)
    return [engine for engine in engines if engine.exists()]


def _refuse_to_break_the_controller(version: str) -> None:
    """The distribution ha-controller has this package too, and its programs need the internals of their own version."""
    site = Path(sysconfig.get_path("purelib"))
    # An editable installation has no files here that could be replaced.
    for installed in site.glob("ha_controller-*.dist-info") if (site / "controller").is_dir() else ():
        if (other := installed.stem.partition("-")[2]) != version:
            sys.exit(
                f"ha-controller {other} is installed, and installing this library would break its hactl and agentd"
                " programs. Upgrade that package instead with `pip install .`, or run `pip uninstall ha-controller`"
                " first."
            )


def _say(line: str) -> None:
    print(f"engine: {line}", file=sys.stderr)
    if not sys.stderr.isatty():
        with contextlib.suppress(OSError), Path("/dev/tty").open("r+b", buffering=0) as terminal:
            terminal.write(f"\nengine: {line}\n".encode())
