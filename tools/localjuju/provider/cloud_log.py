"""An append-only log of the cloud's events. Tests trust this log instead of what the controllers report.

| event | meaning |
|---|---|
| asked-start, asked-stop | a request arrived; `by` names the caller |
| start | the instance was created |
| running | the instance is running at `address` |
| stop | the instance is being stopped on request |
| stopped | the instance was removed on request |
| failed | the instance failed to start, and was removed |
| lost | the instance went down unexpectedly, and was removed |
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any


class CloudLog:
    """One file, opened for appending. The line is in the file when `add` returns."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)

    def add(self, event: str, uuid: str, **facts: Any) -> None:
        """Write one line. `at` is the time of the monotonic clock, which all processes of a machine share."""
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        line = {"at": time.monotonic(), "time": now, "event": event, "uuid": uuid, **facts}
        os.write(self._file, json.dumps(line).encode() + b"\n")


def read(path: Path) -> Iterator[dict[str, Any]]:
    """Yield the events so far. If there is no log, yield none."""
    if path.exists():
        for line in path.read_bytes().splitlines():
            yield json.loads(line)
