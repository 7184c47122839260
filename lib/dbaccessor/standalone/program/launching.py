"""Starts a member process from a program, without inheriting its descriptors, signals or preloaded libraries."""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite import kernel_aio
from dbaccessor.embedded import launcher
from dbaccessor.standalone.settings import Settings

_LAUNCH_SECONDS: Final = 30.0
_MAX_CRASH_BYTES: Final = 64 << 10
_MAX_CRASH_CHARACTERS: Final = 2000
# Python ends a crash report with these long sections, which would push the cause out of our message.
_APPENDIX = re.compile(r"\n(?:Extension modules:|Current thread's C stack trace)")
# A failed assertion is preceded by libdqlite's crash trace, which is only needed in the file.
_CRASH_TRACE = re.compile(r"\A.*\n\t \d+ \d+ [^\n]*\n", re.DOTALL)
# The other PYTHON… variables tune or instrument the program, and are not meant for the member.
_INHERITED_VARIABLES: Final = (
    "PYTHONHOME",
    "PYTHONUSERBASE",
    "PYTHONNOUSERSITE",
    "PYTHONPLATLIBDIR",
    "PYTHONTZPATH",
    "PYTHONUTF8",
    "PYTHONDONTWRITEBYTECODE",
    "PYTHONPYCACHEPREFIX",
)


def launch(
    settings: Settings, state_dir: Path, connection: socket.socket, no_fork: AbstractContextManager[object]
) -> int | None:
    """Start a member with `connection` to its first client. Return its pid, or None if the directory is taken.

    `no_fork` prevents other threads from forking while a child would inherit the launcher's pipes. Raises Refused.
    """
    kernel_aio.require()
    command = [interpreter(), "-P", launcher.__file__, str(state_dir)]
    try:
        with no_fork:
            process = subprocess.Popen(
                command,
                stdin=connection.fileno(),
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=_environment(settings),
                start_new_session=True,  # Ctrl-C and signals to the program's process group do not reach the member.
            )
        with process:
            try:
                pid, stderr = process.communicate(timeout=_LAUNCH_SECONDS)
            finally:
                process.kill()
    except (OSError, subprocess.TimeoutExpired) as error:
        raise errors.Refused(f"the member cannot start: {error}") from error
    try:
        return int(pid.split()[-1]) or None  # A .pth file may have printed something first.
    except (IndexError, ValueError):
        reason = stderr.decode(errors="replace").strip() or f"{command[0]} exited with status {process.returncode}"
        raise errors.Refused(f"the member cannot start: {reason}") from None


def last_words(state_dir: Path) -> str:
    """Return the end of what the most recent member wrote to stderr."""
    with contextlib.suppress(OSError), (state_dir / launcher.CRASH_FILE).open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _MAX_CRASH_BYTES))
        tail = _APPENDIX.split(file.read().decode(errors="replace"))[0][-_MAX_CRASH_CHARACTERS:]
        return _CRASH_TRACE.sub("", tail).strip()
    return ""


def interpreter() -> str:
    """Return this program's Python. Under uWSGI and mod_wsgi, `sys.executable` is the server, or another Python."""
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    directories = (Path(sys.exec_prefix, "bin"), Path(sys.base_exec_prefix, "bin"))
    candidates = [directory / file for directory in directories for file in (name + sys.abiflags, name)]
    if Path(sys.executable or "").name.startswith("python") and not getattr(sys, "frozen", False):
        candidates.append(Path(sys.executable))
    for candidate in candidates:
        if os.access(candidate, os.X_OK):
            return str(candidate)
    raise errors.Refused(f"the member cannot start: {candidates[0]} does not exist; run `dbaccessor serve` instead")


def _environment(settings: Settings) -> dict[str, str]:
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name != "LD_PRELOAD" and (not name.startswith("PYTHON") or name in _INHERITED_VARIABLES)
    }
    search_path = [str(entry) for entry in sys.path if entry]
    return {
        **inherited,
        launcher.VARIABLE: json.dumps([search_path, [str(settings.secret)] if settings.secret else []]),
    }
