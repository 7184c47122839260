"""Runs programs on the engine that is built with AddressSanitizer."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

from engine import recipe, toolchain

from dbaccessor.dqlite import library_file

_OPTIONS = (
    "detect_leaks=0",  # Python does not free its memory at exit.
    "allocator_may_return_null=1",
    "quarantine_size_mb=64",
    "hard_rss_limit_mb=3000",
    "handle_abort=1",
)
_SHOWN_LINES = 60


class Sanitizer:
    """The constructor builds the engine if necessary. Each process writes its report into `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.library = recipe.build(variant=recipe.SANITIZER_FLAGS)

    def command(self) -> list[str]:
        """Return the command prefix that runs a program under the sanitizer."""
        return [
            "env",
            # The sanitizer only looks up C++ exception support at startup, and gevent throws C++ exceptions.
            f"LD_PRELOAD={toolchain.sanitizer_runtime()}:libstdc++.so.6",
            f"{library_file.LIBRARY_VARIABLE}={self.library}",
            f"ASAN_OPTIONS={':'.join(_OPTIONS)}:log_path={self._folder / 'report'}",
        ]

    def python(self) -> Path:
        """Return a Python whose children run under the sanitizer too, even with an empty environment.

        The member of `dbaccessor.connect` does not inherit LD_PRELOAD, but it runs its program's Python. So this is a
        virtual environment with our packages, whose Python is a script.
        """
        home = self._folder / "venv"
        (home / "bin").mkdir(parents=True)
        for name in ("lib", "pyvenv.cfg"):
            (home / name).symlink_to(Path(sys.prefix, name))
        script = home / "bin" / f"python{sys.version_info.major}.{sys.version_info.minor}"
        real = shlex.quote(str(Path(sys.executable).resolve()))
        script.write_text(f'#!/bin/bash\nexport {shlex.join(self.command()[1:])}\nexec -a "$0" {real} "$@"\n')
        script.chmod(0o755)
        return script

    def reports(self) -> list[str]:
        """Return the start of each report. A rejected allocation only causes a warning, and does not count as a bug."""
        texts = (file.read_text(errors="replace") for file in sorted(self._folder.glob("report.*")))
        faults = ([line for line in text.splitlines() if "failed to allocate" not in line] for text in texts)
        return ["\n".join(lines[:_SHOWN_LINES]) for lines in faults if lines]
