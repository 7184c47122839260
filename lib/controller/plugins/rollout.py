"""The shared state of the installed wheels, and of any change to them that is in progress."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

HAS_RUN: Final = "has run"  # Other versions match this text, so never reword it.
MAX_CRASHES: Final = 3
_CRASHES_SECONDS: Final = 3600.0


def are_too_many(crashes: Sequence[float]) -> bool:
    """Return whether crashes at these Unix timestamps are frequent enough to disable a package."""
    last = sorted(crashes)[-MAX_CRASHES:]
    return len(last) == MAX_CRASHES and last[-1] - last[0] <= _CRASHES_SECONDS


class Wheel(msgspec.Struct, frozen=True):
    """The description of a wheel, without its content. `name` is normalized as in PEP 503."""

    name: str
    version: str
    sha256: str
    size: int

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


class Release(msgspec.Struct, frozen=True):
    """All the wheels that a controller loads. `id` identifies the requesting command, so a new command is a retry."""

    id: str = ""
    wheels: tuple[Wheel, ...] = ()

    @property
    def digest(self) -> str:
        """A hash of the wheels' contents, or "" if there are none."""
        sums = "".join(sorted(wheel.sha256 for wheel in self.wheels))
        return sums and hashlib.sha256(sums.encode()).hexdigest()[:16]

    def __str__(self) -> str:
        return ", ".join(map(str, self.wheels)) or "no packages"


class Rejection(msgspec.Struct, frozen=True, rename="kebab"):
    """A candidate that failed its trial. `time` is a Unix timestamp."""

    release: Release
    controller_id: str
    reason: str
    time: float

    def __str__(self) -> str:
        return f"controller {self.controller_id} rolled back from {self.release}: {self.reason}"


class Progress(msgspec.Struct, frozen=True):
    """The release that one controller has loaded. If it is not the installed one, `note` gives the reason."""

    digest: str = ""
    note: str | None = None
    has_failed: bool = False


class Rollout(msgspec.Struct, frozen=True, rename="kebab"):
    """The state that all controllers share.

    - `candidate` becomes `installed` when one controller has run it without a failure. Until then, no other loads it.
    - `turn` is the controller that may restart.
    - `attempt` is set while the controller with the turn runs the candidate. The others step aside once for each value.
    - `patches` says what became of each schema patch in the candidate's trial.
    - `crashes` has the latest times at which a wheel's plugins have crashed a controller, by the wheel's SHA-256.
    """

    installed: Release = Release()
    candidate: Release | None = None
    turn: str | None = None
    attempt: str | None = None
    rejection: Rejection | None = None
    controllers: dict[str, Progress] = {}
    patches: dict[str, str] = {}
    crashes: dict[str, tuple[float, ...]] = {}

    @property
    def target(self) -> Release:
        return self.candidate or self.installed

    @property
    def behind(self) -> list[str]:
        """The controllers that do not run the installed release."""
        return [i for i, progress in self.controllers.items() if progress.digest != self.installed.digest]

    def accept(self, release_id: str) -> Rollout:
        if self.candidate is None or self.candidate.id != release_id:
            return self
        return replace(self, installed=self.candidate, candidate=None, attempt=None, patches={})

    def reject(self, release_id: str, controller_id: str, reason: str, time: float) -> Rollout:
        if self.candidate is None or self.candidate.id != release_id:
            return self
        reason += "".join(f"; {subject} {text}" for subject, text in self.patches.items())
        if HAS_RUN in self.patches.values():
            reason += (
                "; keep the patches that have run in the next version, and restore a backup if they break the "
                "installed one"
            )
        rejection = Rejection(self.candidate, controller_id, reason, time)
        return replace(self, candidate=None, attempt=None, rejection=rejection, patches={})

    def note_patch(self, release_id: str, subject: str, text: str | None) -> Rollout:
        if self.candidate is None or self.candidate.id != release_id:
            return self
        return replace(self, patches={s: t for s, t in {**self.patches, subject: text}.items() if t is not None})

    def add_crashes(self, wheel: Wheel, times: tuple[float, ...]) -> Rollout:
        """Return the rollout with these crashes added.

        Idempotent. Once a wheel is disabled, later crashes change nothing.
        """
        recorded = self.crashes.get(wheel.sha256, ())
        if wheel not in self.installed.wheels or are_too_many(recorded):
            return self
        return replace(self, crashes={**self.crashes, wheel.sha256: tuple(sorted({*recorded, *times})[-MAX_CRASHES:])})

    def report(self, controller_id: str, progress: Progress) -> Rollout:
        """Record a controller's progress, and end its turn."""
        ended = replace(self, turn=None, attempt=None) if self.turn == controller_id else self
        return replace(ended, controllers={**self.controllers, controller_id: progress})
