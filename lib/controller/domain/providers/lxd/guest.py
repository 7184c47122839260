"""The program that installs a `Spec` inside a new container. It uses only the standard library.

Several controllers may run it concurrently, or one may run it an hour late. The files are written only once, because
the agent replaces the secret in its agent.conf and could not log in with the original one again.
"""

from __future__ import annotations

import base64
import fcntl
import io
import json
import os
import subprocess
import sys
import tarfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

# These files all go in FOLDER. /tmp and /run are unsuitable, because the container empties them as it boots.
FOLDER = "/var/lib"
UPLOAD = "ha-install.{}.json"
DONE = "ha-install.done"
_LOCK = "ha-install.lock"

UNFIT = 78  # The exit status if the image can never run the agent. The last line of output gives the reason.
_BOOT_SECONDS = 60.0


def install(upload: Path, self_test: Sequence[str]) -> None:
    """Write the uploaded spec's archives and files, unless an earlier run has already done so."""
    directory = upload.parent
    with (directory / _LOCK).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / DONE).exists():
            _write(json.loads(upload.read_bytes()), self_test)
            (directory / DONE).touch()
            _sync(directory / DONE)
        for leftover in directory.glob(UPLOAD.format("*")):
            leftover.unlink()


def _write(spec: dict[str, Any], self_test: Sequence[str]) -> None:
    for archive in spec["archives"]:
        with tarfile.open(fileobj=io.BytesIO(base64.b64decode(archive["base64"]))) as tar:
            # An image whose Python is too old for `filter=` must still reach the self-test, which reports it as unfit.
            tar.extraction_filter = getattr(tarfile, "data_filter", None)
            tar.extractall(archive["folder"])
    test_result = subprocess.run(self_test, stdout=subprocess.DEVNULL, check=False)
    if test_result.returncode > 0:
        sys.exit(UNFIT)
    test_result.check_returncode()  # A signal says nothing about the image.
    for file in spec["files"]:
        path = Path(file["path"])
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(mode=0o600)
        path.write_text(file["text"], encoding="utf-8")
        path.chmod(file["mode"])
        _sync(path)


def _sync(file: Path) -> None:
    """Make one file durable. Flushing the whole file system could stall controllers that share the disk."""
    for path in (file, file.parent):
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


def _start(service: str) -> None:
    deadline = time.monotonic() + _BOOT_SECONDS
    while not Path("/run/systemd/private").exists():
        if time.monotonic() > deadline:
            sys.exit(f"systemd did not start within {_BOOT_SECONDS:g} s")
        time.sleep(0.1)
    if subprocess.run(["systemctl", "enable", "--now", "--no-block", service], check=False).returncode:
        sys.exit(1)


def main(upload: str, self_test: Sequence[str], services: Sequence[str]) -> None:
    install(Path(upload), self_test)
    for service in services:
        _start(service)


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
