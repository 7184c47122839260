"""Imports the plugins in a folder of unpacked wheels, in a process of its own, which they may crash or hang."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from importlib import metadata
from pathlib import Path

from controller.plugins import compatibility, loader
from controller.unit import confinement
from dbaccessor import errors
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

_LIMIT_SECONDS = 60.0
_NO_PLUGINS = 3
# This module's released name. After a rollback, controllerd runs the older release's files until it restarts.
_MODULE = "controller.packages.importcheck"


async def check(folder: Path, running: Path | None = None, *, needs_plugins: bool) -> None:
    """Raise Refused if a plugin cannot be imported, unless it fails in the same way in the folder `running`."""
    problems = await _problems(folder)
    if problems is None and needs_plugins:
        raise errors.Refused(f"no wheel has an entry point: {compatibility.GROUP_REMEDY}")
    known = await _problems(running) if problems and running is not None else None
    if new := [problem for problem in problems or () if problem not in (known or ())]:
        raise errors.Refused(plain("; ".join(new), MAX_REASON_CHARACTERS))


async def _problems(folder: Path) -> list[str] | None:
    """Return why plugins cannot be imported, or None if there are no plugins."""
    silent = asyncio.subprocess.DEVNULL
    pipe = asyncio.subprocess.PIPE
    # A manifold was promised root, and may need it already when it is imported.
    command = confinement.outside((sys.executable, "-P", "-m", _MODULE, str(folder)), _LIMIT_SECONDS)
    process = await asyncio.create_subprocess_exec(*command, stdin=silent, stdout=pipe, stderr=silent)
    try:
        async with asyncio.timeout(_LIMIT_SECONDS):
            said, _ = await process.communicate()
    except TimeoutError:
        return [f"the import did not finish within {_LIMIT_SECONDS:g} s"]
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode == _NO_PLUGINS and not said:
        return None
    if process.returncode and not said:
        return [f"the import caused its process to exit with status {process.returncode}"]
    return said.decode(errors="replace").replace(f"{folder}/", "").split("\0") if said else []


def main(folder: str) -> None:
    logging.disable()
    verdict = os.dup(1)
    os.dup2(2, 1)  # The verdict must not mix with what a package prints.
    sys.path.append(folder)
    found = [point for distribution in metadata.distributions(path=[folder]) for point in distribution.entry_points]
    points = [point for point in found if point.group in loader.GROUPS]
    refusals = loader.Plugins("", points).refusals()
    os.write(verdict, "\0".join(refusals).replace("is not used", "cannot be imported").encode(errors="replace"))
    # An ordinary exit would wait for the threads that a package may have started.
    if refusals:
        os._exit(1)
    os._exit(0 if points else _NO_PLUGINS)


if __name__ == "__main__":
    main(sys.argv[1])
