"""Runs controllerd with a wall clock that is off by the seconds in the file `clock-offset` of its state directory."""

import contextlib
import json
import sys
import time
from pathlib import Path

from controller import daemon
from programs import hurried

if __name__ == "__main__":
    offset_file = Path(sys.argv[sys.argv.index("--state-dir") + 1], "clock-offset")
    real_time = time.time

    def stepped_time():
        with contextlib.suppress(FileNotFoundError, ValueError):
            return real_time() + float(offset_file.read_text())
        return real_time()

    time.time = stepped_time
    for name, value in json.loads(sys.argv.pop(1)).items():
        hurried.change(name, value)
    raise SystemExit(daemon.main())
