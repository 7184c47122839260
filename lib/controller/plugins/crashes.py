"""Identifies the plugin package that crashed controllerd, and keeps a record until it is stored in the database.

The only evidence is the stack of the thread that crashed or called `os._exit`, so a kill, a power loss or a crash in
the node is not blamed on any package.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import re
import sys
import traceback
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final, NoReturn

import msgspec

from controller.plugins.rollout import MAX_CRASHES
from dbaccessor.support import decoding, files

log = logging.getLogger(__name__)

_STACK: Final = re.compile(r"^Current thread .*\n((?:  .*\n?)*)", re.MULTILINE)


class _CrashRecord(msgspec.Struct, frozen=True):
    """The content of crashes.json."""

    digest: str = ""  # The digest of the release that was loaded.
    times: dict[str, tuple[float, ...]] = {}


def culprit(dump: str, places: Mapping[str, str]) -> str | None:
    """Return the package that owns the innermost plugin frame. `places` maps path prefixes to packages."""
    stack = _STACK.search(dump)
    for file in re.findall(r'File "(.*)", line', stack[1] if stack else ""):
        for prefix, package in places.items():
            if file.startswith(prefix):
                return package
    return None


class Crashes:
    """This controller's record of the crashes that plugins have caused.

    `times` holds each package's crash times for the release `digest`. A disk error only loses this record.
    """

    def __init__(self, folder: Path, digest: str) -> None:
        self.file = folder / "crashes.json"
        self._dump = folder / "crash.txt"
        self._digest = digest
        try:
            record = decoding.from_json(self.file.read_bytes(), _CrashRecord)
        except (OSError, msgspec.DecodeError):
            record = _CrashRecord()
        self.times = record.times if record.digest == digest else {}

    def examine(self, places: Mapping[str, str]) -> None:
        """Copy the previous process's dump into the log, and count it against its culprit."""
        try:
            dump = self._dump.read_text(errors="replace")
            time = self._dump.stat().st_mtime
            self._dump.unlink()
        except OSError:
            return
        if dump:
            package = culprit(dump, places)
            log.error("controllerd previously crashed%s:", "" if package is None else f" in plugin {package}")
            print(dump, file=sys.stderr, flush=True)
            if package is not None:
                self.times[package] = (*self.times.get(package, ()), time)[-MAX_CRASHES:]
                self._save()

    def watch(self, places: Collection[str]) -> None:
        """Send this process's crash dump to a file, for the next process."""
        try:
            self._dump.parent.mkdir(mode=0o700, exist_ok=True)
            file = os.open(self._dump, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        except OSError as error:
            log.warning("cannot disable plugins that crash controllerd: %s", error)
            return
        pid = os.getpid()
        original_exit = os._exit

        def dump_and_exit(status: int) -> NoReturn:
            stack = (frame.f_code.co_filename for frame, _ in traceback.walk_stack(sys._getframe()))
            if os.getpid() == pid and any(name.startswith(tuple(places)) for name in stack):
                faulthandler.dump_traceback(file)
            original_exit(status)

        faulthandler.enable(file)
        os.register_at_fork(after_in_child=faulthandler.disable)
        os._exit = dump_and_exit

    def forget(self, package: str) -> None:
        del self.times[package]
        self._save()

    def _save(self) -> None:
        try:
            files.replace(self.file, msgspec.json.encode(_CrashRecord(self._digest, self.times)))
        except OSError as error:
            log.warning("cannot record plugin crashes: %s", error)
