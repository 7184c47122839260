"""Manages the unpacked releases in `<state dir>/workers/`, and chooses the one that controllerd loads at startup.

A new release is first loaded on trial. If the process crashes or hangs before the trial has ended, the next process
loads the previous release.
"""

from __future__ import annotations

import contextlib
import faulthandler
import logging
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from controller.plugins import wheels
from controller.plugins.rollout import Release, Wheel
from dbaccessor.support import decoding, files

log = logging.getLogger(__name__)

NAME: Final = "workers"
TRIAL_LIMIT_SECONDS = 90.0

_STATE: Final = "state.json"


class _State(msgspec.Struct, frozen=True, rename="kebab"):
    """The stored record of the current release, and of the one on trial."""

    current: str = ""  # A release's digest.
    trial: Release | None = None
    is_started: bool = False
    failed: tuple[str, str] | None = None  # A release's id, and the reason.
    wheels: tuple[Wheel, ...] | None = None  # The wheels of `current`. 0.3.0 did not record them.


class Folder:
    """The unpacked releases on this controller's disk.

    `loaded` is the digest of the release in this process, and `wheels` are its wheels if they are known.

    `has_lost_trial` is true if the previous process died during a trial. Methods that write raise OSError.
    """

    def __init__(self, state_dir: Path) -> None:
        self.loaded = ""
        self.wheels: tuple[Wheel, ...] | None = ()
        self.has_lost_trial = False
        self.base_path = list(sys.path)  # Without the release.
        self.path = state_dir / NAME
        try:
            self._state = decoding.from_json((self.path / _STATE).read_bytes(), _State)
        except (OSError, msgspec.DecodeError):
            self._state = _State()  # The installer then fetches the release again.

    def load(self) -> None:
        """Make the release importable. It comes last on the path, so it cannot replace controllerd's own packages."""
        try:
            if self.trial is not None:
                self.has_lost_trial = True
                self.fail(self.trial.id, f"controllerd crashed, or did not start within {TRIAL_LIMIT_SECONDS:g} s")
            elif self._state.trial is not None:
                self._save(replace(self._state, is_started=True))
                faulthandler.dump_traceback_later(TRIAL_LIMIT_SECONDS, exit=True)
        except OSError as error:
            log.error("cannot try the new workers: %s", error)
            self._state = replace(self._state, trial=None)
        digest = self._state.current if self.trial is None else self.trial.digest
        if digest and (self.path / digest).is_dir():
            sys.path.append(str(self.path / digest))
            self.loaded = digest
            self.wheels = self._state.wheels if self.trial is None else self.trial.wheels

    def close(self) -> None:
        """Record a clean shutdown, which does not count as a failed trial."""
        if self.trial is not None:
            faulthandler.cancel_dump_traceback_later()
            self._save(replace(self._state, is_started=False))

    @property
    def loaded_path(self) -> Path | None:
        return self.path / self.loaded if self.loaded else None

    @property
    def changed(self) -> set[str]:
        """The names of the wheels that are new or changed in the trial."""
        return {wheel.name for wheel in self.wheels or () if wheel not in (self._state.wheels or ())}

    @property
    def trial(self) -> Release | None:
        """The release that this process runs on trial."""
        return self._state.trial if self._state.is_started else None

    def failure_of(self, release: Release) -> str | None:
        failed = self._state.failed
        return failed[1] if failed is not None and failed[0] == release.id else None

    @contextlib.contextmanager
    def scratch(self) -> Iterator[Path]:
        self.path.mkdir(mode=0o700, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".new-", dir=self.path, ignore_cleanup_errors=True) as directory:
            yield Path(directory)

    def unpack(self, release: Release, contents: list[bytes]) -> Path:
        """Unpack the release durably if necessary, and return its directory. This call blocks. Raises Refused."""
        target = self.path / release.digest
        if not target.exists():
            with self.scratch() as scratch_dir:
                wheels.unpack(contents, scratch_dir)
                for path in (*scratch_dir.rglob("*"), scratch_dir):
                    files.sync(path)
                scratch_dir.rename(target)
            files.sync(self.path)
        return target

    def begin_trial(self, release: Release) -> None:
        """Make the next process load this release on trial."""
        self._save(_State(self._state.current, release, wheels=self._current_wheels))

    def accept(self) -> None:
        self._end_trial(_State(self.loaded, wheels=self.wheels))
        for old in self.path.iterdir():
            if old.is_dir() and old.name != self.loaded:
                shutil.rmtree(old, ignore_errors=True)

    def fail(self, release_id: str, reason: str) -> None:
        log.error("not using the new workers: %s", reason)
        self._end_trial(_State(self._state.current, failed=(release_id, reason), wheels=self._current_wheels))

    @property
    def _current_wheels(self) -> tuple[Wheel, ...] | None:
        return self.wheels if self.loaded == self._state.current else self._state.wheels

    def _end_trial(self, state: _State) -> None:
        self._save(state)
        faulthandler.cancel_dump_traceback_later()

    def _save(self, state: _State) -> None:
        self.path.mkdir(mode=0o700, exist_ok=True)
        files.replace(self.path / _STATE, msgspec.json.encode(state))
        self._state = state
