"""controllerd that kills itself: `-m programs.crashing_controllerd FILE K CONSTANTS ARGUMENTS…`.

It counts durable steps (fsync calls), starting just before FILE is first written, and sends itself SIGKILL instead of
performing step K. This can reach every state between two steps on disk, with no cleanup afterwards. See `hurried` for
the constants.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from pathlib import Path

from controller import daemon
from dbaccessor.support import files
from programs import hurried


def main(trigger: str, limit: int, arguments: list[str]) -> int:
    steps = -1  # Negative until the file is first touched.
    real_fsync, real_replace = os.fsync, files.replace

    def fsync(descriptor: int) -> None:
        nonlocal steps
        if steps >= 0:
            steps += 1
            if steps == limit:
                os.kill(os.getpid(), signal.SIGKILL)
        real_fsync(descriptor)

    def replace(path: Path, content: bytes, *, mode: int = 0o600) -> bool:
        nonlocal steps
        if path.name == trigger and steps < 0:
            steps = 0
        return real_replace(path, content, mode=mode)

    os.fsync = fsync
    files.replace = replace
    return daemon.main(arguments)


if __name__ == "__main__":
    for name, value in json.loads(sys.argv[3]).items():
        hurried.change(name, value)
    raise SystemExit(main(sys.argv[1], int(sys.argv[2]), sys.argv[4:]))
