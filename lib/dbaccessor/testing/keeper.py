"""Runs a test member, and then removes it and its files: `python keeper.py DIRECTORY COMMAND…`.

It cleans up as soon as stdin is readable, which also happens if the test run is killed. Its stdout closes when the
member exits. It uses only the standard library.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys


def _main(directory: str, command: list[str]) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as member:
            try:
                os.close(1)
                os.read(0, 1)
            finally:
                member.kill()  # Its data is about to be deleted, so an orderly stop would only take time.
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    _main(sys.argv[1], sys.argv[2:])
