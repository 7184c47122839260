"""Test-imports the plugins in a directory of unpacked wheels, in a separate process that they may crash or hang."""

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


async def check(folder: Path, running: Path | None = None, *, needs_plugins: bool) -> None:
    """Raise Refused if a plugin cannot be imported, unless it fails in the same way in the `running` directory."""
    problems = await _problems(folder)
    if problems is None and needs_plugins:
        raise errors.Refused(f"no wheel has an entry point: {compatibility.GROUP_REMEDY}")
    existing_problems = await _problems(running) if problems and running is not None else None
    if new_problems := [problem for problem in problems or () if problem not in (existing_problems or ())]:
        raise errors.Refused(plain("; ".join(new_problems), MAX_REASON_CHARACTERS))


async def _problems(directory: Path) -> list[str] | None:
    """Return why plugins cannot be imported, or None if there are no plugins."""
    devnull = asyncio.subprocess.DEVNULL
    pipe = asyncio.subprocess.PIPE
    # Manifolds are guaranteed to run as root, and may rely on that at import time.
    command = confinement.outside((sys.executable, "-P", "-m", __name__, str(directory)), _LIMIT_SECONDS)
    process = await asyncio.create_subprocess_exec(*command, stdin=devnull, stdout=pipe, stderr=devnull)
    try:
        async with asyncio.timeout(_LIMIT_SECONDS):
            output, _ = await process.communicate()
    except TimeoutError:
        return [f"the import did not finish within {_LIMIT_SECONDS:g} s"]
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode == _NO_PLUGINS and not output:
        return None
    if process.returncode and not output:
        return [f"the import caused its process to exit with status {process.returncode}"]
    return output.decode(errors="replace").replace(f"{directory}/", "").split("\0") if output else []


def main(folder: str) -> None:
    logging.disable()
    result_fd = os.dup(1)
    os.dup2(2, 1)  # Keep anything that a package prints out of the result.
    sys.path.append(folder)
    all_entry_points = [
        point for distribution in metadata.distributions(path=[folder]) for point in distribution.entry_points
    ]
    plugin_entry_points = [point for point in all_entry_points if point.group in loader.GROUPS]
    refusals = loader.Plugins("", plugin_entry_points).refusals(verdict="cannot be imported")
    os.write(result_fd, "\0".join(refusals).encode(errors="replace"))
    # An ordinary exit would wait for the threads that a package may have started.
    if refusals:
        os._exit(1)
    os._exit(0 if plugin_entry_points else _NO_PLUGINS)


if __name__ == "__main__":
    main(sys.argv[1])
