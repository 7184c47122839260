"""hactl that kills itself instead of performing its K-th fsync: `-m programs.crashing_hactl K ARGUMENTS…`."""

from __future__ import annotations

import os
import signal
import sys

from controller import cli


def main(limit: int) -> None:
    steps = 0
    real_fsync = os.fsync

    def fsync(descriptor: int) -> None:
        nonlocal steps
        steps += 1
        if steps == limit:
            os.kill(os.getpid(), signal.SIGKILL)
        real_fsync(descriptor)

    os.fsync = fsync
    cli.main()


if __name__ == "__main__":
    main(int(sys.argv.pop(1)))
