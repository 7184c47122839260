"""Hides registration strings among this process's arguments, which every account on the machine can read."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path

_SECRET = "hac1_"  # The prefix of registration strings. Copied from `api.registration`, which is slow to import.


def hide() -> None:
    """Mask registration strings in the command line that `ps` shows, but not in `sys.argv`. A no-op without /proc."""
    secrets = [os.fsencode(word) for word in sys.argv if _SECRET in word]
    if not secrets:
        return
    with contextlib.suppress(OSError):
        # Read arg_start and arg_end (proc(5)). Split after the ")" that ends the program's name, which may have spaces.
        start, end = map(int, Path("/proc/self/stat").read_text().rpartition(")")[2].split()[45:47])
        with Path("/proc/self/mem").open("r+b", buffering=0) as memory:
            memory.seek(start)
            arguments = memory.read(end - start)
            for secret in secrets:
                arguments = arguments.replace(secret, b"x" * len(secret))
            memory.seek(start)
            memory.write(arguments)
